// JSON as text: its tokens, its first error, and its layout. No function converts a number, so all digits are kept.

const TOKEN = /[ \t\r\n]+|[{}[\]:,]|"(?:[^"\\\n]|\\.)*"?|[^ \t\r\n{}[\]:,"]+/g;
const LITERAL = /^(?:true|false|null|-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][-+]?\d+)?)$/;
const CLOSING = { "{": "}", "[": "]" };
/// The depth up to which a layout indents, so that its size stays proportional to the text.
const INDENT_MAX = 64;

/// Splits any text into `{text, at, kind}`. The kinds are space, sign, name, string and literal.
export function tokens(source) {
  const found = [];
  let last;
  for (const { 0: text, index: at } of source.matchAll(TOKEN)) {
    const kind = " \t\r\n".includes(text[0]) ? "space" : "{}[]:,".includes(text[0]) ? "sign" : text[0] === '"' ? "string" : "literal";
    if (text === ":" && last?.kind === "string") last.kind = "name";
    found.push({ text, at, kind });
    if (kind !== "space") last = found.at(-1);
  }
  return found;
}

export function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/// Returns the first error as `{at, line, column, message}`, or undefined. Browsers do not all say where an error is.
export function firstError(source) {
  if (isJson(source)) return undefined;
  const error = (at, message) => {
    const lines = source.slice(0, at).split("\n");
    return { at, line: lines.length, column: lines.at(-1).length + 1, message };
  };
  const open = [];
  let [wanted, last] = ["value", undefined];
  const words = () => ({ value: "a value", name: "a name in double quotes", ":": "“:”", end: open.length > 0 ? `“,” or “${open.at(-1)}”` : "the end" })[wanted];
  for (const token of tokens(source).filter(({ kind }) => kind !== "space")) {
    const { text, at } = token;
    const isString = text[0] === '"';
    if (isString && wanted !== "end" && !isJson(text)) return error(at, "the string has no closing quote, or an invalid character");
    if (text === open.at(-1) && last.text === ",") return error(last.at, `a comma cannot come before “${text}”`);
    if (text === open.at(-1) && (wanted === "end" || CLOSING[last.text] === text)) {
      open.pop();
      wanted = "end";
    } else if (wanted === "value" && (text === "{" || text === "[")) {
      open.push(CLOSING[text]);
      wanted = text === "{" ? "name" : "value";
    } else if (wanted === "value" && (isString || LITERAL.test(text))) wanted = "end";
    else if (wanted === "name" && isString) wanted = ":";
    else if (wanted === ":" && text === ":") wanted = "value";
    else if (wanted === "end" && text === "," && open.length > 0) wanted = open.at(-1) === "}" ? "name" : "value";
    else return error(at, `expected ${words()}`);
    last = token;
  }
  return error(last?.at ?? 0, `the text ends early: expected ${words()}`);
}

/// Returns valid JSON with one field or item on each line.
export function pretty(source) {
  const all = tokens(source).filter(({ kind }) => kind !== "space");
  let depth = 0;
  const lineBreak = () => `\n${"  ".repeat(Math.min(depth, INDENT_MAX))}`;
  const laidOut = all.map(({ text }, at) => {
    if (text === "{" || text === "[") {
      depth += 1;
      return all[at + 1].text === CLOSING[text] ? text : text + lineBreak();
    }
    if (text === "}" || text === "]") {
      depth -= 1;
      return CLOSING[all[at - 1].text] === text ? text : lineBreak() + text;
    }
    return text === "," ? text + lineBreak() : text === ":" ? ": " : text;
  });
  return laidOut.join("");
}
