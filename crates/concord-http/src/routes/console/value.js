// The value of a key: reads, stores and compares it. Values are shown and sent as text, because JavaScript numbers
// would round integers above 2^53.

import { PAST_TIMEOUT, get, query, segment, send, unless } from "./api.js";
import { diff } from "./diff.js";
import { isJson, pretty } from "./json.js";

const FORMATS = { "text/plain": "text", "application/json": "document" };
/// Above this length, a layout would take too long.
const PRETTY_CHARS = 1 << 20;

/// Returns `{etag, revision, format, raw, text}`, or null if the key does not exist. Without `revision`, the current value.
export async function read(key, revision) {
  const headers = { accept: "application/octet-stream" };
  const answer = await unless(send("GET", `/kv/${segment(key)}${query({ revision, timeout: revision && PAST_TIMEOUT })}`, { headers }), "not_found");
  if (!answer) return null;
  const raw = new Uint8Array(await answer.arrayBuffer());
  const format = FORMATS[answer.headers.get("content-type")?.split(";")[0]] ?? "binary";
  // A byte order mark is part of the value.
  const text = format === "binary" ? "" : new TextDecoder("utf-8", { ignoreBOM: true }).decode(raw);
  const etag = answer.headers.get("etag");
  return { etag, revision: /\d+/.exec(etag)[0], format, raw, text };
}

/// Converts a record of the API to `{format, raw, text}`.
export function valueOf({ value, format }) {
  if (format === "binary") return { format, raw: Uint8Array.from(atob(value), (letter) => letter.charCodeAt(0)), text: "" };
  const text = format === "text" ? value : JSON.stringify(value);
  return { format, raw: new TextEncoder().encode(text), text };
}

/// Returns the `ttl` or `lease` to store: the TTL that the user entered, or else what the key has now.
async function expiry(key, entered, etag) {
  if (entered === "none" || (!etag && !entered)) return {};
  if (entered) return { ttl: entered };
  // If the key has changed since it was shown, the condition of the write fails.
  const { lease, ttl_ms } = await get(`/kv/${segment(key)}`, { with_ttl: true });
  if (lease !== undefined) return { lease };
  return ttl_ms === null ? {} : { ttl: `${ttl_ms}ms` };
}

/// Stores a value if the key has not changed: it must still have `etag`, or not exist. A document must be valid JSON.
export async function store(key, { format, text, ttl, etag }) {
  const condition = etag ? { "if-match": etag } : { "if-none-match": "*" };
  const value = format === "document" ? text : JSON.stringify(text);
  const body = `{"value":${value},${JSON.stringify({ format, ...(await expiry(key, ttl, etag)) }).slice(1)}`;
  await send("PUT", `/kv/${segment(key)}`, { headers: { ...condition, "content-type": "application/json" }, body });
}

/// Returns bytes as lines of 8, in hexadecimal and as ASCII.
function dump(raw) {
  const line = (_, at) => {
    const part = [...raw.subarray(at * 8, at * 8 + 8)];
    const letters = part.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : "·")).join("");
    return `${part.map((byte) => byte.toString(16).padStart(2, "0")).join(" ").padEnd(23)}  ${letters}`;
  };
  return Array.from({ length: Math.ceil(raw.length / 8) }, line).join("\n");
}

/// Returns the text that shows a value. With `isAnyJson`, JSON in a text value gets a layout too.
export function shown({ format, raw, text }, isAnyJson = false) {
  if (format === "binary") return dump(raw);
  return (format === "document" || isAnyJson) && text.length <= PRETTY_CHARS && isJson(text) ? pretty(text) : text;
}

/// Shows two values side by side. Each side is `[title, value]`, where null is a key that does not exist.
export function compare(...sides) {
  const [before, after] = sides.map(([, value]) => value);
  // A layout would hide a difference that is only in the spaces.
  const isAnyJson = !before || !after || shown(before, true) !== shown(after, true);
  const isOtherFormat = before && after && before.format !== after.format;
  const side = ([title, value]) => ({
    title: !value ? `${title}: the key does not exist` : isOtherFormat ? `${title} (${value.format})` : title,
    lines: value ? shown(value, isAnyJson).split("\n") : [],
  });
  return diff(...sides.map(side));
}
