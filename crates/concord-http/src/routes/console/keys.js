// The page for keys: lists them in folders or flat, searches them, and lists the deleted ones.

import { ask, button, explain, go, paged, say } from "./actions.js";
import { get, post } from "./api.js";
import { has, may, mayBelow } from "./caller.js";
import { badge, code, dim, field, h, heading, href, icon, lines, linkButton, notice, put, table, tabs, visible } from "./dom.js";
import { drafts } from "./drafts.js";
import { bytes, counted, duration, number, time } from "./format.js";

const SEPARATORS = "/:";
const PAGE = 100;
const TYPING_MS = 200;
const COLUMNS = [["Name", "grow"], ["Expires", "minor"], ["Revision", "number minor"], ["Size", "number"]];

/// Shows a key or a prefix as links to its folders.
export function breadcrumbs(path, parameters = {}) {
  const parts = path.split(new RegExp(`(?<=[${SEPARATORS}])`)).filter(Boolean);
  const crumb = (text, count) =>
    count === parts.length ? h("span", {}, text) : h("a", { href: href("keys", { ...parameters, prefix: parts.slice(0, count).join("") }) }, text);
  const top = [crumb("Keys", 0), parts.length > 0 && h("span", { class: "dim", "aria-hidden": "true" }, "›")];
  return h("span", { class: "crumbs" }, top, parts.map((part, at) => crumb(visible(part), at + 1)));
}

/// Returns the folder that a key is in.
export function folderOf(key) {
  return key.slice(0, Math.max(...[...SEPARATORS].map((separator) => key.lastIndexOf(separator))) + 1);
}

/// Shows a text and marks the first occurrence of `search`.
function found(text, search, show) {
  const at = search ? text.toLowerCase().indexOf(search.toLowerCase()) : -1;
  if (at < 0) return show(text);
  return [show(text.slice(0, at)), h("mark", {}, show(text.slice(at, at + search.length))), show(text.slice(at + search.length))];
}

/// Shows a folder or key by the part of its name after the prefix.
function entry(kind, name, base64, to, { prefix, search }) {
  if (name === undefined) return h("span", { class: "entry key dim" }, icon(kind), `${base64} (Base64)`);
  const text = found(name.slice(prefix.length) || name, search, visible);
  return h("a", { class: `entry key ${kind}`, href: to(name) }, icon(kind), h("span", {}, text));
}

function cells(item, list) {
  if (item.kind === "folder") {
    const count = item.more ? `${number(item.keys)}+ keys` : counted(item.keys, "key");
    return [entry("folder", item.prefix, item.prefix_base64, (prefix) => href("keys", { prefix }), list), "", "", dim(count)];
  }
  const { key, key_base64, lease, ttl_ms, mod_revision } = item.record;
  const excerpt = item.excerpt && h("small", {}, found(item.excerpt, list.search, String));
  const expiry = lease !== undefined ? badge("with its lease") : ttl_ms !== null && badge(`in ${duration(ttl_ms)}`);
  const link = entry("file", key, key_base64, (name) => href("keys", {}, name), list);
  return [[link, excerpt], expiry, dim(mod_revision), dim(bytes(item.value_bytes))];
}

function listKeys(place, list, signal) {
  const { prefix, search, values, view } = list;
  const request = { prefix, search, in_values: Boolean(search && values), separators: !search && view !== "flat" && SEPARATORS, limit: PAGE };
  let scanned = 0;
  const load = async (cursor) => {
    const page = await get("/browse", { ...request, cursor }, signal);
    scanned += page.scanned;
    return { items: page.items, next: page.next_cursor };
  };
  const none = search
    ? `No ${values ? "key or value" : "key"} here contains this text.`
    : ["There are no keys here. ", h("a", { href: href("undo", { prefix }) }, "See what changed")];
  return paged(place, {
    load,
    draw: (items, isComplete) => table(COLUMNS, items.map((item) => cells(item, list)), isComplete ? none : "Nothing found so far.", "slim"),
    status: (items, isComplete) => search && `Found ${number(items.length)} in ${isComplete ? "" : "the first "}${counted(scanned, "key")}.`,
  });
}

