// The value of a key: reads, shows, edits and stores it. Values are shown and sent as text, because JavaScript numbers
// would round integers above 2^53. A change is conditional on the revision that was shown.

import { get, segment, send } from "./api.js";
import { escaped, exact, field, h, line } from "./dom.js";

const EDITED_BYTES = 1 << 20;
/// Browsers need up to a second to show this number of lines, and freeze for longer texts.
const EDITED_LINES = 10_000;
/// The limits for the part that is shown of a longer value.
const PART_CHARS = 100_000;
const PART_LINES = 1_000;
export const CHANGED = "Another client has changed this key, or it has expired. Choose “Load again” to see the current value.";
/// The errors of a write whose key has changed, or has expired with its TTL or lease.
const GONE = ["condition_failed", "not_found", "lease_not_found"];
const LINE_END = /\r\n|\r|\n/g;

function kind(contentType) {
  if (contentType.startsWith("text/plain")) return "text";
  return contentType.startsWith("application/json") ? "document" : "binary";
}

/// Saves the value as a file.
export function download(name, { raw }) {
  const url = URL.createObjectURL(new Blob([raw]));
  h("a", { href: url, download: name }).click();
  URL.revokeObjectURL(url);
}

export async function read(name) {
  const answer = await send("GET", `/kv/${segment(name)}`, { headers: { accept: "application/octet-stream" } });
  const raw = await answer.arrayBuffer();
  const format = kind(answer.headers.get("content-type") ?? "");
  // A byte order mark is part of the value.
  const text = format === "binary" ? "" : new TextDecoder("utf-8", { ignoreBOM: true }).decode(raw);
  return { etag: answer.headers.get("etag"), format, raw, text };
}

function hasManyLines(text) {
  return text.split(LINE_END, EDITED_LINES + 1).length > EDITED_LINES;
}

function pretty(text) {
  // Add line breaks only if this changes nothing else.
  const parsed = JSON.parse(text);
  const inLines = JSON.stringify(parsed, null, 2);
  return JSON.stringify(parsed) === text && !hasManyLines(inLines) ? inLines : text;
}

/// Returns the `ttl` or `lease` to store: the TTL that the user entered, or else what the key has now.
async function expiry(name, entered, isNew) {
  if (entered === "none" || (isNew && !entered)) return {};
  if (entered) return { ttl: entered };
  // If the key has changed since it was shown, the condition of the write fails.
  const { lease, ttl_ms } = await get(`/kv/${segment(name)}`, { with_ttl: "true" });
  if (lease !== undefined) return { lease };
  return ttl_ms === null ? {} : { ttl: `${ttl_ms}ms` };
}

/// Stores the text of the editor if the key has not changed: it must still have `etag`, or not exist.
async function store(name, format, text, life, etag) {
  const condition = etag ? { "if-match": etag } : { "if-none-match": "*" };
  if (format === "document") JSON.parse(text);
  // The text of a document is sent unchanged, so that all digits are kept.
  const value = format === "document" ? text : JSON.stringify(text);
  const body = `{"value":${value},${JSON.stringify({ format, ...life }).slice(1)}`;
  await send("PUT", `/kv/${segment(name)}`, { headers: { ...condition, "content-type": "application/json" }, body });
}

function textArea(text, isFixed = false) {
  const area = h("textarea", { name: "value", "aria-label": "Value", spellcheck: "false", readonly: isFixed });
  area.value = text;
  return area;
}

/// Shows a value in an editor, or says why it cannot be edited.
export function showValue(name, seen, context) {
  const note = (text) => h("p", { class: "dim" }, text);
  if (seen.format === "binary") return note("The value is not shown: it is binary.");
  if (seen.raw.byteLength > EDITED_BYTES || hasManyLines(seen.text)) {
    const part = seen.text.split(LINE_END, PART_LINES).join("\n").slice(0, PART_CHARS);
    return [note("The value cannot be edited here: it has more than 1 MiB or 10,000 lines. This is its beginning."), textArea(part, true)];
  }
  if (new Set(seen.text.match(LINE_END)).size > 1) {
    return [note("The value cannot be edited here: its line ends differ, and the browser would make them equal."), textArea(seen.text, true)];
  }
  return editor(name, seen, context);
}

export function editor(name, seen, { say, attempt, reload }) {
  const format = seen?.format ?? "text";
  // A text area returns every line end as "\n".
  const lineEnd = seen?.text.match(LINE_END)?.[0] ?? "\n";
  const formats = ["text", "document"].map((one) => h("option", { value: one, selected: one === format }, one));
  const area = textArea(format === "document" ? pretty(seen.text) : (seen?.text ?? ""));
  const save = (form) =>
    attempt(async () => {
      const key = seen ? name : exact(form, "key");
      try {
        const life = await expiry(key, field(form, "ttl"), !seen);
        await store(key, form.elements.format.value, area.value.replaceAll("\n", lineEnd), life, seen?.etag);
      } catch (error) {
        if (error instanceof SyntaxError) return say(`The value is not valid JSON: ${error.message}`, true);
        if (seen && GONE.includes(error.code)) return say(CHANGED, true);
        if (error.code === "condition_failed") return say(`The key ${escaped(key)} already exists.`, true);
        throw error;
      }
      say(`${escaped(key)} is stored.`);
      await reload(key);
    });
  return line(
    save,
    seen ? null : [h("label", { for: "new-key" }, "Key"), h("input", { id: "new-key", name: "key", required: true })],
    h("label", { for: "format" }, "Format"),
    h("select", { id: "format", name: "format" }, formats),
    h("label", { for: "ttl" }, "Time to live"),
    h("input", { id: "ttl", name: "ttl", placeholder: seen ? "unchanged, or none, 30s, 1h" : "none, or 30s, 1h", size: 24 }),
    area,
    h("button", {}, seen ? "Store" : "Create"),
  );
}
