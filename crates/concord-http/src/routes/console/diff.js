// Compares two texts line by line, and shows them side by side.

import { h, visible } from "./dom.js";
import { counted, number } from "./format.js";

/// Above this number of changed lines, everything between the first and the last change counts as changed.
const EDITS_MAX = 1_000;
const CONTEXT_LINES = 4;
/// Browsers need about a second to show this number of lines, or one line of this length.
const SHOWN_LINES = 2_000;
const SHOWN_CHARS = 100_000;

/// Returns the number of equal items at the beginning and, after those, at the end.
function equalEnds(a, b) {
  let [head, tail] = [0, 0];
  const most = Math.min(a.length, b.length);
  while (head < most && a[head] === b[head]) head += 1;
  while (head + tail < most && a[a.length - 1 - tail] === b[b.length - 1 - tail]) tail += 1;
  return [head, tail];
}

/// Returns the positions `[x, y]` of the lines that stay, by the algorithm of Myers (1986).
function kept(a, b) {
  // A path is its last run of equal lines, from `start` to `x` on a diagonal, and the path before that run.
  let paths = new Map([[1, { x: 0 }]]);
  for (let edits = 0; edits <= EDITS_MAX; edits += 1) {
    const longer = new Map();
    for (let diagonal = -edits; diagonal <= edits; diagonal += 2) {
      const [left, above] = [paths.get(diagonal - 1), paths.get(diagonal + 1)];
      const before = !left || (above && left.x < above.x) ? above : left;
      const start = before === above ? above.x : left.x + 1;
      let x = start;
      while (x < a.length && x - diagonal < b.length && a[x] === b[x - diagonal]) x += 1;
      longer.set(diagonal, { start, x, diagonal, before });
      if (x < a.length || x - diagonal < b.length) continue;
      const pairs = [];
      for (let path = longer.get(diagonal); path.before; path = path.before) {
        for (let at = path.x - 1; at >= path.start; at -= 1) pairs.push([at, at - path.diagonal]);
      }
      return pairs.reverse();
    }
    paths = longer;
  }
  return [];
}

/// Returns the rows `{x, y, isSame}` of two lists of lines. A side without a line has no position.
export function align(a, b) {
  const [head, tail] = equalEnds(a, b);
  const run = (length, x, y) => Array.from({ length }, (_, at) => [x + at, y + at]);
  const middle = kept(a.slice(head, a.length - tail), b.slice(head, b.length - tail)).map(([x, y]) => [x + head, y + head]);
  const rows = [];
  let [x, y] = [0, 0];
  for (const [sameX, sameY] of [run(head, 0, 0), middle, run(tail + 1, a.length - tail, b.length - tail)].flat()) {
    while (x < sameX || y < sameY) rows.push({ x: x < sameX ? x++ : undefined, y: y < sameY ? y++ : undefined, isSame: false });
    if (x < a.length) rows.push({ x: x++, y: y++, isSame: true });
  }
  return rows;
}

const cut = (text) => [text.slice(0, SHOWN_CHARS), text.length > SHOWN_CHARS && h("mark", {}, `… ${number(text.length - SHOWN_CHARS)} more characters`)];

/// Shows a line, and marks the words in which it differs from `other`.
function marked(line, other) {
  if (other === undefined || line.length > SHOWN_CHARS) return cut(line);
  const [words, others] = [line, other].map((text) => text.match(/[\p{L}\p{N}_]+|[^]/gu) ?? []);
  const [head, tail] = equalEnds(words, others);
  const middle = words.slice(head, words.length - tail).join("");
  const isBlank = !/[\p{L}\p{N}\p{P}\p{S}]/u.test(middle);
  return [words.slice(0, head).join(""), middle && h("mark", {}, isBlank ? visible(middle) : middle), words.slice(words.length - tail).join("")];
}

/// Shows two sides `{title, lines}`. Long runs of equal lines are folded, and the user can open each.
export function diff(left, right) {
  const rows = align(left.lines, right.lines);
  const cell = (at, sign, classes, inside) =>
    at === undefined ? h("div", { class: "gap" }) : h("div", { class: classes, "data-line": `${at + 1} ${sign}` }, inside());
  const cells = ({ x, y, isSame }) => {
    const [before, after] = [left.lines[x], right.lines[y]];
    if (isSame) return [cell(x, " ", "", () => cut(before)), cell(y, " ", "copy", () => cut(after))];
    return [cell(x, "−", "bad", () => marked(before, after)), cell(y, "+", "good", () => marked(after, before))];
  };
  const folded = (some, noun) => {
    const click = ({ currentTarget }) => {
      const rest = some.slice(SHOWN_LINES);
      currentTarget.replaceWith(...some.slice(0, SHOWN_LINES).flatMap(cells), ...(rest.length > 0 ? [folded(rest, noun)] : []));
      element.focus({ preventScroll: true });
    };
    return h("button", { type: "button", click }, `Show ${counted(some.length, noun)}`);
  };
  const parts = [];
  for (let at = 0; at < rows.length; ) {
    if (parts.length >= SHOWN_LINES) {
      parts.push(folded(rows.slice(at), "more line"));
      break;
    }
    let end = at;
    const isAfterContext = rows.slice(Math.max(0, at - CONTEXT_LINES), at).every(({ isSame }) => isSame);
    while (isAfterContext && rows[end]?.isSame) end += 1;
    if (end < rows.length) end -= CONTEXT_LINES;
    const isFolded = end - at > 2 * CONTEXT_LINES;
    parts.push(isFolded ? folded(rows.slice(at, end), "equal line") : cells(rows[at]));
    at = isFolded ? end : at + 1;
  }
  const isEqual = rows.every(({ isSame }) => isSame);
  const titles = [h("b", { class: "bad" }, `− ${left.title}`), h("b", { class: "good" }, `+ ${right.title}`)];
  const element = h("div", { class: "diff", tabindex: "-1" }, titles, isEqual && h("p", {}, "Both sides have the same content."), parts);
  return element;
}
