// Functions that create elements. Text is always added as text, so keys and values never become markup.

import { query } from "./api.js";

/// Returns the parts that are content, so that `condition && element` can stand among them.
function content(parts) {
  return parts.flat(Infinity).filter((part) => part || part === 0);
}

function fill(element, given, inside) {
  for (const [key, value] of Object.entries(given)) {
    if (value === undefined || value === null || value === false) continue;
    if (typeof value === "function") element.addEventListener(key, value);
    else element.setAttribute(key, value === true ? "" : value);
  }
  element.append(...content(inside));
  return element;
}

/// Creates an element with attributes, listeners and content.
export const h = (name, given = {}, ...inside) => fill(document.createElement(name), given, inside);
export const svg = (name, given, ...inside) => fill(document.createElementNS("http://www.w3.org/2000/svg", name), given, inside);

/// Replaces the content of an element. If the focus was in it, it moves to the equal control of the new content.
export function put(place, ...inside) {
  const focused = place.contains(document.activeElement) && document.activeElement;
  place.replaceChildren(...content(inside));
  if (!focused || focused === place) return;
  const equal = [...place.querySelectorAll(focused.localName)].find((each) => each.isEqualNode(focused));
  (equal ?? place.closest("[tabindex]"))?.focus({ preventScroll: true });
}

/// Characters that a browser shows as nothing, as a plain space or by reordering others, and spaces at an end.
const HIDDEN = /((?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]|^ | $)/u;
const SHORT = { "\t": "\\t", "\n": "\\n", "\r": "\\r" };

/// Returns the content that shows a key. Hidden characters become marked escapes, so that different keys look different.
export function visible(key) {
  const escape = (character) => SHORT[character] ?? `\\u{${character.codePointAt(0).toString(16)}}`;
  return key.split(HIDDEN).map((part, at) => (at % 2 === 0 ? part : h("mark", { class: "escape" }, escape(part))));
}

export const code = (text) => h("code", {}, visible(text));

/// Returns the address of a page, or of the object `name` on it.
export function href(page, parameters = {}, name = "") {
  return `#${page}${name && `/${encodeURIComponent(name)}`}${query(parameters)}`;
}

/// Shows the key of an object of the API as a link. A key that is not text cannot be written in a path.
export function keyLink({ key, key_base64 }) {
  if (key === undefined) return h("span", { class: "key dim" }, `${key_base64} (Base64)`);
  return h("a", { class: "key", href: href("keys", {}, key) }, visible(key));
}

const ICONS = {
  folder: "M3 5h6l2 3h10v11H3z",
  file: "M6 3h8l5 5v13H6zM14 3v5h5",
  search: "M4 10.5a6.5 6.5 0 1 0 13 0 6.5 6.5 0 1 0-13 0M15 15l6 6",
  undo: "M9 4 4 9l5 5M4 9h10a5.5 5.5 0 0 1 0 11h-4",
  eye: "M2 12q10-14 20 0-10 14-20 0M10 12a2 2 0 1 0 4 0 2 2 0 1 0-4 0",
  lock: "M5 11h14v10H5zM8 11V7a4 4 0 0 1 8 0v4",
  clock: "M3 12a9 9 0 1 0 18 0 9 9 0 1 0-18 0M12 7v5l3 2",
  servers: "M3 4h18v6H3zM3 14h18v6H3zM7 7h1M7 17h1",
  pulse: "M2 12h5l3-8 4 16 3-8h5",
  box: "M3 4h18v5H3zM5 9v11h14V9M10 13h4",
  list: "M9 6h12M9 12h12M9 18h12M3 6h2M3 12h2M3 18h2",
  key: "M3 16a4.5 4.5 0 1 0 9 0 4.5 4.5 0 1 0-9 0M11 13l9-9M17 7l3 3",
  person: "M8 8a4 4 0 1 0 8 0 4 4 0 1 0-8 0M4 21a8 6 0 0 1 16 0",
};

export const icon = (name) => svg("svg", { class: "icon", viewBox: "0 0 24 24", "aria-hidden": "true" }, svg("path", { d: ICONS[name] }));

// A `tone` is "good", "warn", "bad", "info" or "".
export const badge = (text, tone = "") => h("span", { class: `badge ${tone}` }, text);
export const notice = (tone, text, ...actions) => h("div", { class: `notice row ${tone}` }, h("p", {}, lines(text)), actions);
/// Keeps the lines and columns of a text that has several lines, such as an error with a caret.
export const lines = (text) => (typeof text === "string" && text.includes("\n") ? h("span", { class: "lines" }, text) : text);
export const dim = (...inside) => h("span", { class: "dim" }, inside);
export const row = (...inside) => h("div", { class: "row" }, inside);
export const linkButton = (label, to, kind = "") => h("a", { class: `button ${kind}`, href: to }, label);

/// Creates a tile with one figure. A long one, such as an id, gets smaller letters.
export function tile(name, value, ...below) {
  const figure = h("b", {}, value);
  figure.classList.toggle("long", figure.textContent.length > 11);
  return h("div", { class: "card tile" }, dim(name), figure, below);
}

/// Creates the top of a page.
export function heading(title, about, ...actions) {
  const text = h("div", {}, h("h1", {}, title), about && h("p", { class: "dim" }, about));
  return h("div", { class: "row spread" }, text, row(actions));
}

/// Creates a card. Without a title it has no header.
export function card(title, inside, ...actions) {
  const top = title && h("header", { class: "row spread" }, h("h2", {}, title), row(actions));
  return h("section", { class: "card" }, top, inside);
}

/// Creates links to the views of a page from `[label, address, isCurrent]`.
export function tabs(...views) {
  const links = views.map(([label, to, isCurrent]) => h("a", { href: to, "aria-current": isCurrent && "page" }, label));
  return h("nav", { class: "tabs", "aria-label": "Views" }, links);
}

/// Creates a list from `[name, value]`. Facts without a value are left out.
export function facts(...pairs) {
  const given = pairs.filter(([, value]) => value);
  return h("dl", { class: "facts" }, given.map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))));
}

/// Creates a table. A column is its name, or `[name, classes]`. On a phone each cell has a line of its own, unless the
/// table is `slim`: then the columns of the class `minor` are left out.
export function table(columns, rows, empty, kind = "") {
  if (rows.length === 0) return h("p", { class: "empty" }, empty);
  const described = columns.map((column) => [column].flat());
  const cell = (inside, at) => h("td", { class: described[at][1], "data-column": described[at][0] }, h("div", {}, inside));
  return h(
    "table",
    { class: kind },
    h("thead", {}, h("tr", {}, described.map(([name, classes]) => h("th", { class: classes }, name)))),
    h("tbody", {}, rows.map((cells) => h("tr", {}, cells.map(cell)))),
  );
}

/// Creates an input with its label.
export function field(label, name, given = {}) {
  const input = h("input", { name, autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...given });
  return given.type === "checkbox" ? h("label", { class: "check" }, input, label) : h("label", { class: "field" }, label, input);
}

/// Creates a list to choose from, with its label. An option is `[value, text]`.
export function choice(label, name, options, chosen) {
  const each = options.map(([value, text]) => h("option", { value, selected: value === chosen }, text));
  return h("label", { class: "field" }, label, h("select", { name }, each));
}

/// Lets the browser save a file.
export function download(name, blob) {
  const url = URL.createObjectURL(blob);
  h("a", { href: url, download: name }).click();
  URL.revokeObjectURL(url);
}
