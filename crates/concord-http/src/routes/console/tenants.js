// The page for tenants: shows their usage and quotas, and creates and deletes tenants.

import { ask, button, form, paged, say } from "./actions.js";
import { get, post, segment } from "./api.js";
import { card, code, dim, field, h, heading, href, row, table } from "./dom.js";
import { bytes, number } from "./format.js";

const COLUMNS = ["Id", "Name", "Keys", "Storage", ["Requests per second", "number"], ["", "actions"]];
const QUOTAS = { max_keys: "Keys", max_storage_bytes: "Bytes", max_ops_per_sec: "Requests per second" };

const isLimit = (quota) => ["number", "bigint"].includes(typeof quota);

function used(amount, quota, show) {
  if (!isLimit(quota)) return [show(amount), dim(" of unlimited")];
  return [show(amount), dim(` of ${show(quota)}`), h("meter", { min: 0, max: Math.max(Number(quota), 1), high: Number(quota) * 0.9, value: amount })];
}

function list(place, signal) {
  const remove = async (id) => {
    if (!(await ask(`Remove the tenant ${id}?`, "Its tokens lose access. Its keys stay.", "Remove"))) return;
    await post("DELETE", `/tenants/${segment(id)}`);
    say(`${id} is removed.`);
    await list(place, signal);
  };
  const cells = ({ id, name, usage, quota }) => [
    h("a", { href: href("keys", { prefix: `${id}:` }) }, code(id)),
    name,
    used(usage.keys, quota.max_keys, number),
    used(usage.storage_bytes, quota.max_storage_bytes, bytes),
    isLimit(quota.max_ops_per_sec) ? number(quota.max_ops_per_sec) : "unlimited",
    row(button("Remove", () => remove(id), { class: "danger", "aria-label": `Remove ${id}` })),
  ];
  const load = async (after) => {
    const { tenants, next } = await get("/tenants", { after }, signal);
    return { items: tenants, next };
  };
  return paged(place, { load, draw: (tenants) => table(COLUMNS, tenants.map(cells), "There are no tenants.") });
}

export function show(root, { signal }) {
  const place = h("section", { class: "card" });
  const work = async (values, element) => {
    const wanted = { id: values.id.trim() };
    for (const name of Object.keys(QUOTAS)) {
      const text = values[name].trim();
      // The node rejects text that is not a number, and names the field.
      if (text) wanted[name] = /^\d{1,20}$/.test(text) ? BigInt(text) : text;
    }
    await post("POST", "/tenants", wanted);
    say(`The tenant ${wanted.id} is created. Tokens with the role tenant_${wanted.id} belong to it.`);
    element.reset();
    await list(place, signal);
  };
  const quotas = Object.entries(QUOTAS).map(([name, label]) => field(label, name, { placeholder: "default" }));
  const create = form({ work, class: "row padded" }, field("Id", "id", { required: true }), quotas, h("button", { class: "primary" }, "Create"));
  root.append(heading("Tenants", "A tenant owns the keys that begin with its id and a colon."), card("New tenant", create), place);
  return list(place, signal);
}
