// A text area with line numbers and the colours of JSON. It is a real text area, so the browser handles input, undo
// and screen readers. Its text is transparent, and a coloured copy lies below it.

import { h } from "./dom.js";
import { tokens } from "./json.js";

/// Above these limits the copy would slow typing down, and the text area is plain.
const COLOURED_CHARS = 100_000;
const COLOURED_LINES = 2_000;

function lines(text, isJson, error) {
  const all = [h("div")];
  for (const token of isJson ? tokens(text) : [{ text }]) {
    for (const [at, part] of token.text.split("\n").entries()) {
      if (at > 0) all.push(h("div"));
      const classes = error && token.at === error.at ? "wrong" : ["name", "string", "literal"].includes(token.kind) && token.kind;
      if (part) all.at(-1).append(classes ? h("span", { class: classes }, part) : part);
    }
  }
  if (error) all[error.line - 1].className = "faulty";
  return all;
}

/// Returns `{element, area, paint}`. Call `paint(isJson, error)` after each change of the text.
export function codeArea(text, isFixed) {
  const area = h("textarea", { name: "text", "aria-label": "Value", spellcheck: "false", autocapitalize: "off", readonly: isFixed });
  area.value = text;
  const copy = h("pre", { "aria-hidden": "true" });
  const element = h("div", { class: "code" }, copy, area);
  const paint = (isJson, error) => {
    const isPlain = area.value.length > COLOURED_CHARS || area.value.split("\n").length > COLOURED_LINES;
    element.classList.toggle("plain", isPlain);
    copy.replaceChildren(...(isPlain ? [] : lines(area.value, isJson, error)));
    // The text area scrolls to the cursor before it grows with the copy.
    if (!isPlain) area.scrollTop = 0;
  };
  return { element, area, paint };
}