function listDeleted(place, list, signal) {
  const load = async (position) => {
    const { keys, next, next_base64 } = await get("/deleted", { prefix: list.prefix, limit: list.search ? 1_000 : PAGE, ...position }, signal);
    const matches = ({ key = "" }) => key.slice(list.prefix.length).toLowerCase().includes(list.search.toLowerCase());
    return { items: keys.filter(matches), next: (next ?? next_base64) && { after: next, after_base64: next_base64 } };
  };
  const line = (one) => [
    entry("file", one.key, one.key_base64, (name) => href("keys", {}, name), list),
    one.event === "expire" ? badge("expired") : badge("deleted", "bad"),
    time(one.time),
    dim(one.mod_revision),
  ];
  const columns = [["Name", "grow"], "How", ["When", "minor"], ["Revision", "number minor"]];
  const none = ["The history in memory has no deleted keys here. ", h("a", { href: href("undo", { prefix: list.prefix }) }, "Roll back to an earlier time")];
  return paged(place, { load, draw: (items, isComplete) => table(columns, items.map(line), isComplete ? none : "Nothing found so far.", "slim") });
}

const count = async (prefix, signal) => (await get("/kv", { prefix, count_only: true }, signal)).count;

async function deleteFolder(prefix) {
  const consequence = `This deletes ${counted(await count(prefix), "key")}. You can undo it as long as the history is kept.`;
  if (!(await ask(["Delete all keys that begin with ", code(prefix), "?"], consequence, "Delete"))) return;
  const { revision, results } = await post("POST", "/txn", { success: [{ delete: { prefix } }] });
  const deleted = results[0].delete.count;
  say(`Deleted ${counted(deleted, "key")}.`, "good", deleted > 0 && linkButton("Undo", href("undo", { revert: revision }), "small"));
  go(href("keys", { prefix: folderOf(prefix.slice(0, -1)) }));
}

function draftList() {
  const link = (key) => h("a", { href: href("keys", { new: !key }, key) }, key ? code(key) : "a new key");
  const links = drafts.keys().map((key, at) => [at > 0 && ", ", link(key)]);
  return links.length > 0 && notice("info", ["You have drafts that are not stored: ", links]);
}

export async function show(root, { parameters, signal }) {
  const { prefix = "", view, search = "", values = false } = parameters;
  const list = { prefix, view, search, values };
  const [total, views, place] = [h("span", {}, "\u00a0"), h("div"), h("section", { class: "card" })];
  let stop = new AbortController();
  let typing;
  signal.addEventListener("abort", () => (stop.abort(), clearTimeout(typing)));
  const refresh = async () => {
    stop.abort();
    const mine = (stop = new AbortController());
    history.replaceState(null, "", href("keys", list));
    const tab = (label, name) => [label, href("keys", { ...list, view: name }), name === view];
    put(views, tabs(tab("Folders", undefined), tab("Flat list", "flat"), tab("Deleted", "deleted")));
    try {
      await (view === "deleted" ? listDeleted : listKeys)(place, { ...list }, mine.signal);
    } catch (error) {
      if (!mine.signal.aborted) put(place, h("p", { class: "padded bad" }, lines(explain(error))));
    }
  };
  const input = () => {
    Object.assign(list, { search: text.value, values: inValues.control.checked });
    clearTimeout(typing);
    typing = setTimeout(refresh, TYPING_MS);
  };
  const about = prefix ? "Search this folder" : "Search all keys";
  const text = h("input", { type: "search", class: "search", value: search, "aria-label": about, placeholder: `${about}  ( / )`, input });
  const inValues = field("Also in values", "values", { type: "checkbox", checked: Boolean(values), input });
  const [mayCreate, mayDelete] = await Promise.all([mayBelow("write", prefix), prefix && may("delete", prefix)]);
  if (signal.aborted) return;
  const actions = [
    linkButton("Changes", href("undo", { prefix })),
    mayDelete && button("Delete folder", () => deleteFolder(prefix), { class: "danger" }),
    mayCreate && linkButton("New key", href("keys", { prefix, new: true }), "primary"),
  ];
  const bar = h("div", { class: "row" }, text, view !== "deleted" && inValues, views);
  put(root, heading(breadcrumbs(prefix, { view }), total, actions), draftList(), bar, place);
  if (parameters.focus) text.focus();
  await refresh();
  put(total, counted(await count(prefix, signal), "key"), !has("read") && " that your token can read");
}
