// The page for locks and elections: who holds each one, and who waits for it.

import { form, go, live } from "./actions.js";
import { get, segment, unless } from "./api.js";
import { badge, card, code, dim, field, h, heading, href, linkButton, notice, row, table, tabs, visible } from "./dom.js";
import { brief, counted, number } from "./format.js";
import { leaseLink, leaseOf, remaining } from "./leases.js";

const EVERY_MS = 3_000;
/// Each name on a page costs a request, and so does each shown client.
const NAMES = 20;
const CLIENTS = 5;
const CLIENTS_OF_ONE = 100;
const COLUMNS = ["Place", ["Owner", "grow"], ["Fencing token", "number"], ["Lease", "number"], ["Time left", "number"]];

/// Returns the holder and then the waiting clients.
async function queue(kind, { name, etcd }, signal) {
  const { holder, waiting } = await get(`/${kind}/${segment(name)}`, { etcd }, signal);
  return holder ? [holder, ...waiting] : [];
}

async function showQueue(kind, { name, etcd }, most, signal) {
  const clients = await queue(kind, { name, etcd }, signal);
  const cells = async (client, at) => [
    at === 0 ? badge(kind === "locks" ? "holder" : "leader", "good") : badge(`waiting ${at}`),
    brief(client) ? code(brief(client)) : dim(etcd ? "a client of etcd" : "not named"),
    client.token,
    leaseLink(client.lease),
    remaining(await leaseOf(client.lease, signal)),
  ];
  const rows = await Promise.all(clients.slice(0, most).map(cells));
  const link = (text) => h("a", { href: href("locks", { elections: kind === "elections", etcd }, name) }, text);
  const rest = clients.length > most && h("footer", {}, link(`${number(clients.length - most)} more waiting`));
  return card(link(visible(name)), [table(COLUMNS, rows, "Nobody holds it."), rest], clients.length > 1 && dim(`${number(clients.length - 1)} waiting`));
}

/// Returns the queue of a lock of etcd. Its keys are `NAME/LEASE` with the lease in hexadecimal, and the oldest one holds.
async function etcdQueue({ key, lease }) {
  const end = `/${lease.toString(16)}`;
  if (!key.endsWith(end)) return undefined;
  const name = key.slice(0, -end.length);
  return name ? { name, clients: await unless(queue("locks", { name, etcd: true }), "invalid_key") } : undefined;
}

/// Returns a warning if a key holds a lock or an election, or waits for one.
export async function holderNotice(record) {
  if (record.lease === undefined) return undefined;
  const [, tenant, noun, bare] = /^(?:([^:]+):)?(lock|election):([^#]+)#[0-9a-f]{16}$/.exec(record.key) ?? [];
  const own = tenant ? `${tenant}#${bare}` : bare;
  const found = noun ? { name: own, clients: await unless(queue(`${noun}s`, { name: own }), "forbidden", "invalid_request") } : await etcdQueue(record);
  const at = found?.clients?.findIndex(({ key }) => key === record.key) ?? -1;
  if (at < 0) return undefined;
  const { name, clients } = found;
  const what = [`the ${noun ?? "etcd lock or election"} `, code(name)];
  const holder = [brief(clients[0]) && [code(brief(clients[0])), " with "], "lease ", leaseLink(clients[0].lease)];
  const text =
    at === 0
      ? ["This key holds ", what, " for ", holder, `, with ${counted(clients.length - 1, "client")} waiting. Deleting the key takes it away.`]
      : ["This key waits for ", what, ` in place ${at}. The holder is `, holder, "."];
  return notice("warn", text, linkButton("Show the queue", href("locks", { elections: noun === "election", etcd: !noun }, name)));
}

export function show(root, { name, parameters, signal }) {
  const { elections, prefix, after, etcd } = parameters;
  const kind = elections ? "elections" : "locks";
  const views = tabs(["Locks", href("locks"), !elections], ["Elections", href("locks", { elections: true }), Boolean(elections)]);
  root.append(heading(elections ? "Elections" : "Locks", "Who holds each name, and who waits for it. To take one away, revoke the lease of its holder.", views));
  if (name) return live(root, signal, EVERY_MS, () => showQueue(kind, { name, etcd }, CLIENTS_OF_ONE, signal));
  const input = field("Names that begin with", "prefix", { value: prefix, placeholder: "TENANT# for a tenant" });
  root.append(form({ work: (values) => go(href("locks", { elections, ...values })) }, input, h("button", {}, "Filter")));
  return live(root, signal, EVERY_MS, async () => {
    const { names, next } = await get(`/${kind}`, { prefix, after, all: true, limit: NAMES }, signal);
    if (names.length === 0) return card("", h("p", { class: "empty" }, elections ? "No election has a leader." : "No lock is held."));
    const queues = await Promise.all(names.map((one) => showQueue(kind, one, CLIENTS, signal)));
    return [queues, next && row(linkButton("Next page", href("locks", { elections, prefix, after: next })))];
  });
}
