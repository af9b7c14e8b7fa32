// Dialogs: confirm an action, choose its target, enter the token.

import { find, make, write } from "./dom.js";

const dialog = find("#ask");

/**
 * Asks, and does `act` with what was chosen or typed. The dialog stays open with the reason where that fails.
 * `choice` and `secret`: { label, options }.
 */
export function ask({ head, text, yes, choice, secret, cancel = true }, act) {
  write(find("#ask-head"), head);
  write(find("#ask-text"), text);
  write(find("#ask-yes"), yes);
  find("#ask-no").hidden = !cancel;
  find("#ask-error").hidden = true;
  const select = find("select", dialog);
  const input = find("input", dialog);
  find("#ask-choice").hidden = !choice;
  find("#ask-secret").hidden = !secret;
  if (choice) {
    write(find("#ask-choice span"), choice.label);
    select.replaceChildren(...choice.options.map(([value, label]) => make("option", { value }, label)));
  }
  if (secret) {
    write(find("#ask-secret span"), secret.label);
    input.value = "";
  }
  find("#ask-no").onclick = () => dialog.close();
  dialog.oncancel = (event) => cancel || event.preventDefault();
  // Pressed twice, it would close the dialog all the same.
  dialog.onkeydown = (event) => cancel || event.key !== "Escape" || event.preventDefault();
  find("form", dialog).onsubmit = async (event) => {
    event.preventDefault();
    const button = find("#ask-yes");
    button.disabled = true;
    try {
      await act(choice ? select.value : input.value);
      dialog.close();
    } catch (error) {
      write(find("#ask-error"), error.message).hidden = false;
    } finally {
      button.disabled = false;
    }
  };
  if (!dialog.open) dialog.showModal();
}

/** The token of --http-token-file, asked for until something is typed. */
export function askForToken(wasWrong) {
  return new Promise((resolve) => {
    const why = wasWrong ? "That was not the token." : "This server shows the cluster to those who have its token.";
    const text = `${why} Enter it, or open the address that mqraft ui printed last.`;
    ask(
      { head: "Token", text, yes: "Show the cluster", cancel: false, secret: { label: "The content of its --http-token-file or --http-read-token-file" } },
      async (token) => {
        if (!token.trim()) throw new Error("Type or paste the token.");
        if (!/^[!-~]+$/.test(token.trim())) throw new Error("A token has letters, digits and signs of ASCII only.");
        resolve(token.trim());
      },
    );
  });
}
