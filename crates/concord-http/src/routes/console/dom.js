// Functions that create elements. Text is always added as text, so keys and values never become markup.

/// Creates an element with properties, attributes and content.
export function h(name, given = {}, ...inside) {
  const element = document.createElement(name);
  for (const [key, value] of Object.entries(given)) {
    if (value === undefined || value === false) continue;
    if (typeof value === "function") element.addEventListener(key, value);
    else element.setAttribute(key, value === true ? "" : value);
  }
  element.append(...inside.flat().filter((part) => part !== null && part !== undefined));
  return element;
}

/// Characters that a browser shows as nothing, as a plain space or by reordering others, and spaces at an end.
const HIDDEN = /((?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]|^ | $)/u;
const SHORT = { "\t": "\\t", "\n": "\\n", "\r": "\\r" };

/// Returns the content that shows a key. Hidden characters become marked escapes, so that different keys look different.
export function visible(key) {
  const escape = (character) => SHORT[character] ?? `\\u{${character.codePointAt(0).toString(16)}}`;
  return key.split(HIDDEN).map((part, at) => (at % 2 === 0 ? part : h("mark", {}, escape(part))));
}

/// Returns a key as `visible` shows it, for messages.
export function escaped(key) {
  return h("span", {}, visible(key)).textContent;
}

const SVG = "http://www.w3.org/2000/svg";

/// Draws numbers as a line that starts at zero, with the newest one on the right.
export function chart(numbers, label) {
  const svg = document.createElementNS(SVG, "svg");
  svg.setAttribute("viewBox", "0 0 100 100");
  svg.setAttribute("preserveAspectRatio", "none");
  svg.setAttribute("role", "img");
  svg.setAttribute("aria-label", label);
  const top = Math.max(...numbers, 1e-9);
  const step = 100 / Math.max(numbers.length - 1, 1);
  const line = document.createElementNS(SVG, "polyline");
  line.setAttribute("points", numbers.map((n, at) => `${(at * step).toFixed(1)},${(98 - (n / top) * 96).toFixed(1)}`).join(" "));
  svg.append(line);
  return svg;
}

/// Creates a table with a header. Columns with `number` are aligned to the right. On a narrow screen, each cell of a
/// table with more than three columns has a line of its own, after the name of its column.
export function table(columns, rows, empty) {
  if (rows.length === 0) return h("p", { class: "dim" }, empty);
  const cell = (name, content, column) => h(name, { class: column.number && "number", "data-column": column.name }, content);
  return h(
    "table",
    { class: columns.length > 3 && "wide" },
    h("thead", {}, h("tr", {}, columns.map((column) => cell("th", column.name, column)))),
    h("tbody", {}, rows.map((row) => h("tr", {}, row.map((content, at) => cell("td", content, columns[at]))))),
  );
}

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];

export function bytes(count) {
  let unit = 0;
  while (count >= 1024 && unit < UNITS.length - 1) {
    count /= 1024;
    unit += 1;
  }
  return `${unit === 0 ? count : count.toFixed(1)} ${UNITS[unit]}`;
}

export function time(millis) {
  return millis === null || millis === undefined ? "" : new Date(millis).toLocaleString();
}

/// Returns the text of a field without spaces around it.
export function field(form, name) {
  return exact(form, name).trim();
}

/// Returns the text of a field for a key or prefix. Spaces are part of it.
export function exact(form, name) {
  return form.elements.namedItem(name).value;
}

/// Creates a form on one line. `submit` is called when it is sent.
export function line(submit, ...inside) {
  return h(
    "form",
    {
      class: "line",
      submit: (event) => {
        event.preventDefault();
        submit(event.currentTarget);
      },
    },
    ...inside,
  );
}
