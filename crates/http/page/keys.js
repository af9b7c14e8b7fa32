// The keys of the state, and leases: requested when their section is opened.

import { ask } from "./ask.js";
import { find, list, make, number, write } from "./dom.js";
import { request } from "./server.js";

/** Keys a request, and the most that are drawn. */
const PAGE = 100;
const MOST = 2000;

let pairs = [];
let more = false;
let asked = 0;
/** Reads that are under way, and whether the keys have changed since the last began. */
let reads = 0;
let hasChanged = false;
/** The prefix of `pairs`, once they were read, and why the last read failed. */
let prefixRead = null;
let failure = null;

/** Its key or value. Text comes as Base64 as well, where that is shorter. */
function text(object, name) {
  const base64 = object[`${name}_base64`];
  if (base64 === undefined) return object[name] ?? null;
  try {
    const bytes = Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));
    const decoded = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
    if (!/[\0-\x08\x0b\x0c\x0e-\x1f\x7f]/.test(decoded)) return decoded;
  } catch {
    // It is no UTF-8.
  }
  return `base64:${base64}`;
}

/** The key as a request names it. */
const named = ({ key, key_base64 }) => (key_base64 === undefined ? { key } : { key_base64 });

/** What goes on after a pair. */
const behind = (last) =>
  last ? Object.fromEntries(Object.entries(named(last)).map(([name, value]) => [name.replace("key", "after"), value])) : {};

/** Reads the keys with the prefix that was typed, or goes on after the last. */
export async function readKeys(view, goOn = false) {
  reads += 1;
  await readPairs(view, goOn);
  reads -= 1;
  if (reads === 0 && hasChanged) readAgain(view);
}

/** Reads them after a change. What is being read is drawn first: under steady writes it would never be. */
export async function readAgain(view) {
  hasChanged = reads > 0;
  if (!hasChanged) await readKeys(view);
}

/** Reads them again where no change would: after a failure, and while the view has no revision. */
export function retryKeys(view) {
  if (reads === 0 && view.cluster && (failure !== null || view.cluster.revision === null)) readKeys(view);
}

async function readPairs(view, goOn) {
  const number = ++asked;
  const prefix = find("#prefix").value;
  const wanted = goOn ? pairs.length + PAGE : Math.max(PAGE, Math.min(pairs.length, MOST));
  let read = goOn ? pairs : [];
  try {
    // Large values come in several answers.
    let answer;
    for (let isMore = true; isMore && read.length < wanted; ) {
      answer = await request({ op: "list", prefix, limit: wanted - read.length, ...behind(read.at(-1)) });
      if (number !== asked) return;
      read = [...read, ...answer.pairs];
      isMore = answer.more && answer.pairs.length > 0;
    }
    [pairs, more, prefixRead, failure] = [read, answer.more, prefix, null];
  } catch (error) {
    if (number !== asked) return;
    failure = error.message;
    if (prefix !== prefixRead) [pairs, more, prefixRead] = [[], false, prefix];
  }
  drawKeys(view);
}

export function drawKeys(view) {
  const { operator } = view;
  write(find("#keys-count"), pairs.length ? `${number(pairs.length)}${more ? " and more" : ""}` : "");
  const empty = prefixRead ? "No key begins so." : "There is no key yet.";
  const doubt = failure ?? (prefixRead === null ? null : view.unknown ?? null);
  write(find("#keys-empty"), doubt === null ? empty : pairs.length ? `These keys may be old: ${doubt}` : doubt);
  find("#keys-empty").hidden = doubt === null && (pairs.length > 0 || prefixRead === null);
  find("#more-keys").hidden = !more || pairs.length >= MOST;
  list(find("#keys .pairs"), pairs.map((pair) => ({ ...pair, operator })), (pair) => text(pair, "key"), (pair) => {
    const key = text(pair, "key");
    const item = make("li", {},
      make("span", { class: "key" }, key),
      make("span", { class: "value" }, text(pair, "value") ?? ""),
      make("span", { class: "at internal" }, `revision ${number(pair.modified)}`));
    if (operator) {
      const remove = make("button", { type: "button", class: "small", "aria-label": `Delete ${key}` }, "Delete");
      remove.onclick = () => ask(
        { head: "Delete this key?", text: key, yes: "Delete the key" },
        async () => {
          const answer = await request({ op: "delete", ...named(pair), if_modified: pair.modified });
          if (!answer.applied) throw new Error("The key has changed meanwhile: look at it again.");
          await readKeys(view);
        },
      );
      item.append(remove);
    }
    return item;
  });
}

let reading;

/** Reads the leases, unless that is under way. */
export function readLeases() {
  reading ??= drawLeases().finally(() => {
    reading = undefined;
  });
  return reading;
}

async function drawLeases() {
  const { leases, error } = await request({ op: "leases" }).catch((error) => ({ leases: [], error }));
  write(find("#leases .empty"), error ? `The leases are unknown: ${error.message}` : "There is no lease.").hidden = leases.length > 0;
  const parent = find("#leases .pairs");
  // The time that is left is written in place: its row and button stay.
  list(parent, leases.map(({ lease }) => ({ lease })), (lease) => lease.lease, (lease) => {
    const revoke = make("button", { type: "button", class: "small", "aria-label": `Revoke lease ${lease.lease}` }, "Revoke");
    revoke.onclick = () => ask(
      { head: `Revoke lease ${lease.lease}?`, text: "Its keys are deleted, and locks that are held under it go to the next.", yes: "Revoke the lease" },
      async () => {
        await request({ op: "revoke", lease: lease.lease });
        // One that is under way may still show it.
        await reading?.catch(() => {});
        await readLeases();
      },
    );
    return make("li", {},
      make("span", { class: "key" }, `Lease ${lease.lease}`),
      make("span", { class: "value" }),
      revoke);
  });
  leases.forEach(({ keys, remaining, seconds }, place) => {
    const ends = `ends ${Math.ceil(remaining)} s from now unless it is renewed (${seconds} s)`;
    write(find(".value", parent.children[place]), `${keys} key${keys === 1 ? "" : "s"}, ${ends}`);
  });
}
