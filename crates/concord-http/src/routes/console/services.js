// The page for services: their instances, whether each renews its lease in time, and those that have expired.

import { form, go, live } from "./actions.js";
import { get, segment } from "./api.js";
import { home } from "./caller.js";
import { badge, card, code, dim, field, h, heading, href, linkButton, row, table, visible } from "./dom.js";
import { brief, counted, duration, number } from "./format.js";
import { isLate, leaseLink, leaseOf, remaining } from "./leases.js";

const EVERY_MS = 3_000;
/// Each service on a page costs a request, and so does each shown instance.
const SERVICES = 20;
const INSTANCES = 10;
const INSTANCES_OF_ONE = 200;
/// For how long an instance is shown after it has expired.
const EXPIRED_MS = 60 * 60 * 1e3;
const COLUMNS = ["State", ["Instance", "roomy"], ["Value", "grow"], ["Lease", "number"], ["Time left", "number"]];

/// Returns the beginning of the keys of the services whose names begin with `prefix`.
function keysOf(prefix) {
  const [, tenant, bare] = /^(?:([^#]*)#)?(.*)$/s.exec(prefix);
  return `${tenant ? `${tenant}:` : ""}service:${bare}`;
}

/// Returns the instances that have expired lately, as `{service, instance, time}`.
async function expired(prefix, signal) {
  const start = keysOf(prefix);
  const { keys } = await get("/deleted", { prefix: start, limit: 1_000 }, signal);
  const recent = keys.filter(({ key, event, time }) => key?.includes("#") && event === "expire" && time > Date.now() - EXPIRED_MS);
  return recent.map(({ key, time }) => {
    const [, rest, instance] = /^([^#]*)#(.*)$/s.exec(key.slice(start.length));
    return { service: prefix + rest, instance, time };
  });
}

async function showService(service, gone, most, signal) {
  const { instances } = await get(`/services/${segment(service)}`, {}, signal);
  const cells = async (one) => {
    const lease = await leaseOf(one.lease, signal);
    const state = lease && isLate(lease) ? badge("late", "warn") : badge("alive", "good");
    return [state, code(one.instance), code(brief(one)), leaseLink(one.lease), remaining(lease)];
  };
  const lost = gone.filter((one) => one.service === service);
  const rows = [
    ...(await Promise.all(instances.slice(0, most).map(cells))),
    ...lost.slice(0, most).map((one) => [badge("expired", "bad"), code(one.instance), dim(`${duration(Date.now() - one.time)} ago`), "", ""]),
  ];
  const link = (text) => h("a", { href: href("services", {}, service) }, text);
  const rest = instances.length > most && h("footer", {}, link(counted(instances.length - most, "more instance")));
  const counts = [badge(`${number(instances.length)} registered`, instances.length > 0 ? "good" : "bad"), lost.length > 0 && badge(`${number(lost.length)} expired`, "bad")];
  return card(link(visible(service)), [table(COLUMNS, rows, "No instance is registered."), rest], counts);
}

export function show(root, { name, parameters, signal }) {
  const { prefix = home(), after = "" } = parameters;
  root.append(heading("Services", "An instance is late when less than a third of its lease is left. Expired ones are shown for an hour."));
  if (name) return live(root, signal, EVERY_MS, async () => showService(name, await expired(name, signal), INSTANCES_OF_ONE, signal));
  const input = field("Names that begin with", "prefix", { value: prefix, placeholder: "TENANT# for a tenant" });
  root.append(form({ work: (values) => go(href("services", values)) }, input, h("button", {}, "Filter")));
  return live(root, signal, EVERY_MS, async () => {
    const [{ services }, gone] = await Promise.all([get("/services", { prefix }, signal), expired(prefix, signal)]);
    const names = [...new Set([...services, ...gone].map(({ service }) => service))].filter((one) => one > after).sort();
    if (names.length === 0) return card("", h("p", { class: "empty" }, "No service has an instance."));
    const cards = await Promise.all(names.slice(0, SERVICES).map((one) => showService(one, gone, INSTANCES, signal)));
    return [cards, names.length > SERVICES && row(linkButton("Next page", href("services", { prefix, after: names[SERVICES - 1] })))];
  });
}
