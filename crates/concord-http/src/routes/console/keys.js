// The page for keys: lists keys by prefix, and shows and deletes a single key. The value of a key is in value.js.

import { get, segment, send } from "./api.js";
import { bytes, escaped, exact, h, line, table, visible } from "./dom.js";
import { CHANGED, download, editor, read, showValue } from "./value.js";

const PAGE = 100;

/// The prefix and the first key of the list stay the same until the tab is closed.
const kept = (name) => sessionStorage.getItem(`concord-${name}`) ?? "";
const keep = (name, text) => sessionStorage.setItem(`concord-${name}`, text);

/// Lists the keys with the kept prefix, from the key `first`. With `cursor`, lists the page after that list.
async function list(found, context, { first = kept("first"), cursor } = {}) {
  const prefix = kept("prefix");
  const range = first ? { start: first } : { ...(prefix && { prefix }) };
  const page = await get("/kv", { keys_only: "true", limit: PAGE, ...range, ...(cursor && { cursor }) });
  const nameOf = (item) => (typeof item === "string" ? item : item.key);
  // A range with a start has no prefix, so it can contain further keys.
  const items = page.items.filter((item) => nameOf(item)?.startsWith(prefix) ?? true);
  const rows = items.map((item) => {
    const name = nameOf(item);
    // Keys that are not text cannot be written in a path.
    if (name === undefined) return [h("span", { class: "key dim" }, `${item.key_base64} (Base64)`)];
    const open = () => (location.hash = `keys/${encodeURIComponent(name)}`);
    return [h("button", { class: "row key", type: "button", "aria-current": name === context.rest && "true", click: open }, visible(name))];
  });
  keep("first", cursor && items.length > 0 ? (nameOf(items[0]) ?? first) : first);
  const turn = (label, to) => {
    const click = async () => {
      await list(found, context, to);
      found.firstChild.focus();
    };
    return h("button", { type: "button", click: () => context.attempt(click) }, label);
  };
  found.replaceChildren(
    h("p", { class: "dim", tabindex: "-1" }, `${items.length} keys at revision ${page.revision.toLocaleString()}`),
    table([{ name: "Key" }], rows, "No keys found."),
    kept("first") && turn("First page", { first: "" }),
    " ",
    page.next_cursor && items.length === page.items.length ? turn("Next page", { first, cursor: page.next_cursor }) : "",
  );
}

function life({ lease, ttl }) {
  // The id of a lease can be larger than the integers of JavaScript.
  if (lease !== undefined) return `until lease ${JSON.stringify(lease)} expires`;
  return ttl === null ? "no limit" : `${ttl.toLocaleString()} s left`;
}

/// Deletes the key if it has not changed.
async function remove(name, etag, { say, go }) {
  try {
    await send("DELETE", `/kv/${segment(name)}`, { headers: { "if-match": etag } });
  } catch (error) {
    if (error.code === "condition_failed") return say(CHANGED, true);
    throw error;
  }
  go("keys", `${escaped(name)} is deleted.`);
}

async function open(shown, name, context) {
  const [record, seen] = await Promise.all([get(`/kv/${segment(name)}`, { with_ttl: "true" }), read(name)]);
  const facts = [
    ["Format", seen.format],
    ["Size", bytes(seen.raw.byteLength)],
    ["Revision", record.mod_revision],
    ["Written", `${record.version} times since revision ${record.create_revision}`],
    ["Time to live", life(record)],
  ];
  const again = () =>
    context.attempt(async () => {
      await open(shown, name, context);
      context.say("");
    });
  const ask = () => confirm(`Delete ${escaped(name)}?`) && context.attempt(() => remove(name, seen.etag, context));
  const past = h("div");
  const heading = h("h2", { class: "key", tabindex: "-1" }, visible(name));
  shown.replaceChildren(
    heading,
    table([{ name: "" }, { name: "" }], facts.map(([what, value]) => [what, String(value)]), ""),
    h("div", {}, showValue(name, seen, context)),
    h("button", { type: "button", click: again }, "Load again"),
    " ",
    h("button", { type: "button", click: () => download(name, seen) }, "Download"),
    " ",
    h("button", { type: "button", click: ask }, "Delete"),
    " ",
    h("button", { type: "button", click: () => context.attempt(() => history(past, name)) }, "History"),
    past,
  );
  // The page was rebuilt. On a narrow screen the value is below the list, so move the focus to bring it into view.
  heading.focus();
}

async function history(past, name) {
  const { versions } = await get(`/kv/${segment(name)}/history`, { limit: 50 });
  const rows = versions.map((version) => [
    version.mod_revision.toLocaleString(),
    version.event,
    h("code", {}, version.value === undefined ? "" : JSON.stringify(version.value).slice(0, 200)),
  ]);
  past.replaceChildren(h("h2", {}, "History"), table([{ name: "Revision", number: true }, { name: "Event" }, { name: "Value" }], rows, "The history has no versions of this key."));
}

export async function show(root, context) {
  const found = h("div");
  const shown = h("div");
  const name = context.rest;
  const search = line(
    (form) => {
      keep("prefix", exact(form, "prefix"));
      context.attempt(() => list(found, inside, { first: "" }));
    },
    h("label", { for: "prefix" }, "Keys that begin with"),
    h("input", { id: "prefix", name: "prefix", value: kept("prefix") }),
    h("button", {}, "List"),
    h("button", { type: "button", click: () => (location.hash = "keys") }, "New key"),
  );
  root.append(search, h("div", { class: "split" }, found, shown));
  const reload = async (key) => {
    if (key !== name) return context.go(`keys/${encodeURIComponent(key)}`, `${escaped(key)} is stored.`);
    await list(found, inside);
    return open(shown, key, inside);
  };
  const inside = { ...context, reload };
  await list(found, inside);
  if (name) await open(shown, name, inside);
  else shown.append(h("h2", {}, "New key"), editor("", null, inside));
}
