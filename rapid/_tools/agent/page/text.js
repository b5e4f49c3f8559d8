"use strict";
// Helpers for text and elements. Data from members is untrusted, and is only ever inserted as text.

const ROWS = 200;  // the most rows of a list

const byId = id => document.getElementById(id);
const plural = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;
const capital = text => text[0].toUpperCase() + text.slice(1);
const unique = values => [...new Set(values)];
const order = new Intl.Collator("en", { numeric: true });
const byEndpoint = (a, b) => order.compare(a.endpoint, b.endpoint);

// Keep the direction of a name inside it, also within a line of plain text. Characters that would end the isolation are escaped.
function isolated(name) {
  if (!/[\u0590-\u08ff\u200e\u200f\u202a-\u202e\u2066-\u2069\ufb1d-\ufdff\ufe70-\ufeff\u{10800}-\u{10fff}\u{1e800}-\u{1efff}]/u.test(name)) return name;
  const escape = mark => `\\u${mark.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return `\u2068${name.replace(/[\n\r\x1c-\x1e\x85\u2029\u2066-\u2069]/g, escape)}\u2069`;
}

const REASONS = {
  silent: "it did not answer probes", refused: "its host refused connections", unhealthy: "it failed the health check",
  starved: "it got no lease while other members did", replaced: "another process answered at its address",
  reinforced: "other observers reported it", exhausted: "the observer could not open a connection",
};

function clock(t) {
  const when = new Date(t * 1000);
  const time = when.toLocaleTimeString("en-GB");
  return when.toDateString() === new Date().toDateString() ? time : `${when.toLocaleDateString("en-CA")} ${time}`;
}

function element(name, kind, ...content) {
  const made = document.createElement(name);
  if (kind) made.className = kind;
  made.append(...content);
  return made;
}

function link(endpoint) {
  const button = element("button", "link", endpoint);
  button.type = "button";
  button.dataset.endpoint = endpoint;
  return button;
}

function put(id, text) {
  // a live region speaks whenever its text is replaced, also by the same
  if (byId(id).textContent !== text) byId(id).textContent = text;
}

// Replace the children, but leave equal ones in place, so that they keep the focus and selected text.
function fill(parent, children) {
  const old = [...parent.children];
  const wanted = children.map(child => {
    const index = old.findIndex(one => one.isEqualNode(child));
    return index < 0 ? child : old.splice(index, 1)[0];
  });
  old.forEach(one => one.remove());
  wanted.forEach((child, index) => parent.children[index] === child || parent.insertBefore(child, parent.children[index] ?? null));
}
