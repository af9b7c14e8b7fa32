// Elements and words. Texts of users go through textContent and nothing else, so they stay text.

export const find = (selector, within = document) => within.querySelector(selector);

/** An element with properties, `class` and `data-…` attributes, and children: elements or texts. */
export function make(tag, properties = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(properties)) {
    if (name === "class" || name.includes("-")) element.setAttribute(name, value);
    else element[name] = value;
  }
  element.append(...children.filter((child) => child !== null && child !== undefined));
  return element;
}

/** A message as children of an element, with the parts in backticks as code. */
export const prose = (text) => text.split(/`([^`]+)`/).map((part, place) => (place % 2 ? make("code", {}, part) : part));

/** Changes a text only where it differs, so that screen readers say what is new. */
export function write(element, text) {
  if (element.textContent !== text) element.textContent = text;
  return element;
}

/**
 * Makes the children of `parent` those of `items`, in order. What is drawn already and says the same stays
 * as it is, with its focus and its selection.
 */
export function list(parent, items, key, draw) {
  const drawn = new Map([...parent.children].map((child) => [child.drawnAs, child]));
  let place = parent.firstElementChild;
  for (const item of items) {
    const name = String(key(item));
    const text = JSON.stringify(item);
    let child = drawn.get(name);
    drawn.delete(name);
    if (!child || child.drawnFrom !== text) {
      const fresh = draw(item);
      Object.assign(fresh, { drawnAs: name, drawnFrom: text });
      if (child) {
        if (place === child) place = fresh;
        child.replaceWith(fresh);
      }
      child = fresh;
    }
    if (child === place) place = place.nextElementSibling;
    else parent.insertBefore(child, place);
  }
  for (const child of drawn.values()) child.remove();
}

/** How long ago, as people say it. */
export function ago(at) {
  const seconds = Math.max(0, Math.round((Date.now() - at) / 1000));
  for (const [size, word] of [[86400, "day"], [3600, "hour"], [60, "minute"]]) {
    const count = Math.floor(seconds / size);
    if (count > 0) return `${count} ${word}${count === 1 ? "" : "s"}`;
  }
  return `${seconds} second${seconds === 1 ? "" : "s"}`;
}

export function clock(at) {
  const date = new Date(at);
  const today = new Date().toDateString() === date.toDateString();
  const time = date.toLocaleTimeString([], { hour: "2-digit", minute: "2-digit", second: "2-digit" });
  return today ? time : `${date.toLocaleDateString()} ${time}`;
}

export const number = (value) => Number(value).toLocaleString();

export function bytes(value) {
  if (value < 1024) return `${value} B`;
  return value < 1048576 ? `${(value / 1024).toFixed(0)} KiB` : `${(value / 1048576).toFixed(1)} MiB`;
}
