// The page for leases: their remaining time and their keys.

import { ask, button, go, paged, say } from "./actions.js";
import { get, post, previous, segment, unless } from "./api.js";
import { has } from "./caller.js";
import { code, dim, facts, h, heading, href, keyLink, linkButton, notice, put, table } from "./dom.js";
import { counted, duration, time } from "./format.js";

const PAGE = 100;

export const leaseLink = (id) => h("a", { class: "key id", href: href("leases", {}, `${id}`) }, `${id}`);

/// Returns a lease, or null if it has ended or the caller may not see it.
export function leaseOf(id, signal) {
  return unless(get(`/leases/${id}`, { limit: 1 }, signal), "lease_not_found", "forbidden");
}

/// Returns whether the holder of a lease has missed renewals. Clients renew after a third of the TTL.
export const isLate = (lease) => lease.remaining_ms < lease.ttl_ms / 3;

/// Shows the remaining time of a lease.
export function remaining(lease) {
  return lease && h("span", { class: isLate(lease) && "warn" }, `${duration(lease.remaining_ms)} of ${duration(lease.ttl_ms)}`);
}

/// Shows the owner that a lock names, and the token that granted the lease.
function holderOf({ owner, token } = {}) {
  return owner ? [code(owner), token && h("small", {}, `token ${token}`)] : token ? `token ${token}` : dim("not known");
}

function keysOf({ keys, holder }) {
  const first = holder?.first_keys ?? [];
  const rest = keys > first.length && h("small", {}, `${counted(keys, "key")} in all`);
  return keys === 0 ? dim("none") : [first.map((key) => h("div", {}, keyLink({ key }))), rest];
}

async function revoke(id) {
  const consequence = "All its keys are deleted, and its holder loses its locks and registrations. This cannot be undone.";
  if (!(await ask(`Revoke the lease ${id}?`, consequence, "Revoke"))) return;
  const { keys } = await post("DELETE", `/leases/${segment(id)}`);
  say(`The lease ${id} is revoked, with ${counted(keys, "key")}.`);
  go("#leases");
}

async function showLease(root, id, signal) {
  const load = (cursor) => get(`/leases/${segment(id)}`, { limit: PAGE, cursor }, signal);
  const lease = await unless(load(), "lease_not_found");
  const title = [h("a", { href: "#leases" }, "Leases"), " › ", id];
  if (!lease) return put(root, heading(title), notice("info", "This lease has ended, or it belongs to another token."));
  const place = h("section", { class: "card" });
  const { leases } = await get("/leases", { after: previous(id), limit: 1, with_holders: true }, signal);
  const holder = holderOf(leases.find((one) => `${one.id}` === id)?.holder);
  const mayRevoke = has("delete") || !has("read");
  put(
    root,
    heading(title, "", linkButton("Refresh", location.hash), mayRevoke && button("Revoke", () => revoke(id), { class: "danger" })),
    facts(["Holder", holder], ["Time left", remaining(lease)], ["Last renewed", time(lease.expires_at - lease.ttl_ms)], ["Expires", time(lease.expires_at)]),
    place,
  );
  return paged(place, {
    load: async (cursor) => {
      const { keys, next_cursor } = cursor ? await load(cursor) : lease;
      return { items: keys, next: next_cursor };
    },
    draw: (keys) => table(["Key"], keys.map((key) => [keyLink({ key })]), "No keys are attached to this lease.", "slim"),
  });
}

export function show(root, { name, signal }) {
  if (name) return showLease(root, name, signal);
  const place = h("section", { class: "card" });
  const about = "A lease deletes its keys when its holder stops renewing it.";
  const isAll = ["read", "write", "delete"].every(has);
  root.append(heading("Leases", [about, !isAll && " Your token sees only its own leases."], linkButton("Refresh", "#leases")), place);
  const cells = (lease) => [leaseLink(lease.id), holderOf(lease.holder), keysOf(lease), remaining(lease)];
  return paged(place, {
    load: async (after) => {
      const { leases, next } = await get("/leases", { limit: PAGE, after, with_holders: true }, signal);
      return { items: leases, next };
    },
    draw: (leases) => table(["Lease", "Holder", "Keys", ["Time left", "number"]], leases.map(cells), "There are no leases."),
  });
}
