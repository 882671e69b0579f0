// The page for indexes: lists, creates, rebuilds and drops them, and looks records up.

import { ask, button, form, go, paged, say } from "./actions.js";
import { get, post, segment } from "./api.js";
import { badge, card, choice, code, dim, facts, field, h, heading, href, keyLink, linkButton, put, row, table } from "./dom.js";
import { brief, counted, number } from "./format.js";

const PAGE = 100;
const COLUMNS = ["Name", "Fields", "Prefix", "State", ["Entries", "number"], ["", "actions"]];
const ORDERS = [["", "Ascending"], ["desc", "Descending"]];
const VALUES = { within: "Leading fields", value: "Value", from: "From", before: "Before" };

const path = (name) => `/indexes/${segment(name)}`;

function causeOf({ failure, duplicate, duplicate_of, large_record }) {
  if (failure === "store_full") return "The store is full.";
  if (large_record) return [code(large_record), " has too many values, or is too large."];
  return [code(duplicate), " repeats a value", duplicate_of && [" of ", code(duplicate_of)], "."];
}

function stateOf(index) {
  const { state, keys_visited, since_revision, incomplete_records } = index;
  const note = (...text) => h("small", {}, text);
  if (state === "failed") return [badge(state, "bad"), note(causeOf(index))];
  if (state === "filling") return [badge(state, "info"), note(`${counted(keys_visited, "key")} so far`)];
  if (state === "partial") return [badge(state, "warn"), note(`only writes after revision ${since_revision}`)];
  return incomplete_records ? [badge(state, "warn"), note(`omits values of ${counted(incomplete_records, "record")}`)] : badge(state, "good");
}

const fieldsOf = ({ extractor, unique, json }) => [code(extractor), (unique || json) && h("small", {}, [unique && "unique", json && "reads JSON text"].filter(Boolean).join(", "))];
const prefixOf = ({ prefix }) => (prefix ? code(prefix) : dim("all keys"));

async function rebuild(name) {
  if (!(await ask(`Rebuild the index ${name}?`, "Its lookups fail until it is complete.", "Rebuild"))) return;
  await post("POST", `${path(name)}/reindex`);
  go(location.hash);
}

async function drop(name) {
  if (!(await ask(`Drop the index ${name}?`, "Its lookups fail, and it rejects no more duplicates. The records stay.", "Drop"))) return;
  await post("DELETE", path(name));
  say(`The index ${name} is dropped.`);
  go("#indexes");
}

function actionsOf({ name }) {
  return row(
    button("Rebuild", () => rebuild(name), { "aria-label": `Rebuild ${name}` }),
    button("Drop", () => drop(name), { class: "danger", "aria-label": `Drop ${name}` }),
  );
}

/// Returns a typed value as JSON. Anything that is not JSON already is text.
function asJson(text) {
  if (!text) return undefined;
  try {
    JSON.parse(text);
    return text;
  } catch {
    return JSON.stringify(text);
  }
}

/// Returns JSON with its numbers and booleans as text.
const quoted = (json) => json?.replace(/"(?:[^"\\]|\\.)*"|(true|false|-?\d[\d.eE+-]*)/g, (all, bare) => (bare ? `"${bare}"` : all));

/// Returns whether a lookup finds a record if the numbers and booleans of its leading or its other values are text.
async function matchesAsText(name, values, signal) {
  const text = Object.fromEntries(Object.entries(values).map(([id, json]) => [id, quoted(json)]));
  const variants = [{ ...text, within: values.within }, { ...values, within: text.within }, text];
  const others = new Map(variants.map((variant) => [JSON.stringify(variant), variant]));
  others.delete(JSON.stringify(values));
  for (const variant of others.values()) {
    const found = await get(`${path(name)}/lookup`, { ...variant, limit: 1 }, signal).catch(() => undefined);
    if (found?.items.length > 0) return true;
  }
  return false;
}

async function showIndex(root, { name, parameters, signal }) {
  const index = await get(path(name), {}, signal);
  const filter = form(
    { work: (values) => go(href("indexes", values, name)) },
    Object.entries(VALUES).map(([id, label]) => field(label, id, { value: parameters[id], placeholder: id === "within" && 'acme or ["acme", 7]' })),
    choice("Order", "order", ORDERS, parameters.order),
    h("button", {}, "Look up"),
  );
  put(
    root,
    heading([h("a", { href: "#indexes" }, "Indexes"), " › ", name], "", linkButton("Refresh", location.hash), actionsOf(index)),
    facts(["Fields", fieldsOf(index)], ["Prefix", prefixOf(index)], ["State", stateOf(index)], ["Entries", number(index.entries)]),
  );
  if (!["ready", "partial"].includes(index.state)) return;
  const place = h("section", { class: "card" });
  root.append(filter, place);
  const values = Object.fromEntries(Object.keys(VALUES).map((id) => [id, asJson(parameters[id])]));
  let empty = "No record matches.";
  return paged(place, {
    load: async (cursor) => {
      const { items, next_cursor } = await get(`${path(name)}/lookup`, { ...values, order: parameters.order, limit: PAGE, cursor }, signal);
      if (!cursor && !next_cursor && items.length === 0 && (await matchesAsText(name, values, signal))) {
        empty = 'No record has this number or boolean, but some have it as text. Put it in quotes, as in "10115".';
      }
      return { items, next: next_cursor };
    },
    draw: (records) => table(["Key", "Value"], records.map((record) => [keyLink(record), brief(record)]), empty),
  });
}

export async function show(root, at) {
  if (at.name) return showIndex(root, at);
  const work = async ({ name, extractor, prefix, unique, json }) => {
    await post("POST", "/indexes", { name, extractor, prefix, unique: Boolean(unique), json: Boolean(json) });
    go(href("indexes", {}, name));
  };
  const create = form(
    { work, class: "row padded" },
    field("Name", "name", { required: true }),
    field("Fields", "extractor", { required: true, placeholder: "($.org, lower($.mail))" }),
    field("Prefix", "prefix", { placeholder: "all keys" }),
    field("Unique", "unique", { type: "checkbox" }),
    field("Read JSON text", "json", { type: "checkbox" }),
    h("button", { class: "primary" }, "Create"),
  );
  const { indexes } = await get("/indexes", {}, at.signal);
  const link = ({ name }) => h("a", { href: href("indexes", {}, name) }, code(name));
  const cells = (index) => [link(index), fieldsOf(index), prefixOf(index), stateOf(index), number(index.entries), actionsOf(index)];
  root.append(
    heading("Indexes", "An index finds records by values inside them.", linkButton("Refresh", "#indexes")),
    card("New index", create),
    card("", table(COLUMNS, indexes.map(cells), "There are no indexes.")),
  );
}
