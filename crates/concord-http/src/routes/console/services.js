// The page for services: which instances serve, fail, are drained or have expired, and buttons to drain them.

import { ask, button, form, go, live, say } from "./actions.js";
import { get, post, segment, unless } from "./api.js";
import { home, may } from "./caller.js";
import { badge, card, code, dim, field, h, heading, href, linkButton, row, table, visible } from "./dom.js";
import { brief, counted, duration, number, time } from "./format.js";
import { isLate, leaseLink, leaseOf, remaining } from "./leases.js";

const EVERY_MS = 3_000;
/// Each service on a page costs a request, and so does each shown instance.
const SERVICES = 20;
const INSTANCES = 10;
const INSTANCES_OF_ONE = 200;
/// For how long an instance is shown after it has expired.
const EXPIRED_MS = 60 * 60 * 1e3;
const COLUMNS = ["State", ["Instance", "roomy"], ["Value", "grow"], ["Why", "grow"], ["Lease", "number"], "Actions"];
/// The states with their tones, in the order of the rows. Only the first rows are shown, so problems come first.
const TONES = { failing: "bad", draining: "warn", drained: "info", absent: "", serving: "good" };

/// Returns the beginning of the keys of the services whose names begin with `prefix`.
function keysOf(prefix, root = "service:") {
  const [, tenant, bare] = /^(?:([^#]*)#)?(.*)$/s.exec(prefix);
  return `${tenant ? `${tenant}:` : ""}${root}${bare}`;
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

/// Returns all instances. A token without rights at `@service:` gets only the listed ones, and `hasStates` is false.
async function instancesOf(service, signal) {
  const path = `/services/${segment(service)}`;
  const all = await unless(get(path, { states: true }, signal), "forbidden");
  if (all) return { instances: all.instances, hasStates: true };
  const { instances } = await get(path, {}, signal);
  return { instances: instances.map((one) => ({ ...one, state: "serving" })), hasStates: false };
}

const markPath = (service, instance) => `/services/${segment(service)}/instances/${segment(instance)}/drain`;

/// A drain can take a while, and the user may be filling in another page by then.
function refresh() {
  if (location.hash.startsWith("#services")) go(location.hash);
}

async function drain(service, instance) {
  const input = field("Reason", "reason", { placeholder: "for other operators" });
  const consequence = "It leaves the list and keeps running. It stays out until you undrain it, also after a restart.";
  if (!(await ask(["Drain ", code(instance), "?"], consequence, "Drain", input))) return;
  const mark = (options) => post("PUT", markPath(service, instance), { reason: input.querySelector("input").value, ...options });
  try {
    await mark({});
  } catch (error) {
    if (error.details?.reason !== "last_instance") throw error;
    const warning = ["No other instance of ", code(service), " serves, so its clients will find none."];
    if (!(await ask("Drain the last instance?", warning, "Drain anyway"))) return;
    await mark({ allow_last: true });
  }
  say(["The instance ", code(instance), " is drained."]);
  refresh();
}

async function undrain(service, instance) {
  await post("DELETE", markPath(service, instance));
  say(["The instance ", code(instance), " is no longer drained."]);
  refresh();
}

/// Says why an instance does not serve. It can be drained and fail at the same time.
function explanation({ state, since, cause, mark }) {
  const began = state === "serving" ? null : (since ?? mark?.since);
  return [
    mark?.reason && h("p", {}, visible(mark.reason)),
    cause && h("p", {}, mark && "Fails: ", visible(cause)),
    state === "absent" && h("small", {}, "drained, and not running"),
    began && h("small", {}, `for ${duration(Date.now() - began)}`),
    mark?.expires_at && h("small", {}, "until ", time(mark.expires_at)),
  ];
}

function countsOf(instances, lost) {
  const count = (...states) => instances.filter(({ state }) => states.includes(state)).length;
  const others = [[count("failing"), "failing", "bad"], [count("draining", "drained"), "drained", "info"], [count("absent"), "absent", ""], [lost.length, "expired", "bad"]];
  const serving = badge(`${number(count("serving"))} serving`, count("serving") > 0 ? "good" : "bad");
  return [serving, others.map(([found, name, tone]) => found > 0 && badge(`${number(found)} ${name}`, tone))];
}

async function showService(service, gone, most, signal) {
  const marks = `${keysOf(service, "@service:")}#drain#`;
  const [{ instances, hasStates }, mayDrain, mayUndrain] = await Promise.all([instancesOf(service, signal), may("write", marks), may("delete", marks)]);
  const action = ({ instance, mark, can_drain }) => {
    // The label tells the buttons apart, so that the focus stays at this instance when the page is drawn again.
    const control = (label, work) => button(label, () => work(service, instance), { class: "small", "aria-label": `${label} ${instance} of ${service}` });
    if (mark) return mayUndrain && control("Undrain", undrain);
    return mayDrain && hasStates && (can_drain ? control("Drain", drain) : dim("keeps no state"));
  };
  const cells = async (one) => {
    const lease = one.lease && (await leaseOf(one.lease, signal));
    const state = one.state === "serving" && lease && isLate(lease) ? badge("late", "warn") : badge(one.state, TONES[one.state]);
    return [state, code(one.instance), one.format && code(brief(one)), explanation(one), one.lease && [leaseLink(one.lease), h("small", {}, remaining(lease))], action(one)];
  };
  const rank = ({ state }) => Object.keys(TONES).indexOf(state);
  const shown = instances.toSorted((one, other) => rank(one) - rank(other)).slice(0, most);
  // An instance that has returned as failing or drained has not replaced its expired key.
  const known = new Set(instances.map(({ instance }) => instance));
  const lost = gone.filter((one) => one.service === service && !known.has(one.instance));
  const rows = [
    ...(await Promise.all(shown.map(cells))),
    ...lost.slice(0, most).map((one) => [badge("expired", "bad"), code(one.instance), "", dim(`${duration(Date.now() - one.time)} ago`), "", ""]),
  ];
  const link = (text) => h("a", { href: href("services", {}, service) }, text);
  const rest = instances.length > most && h("footer", {}, link(counted(instances.length - most, "more instance")));
  const hidden = !hasStates && h("footer", {}, dim("Failing and drained instances are hidden: your token needs read at ", code(`${keysOf(service, "@service:")}#*`), "."));
  return card(link(visible(service)), [table(COLUMNS, rows, "No instance is registered."), rest, hidden], countsOf(instances, lost));
}

export function show(root, { name, parameters, signal }) {
  const { prefix = home(), after = "" } = parameters;
  root.append(heading("Services", "An instance is late when less than a third of its lease is left. Expired ones are shown for an hour."));
  if (name) return live(root, signal, EVERY_MS, async () => showService(name, await expired(name, signal), INSTANCES_OF_ONE, signal));
  const input = field("Names that begin with", "prefix", { value: prefix, placeholder: "TENANT# for a tenant" });
  root.append(form({ work: (values) => go(href("services", values)) }, input, h("button", {}, "Filter")));
  return live(root, signal, EVERY_MS, async () => {
    const [{ services }, gone] = await Promise.all([get("/services", { prefix, states: true }, signal), expired(prefix, signal)]);
    const names = [...new Set([...services, ...gone].map(({ service }) => service))].filter((one) => one > after).sort();
    if (names.length === 0) return card("", h("p", { class: "empty" }, "No service has an instance."));
    const cards = await Promise.all(names.slice(0, SERVICES).map((one) => showService(one, gone, INSTANCES, signal)));
    return [cards, names.length > SERVICES && row(linkButton("Next page", href("services", { prefix, after: names[SERVICES - 1] })))];
  });
}
