// The server that this page came from: its stream of changes, and requests to it.

import { askForToken } from "./ask.js";
import { background, shown } from "./tab.js";

const STORED = "mqraft-token";

/** Calls `use` with the tab's storage, which a browser may deny to a page in another site's frame. */
function stored(use) {
  try {
    return use(sessionStorage);
  } catch {
    return null;
  }
}

let token = stored((storage) => storage.getItem(STORED));

/** Returns whether the token will outlast a reload. */
function keep(given) {
  token = given;
  return stored((storage) => storage.setItem(STORED, given) ?? true);
}

// `mqraft ui` gives the page its token behind the #, which a browser never sends.
if (location.hash.length > 16 && keep(location.hash.slice(1))) history.replaceState(null, "", location.pathname);

// Another run of it, opened in the same tab.
addEventListener("hashchange", () => location.hash.length > 16 && location.reload());

const headers = () => (token ? { Authorization: `Bearer ${token}` } : {});

/** Below the page's own address, which may have a path of a proxy, but without a password: `fetch` takes none there. */
const address = (path) => new URL(path, location.origin + location.pathname);

/** The answer to a request of docs/mqtt-api.md. An error is thrown, in its own words. */
export async function request(body) {
  const signal = AbortSignal.timeout(30_000);
  const response = await fetch(address("api"), { method: "POST", headers: headers(), body: JSON.stringify(body), signal });
  const answer = await response.json();
  if (answer.error) throw new Error(answer.message);
  return answer;
}

const pause = (ms) => new Promise((resume) => setTimeout(resume, ms));

/**
 * Calls `take` with each change of the view while the page can be seen, and `live` with whether they come: "yes", "no",
 * or "wait" for a tab that comes back from the background.
 */
export async function follow(take, live) {
  for (let wait = 250; ; wait = Math.min(wait * 2, 4000)) {
    if (background().aborted) {
      live("wait");
      await shown();
    }
    try {
      const status = await listen(take, () => {
        live("yes");
        wait = 125;
      });
      if (status === 401) {
        live("wait");
        keep(await askForToken(token !== null));
        wait = 125;
        continue;
      }
    } catch {
      // It ended: the next attempt tells more.
    }
    if (background().aborted) continue;
    live("no");
    await pause(wait);
  }
}

/** The server says something every few seconds. One that is gone without a word is noticed by its silence. */
const SILENCE = 12_000;

/** Takes the changes until the server ends, is silent, or the tab is in the background. Returns the answer's status. */
async function listen(take, begun) {
  const stop = new AbortController();
  const { signal } = stop;
  background().addEventListener("abort", () => stop.abort(), { signal });
  let silence;
  const hear = () => {
    clearTimeout(silence);
    silence = setTimeout(() => stop.abort(), SILENCE);
  };
  try {
    hear();
    const response = await fetch(address("api/view"), { headers: headers(), signal });
    if (response.ok) {
      begun();
      await events(response.body, take, hear);
    }
    // Among many wrong tokens, one more gets 429.
    return response.headers.has("WWW-Authenticate") ? 401 : response.status;
  } finally {
    clearTimeout(silence);
    stop.abort();
  }
}

async function events(body, take, hear) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let text = "";
  for (;;) {
    hear();
    const { value, done } = await reader.read();
    if (done) return;
    text += value;
    const whole = text.split("\n\n");
    text = whole.pop();
    for (const event of whole) {
      if (event.startsWith("data: ")) take(JSON.parse(event.slice(6)));
    }
  }
}
