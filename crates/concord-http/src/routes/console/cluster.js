// The page for the cluster: its state as seen by the node that serves this page, and the metrics of this node.

import { get, send } from "./api.js";
import { bytes, chart, h, table, time } from "./dom.js";

const EVERY_MS = 2_000;
/// The time limit for a response. A node that takes longer counts as unreachable.
const ANSWER_MS = 5_000;
const KEPT = 90;

/// Returns the sum of each metric over its labels, by name.
export function sums(text) {
  const found = new Map();
  for (const line of text.split("\n")) {
    const [, name, value] = /^([a-z_]+)(?:\{.*\})? ([-+.eE0-9]+)/.exec(line) ?? [];
    if (name) found.set(name, (found.get(name) ?? 0) + Number(value));
  }
  return found;
}

const FIGURES = [
  { name: "Writes/s", of: rate("concord_write_seconds_count"), show: (n) => n.toFixed(n < 10 ? 1 : 0) },
  { name: "Reads/s", of: rate("concord_reads_total"), show: (n) => n.toFixed(n < 10 ? 1 : 0) },
  { name: "Average write time", of: mean("concord_write_seconds"), show: milliseconds },
  { name: "Average log sync time", of: mean("concord_log_sync_seconds"), show: milliseconds },
  { name: "Keys", of: level("concord_keys"), show: (n) => n.toLocaleString() },
  { name: "Stored data", of: level("concord_stored_bytes"), show: bytes },
  { name: "Watches", of: level("concord_watches"), show: (n) => n.toLocaleString() },
  { name: "Memory", of: level("concord_memory_resident_bytes"), show: bytes },
];

function milliseconds(seconds) {
  return `${(seconds * 1e3).toFixed(2)} ms`;
}

function difference(now, before, name) {
  // After a restart, a node counts from 0.
  return Math.max(0, (now.sums.get(name) ?? 0) - (before.sums.get(name) ?? 0));
}

function rate(name) {
  return (now, before) => (difference(now, before, name) * 1e3) / (now.at - before.at);
}

function mean(name) {
  return (now, before) => difference(now, before, `${name}_sum`) / Math.max(1, difference(now, before, `${name}_count`));
}

function level(name) {
  return (now) => now.sums.get(name) ?? 0;
}

function readiness({ ready, reason }) {
  return ready ? h("b", { class: "good" }, "ready") : h("b", { class: "bad" }, reason ?? "not ready");
}

/// Shows the last status of the node. If the node has not responded since the time `since`, its health is unknown and
/// the other values are old.
function health(status, since) {
  const facts = [
    since ? ["Health", h("b", { class: "bad" }, "unknown"), ` last answer ${time(since)}`] : ["Health", readiness(status)],
    ["This node", h("b", {}, String(status.node_id)), ` ${status.role}`],
    ["Leader", h("b", {}, status.leader === null ? "none" : String(status.leader)), ` term ${status.term}`],
    ["Revision", h("b", {}, status.revision.toLocaleString()), ` compacted up to ${status.compact_revision.toLocaleString()}`],
    ["Log", h("b", {}, status.log.applied.toLocaleString()), ` applied of ${status.log.last.toLocaleString()}`],
    ["Version", h("b", {}, status.version), ` cluster time ${time(status.now)}`],
  ];
  return h("div", { class: "tiles" }, facts.map(([name, ...inside]) => h("div", { class: "tile" }, h("span", { class: "dim" }, name), inside)));
}

function members(list) {
  const columns = [{ name: "Node" }, { name: "Address" }, { name: "Role" }, { name: "Entries behind", number: true }, { name: "Silent for", number: true }];
  const rows = list.map((member) => [
    String(member.node_id),
    member.address || "none",
    member.leader ? "leader" : member.voter ? "voter" : "learner",
    member.lag_entries === null ? "" : member.lag_entries.toLocaleString(),
    member.answers === false ? h("b", { class: "bad" }, "does not answer") : member.silent_ms === null ? "" : `${member.silent_ms} ms`,
  ]);
  return table(columns, rows, "This node is not a member of a cluster.");
}

function warnings(list) {
  return list.map((warning) => h("p", { class: "bad" }, typeof warning === "string" ? warning : JSON.stringify(warning)));
}

function figures(samples) {
  if (samples.length < 2) return [];
  const tile = ({ name, of, show }) => {
    const numbers = samples.slice(1).map((now, at) => of(now, samples[at]));
    const newest = show(numbers[numbers.length - 1]);
    return h("div", { class: "tile" }, h("span", { class: "dim" }, name), h("b", {}, newest), chart(numbers, `${name}: ${newest}`));
  };
  return FIGURES.map(tile);
}

export async function show(root, { attempt, signal }) {
  const state = h("div");
  const charts = h("div", { class: "tiles" });
  root.append(state, h("h2", {}, "This node in the last three minutes"), charts);
  const samples = [];
  const draw = ({ status, at }, isOld) => {
    state.className = isOld ? "dim" : "";
    state.replaceChildren(...warnings(status.warnings), health(status, isOld && at), h("h2", {}, "Members"), members(status.members));
  };
  let last;
  while (!signal.aborted) {
    await attempt(async () => {
      const soon = { signal: AbortSignal.timeout(ANSWER_MS) };
      try {
        last = { status: await get("/status", {}, soon), at: Date.now() };
        draw(last, false);
      } catch (error) {
        if (last) draw(last, true);
        throw error;
      }
      const text = await (await send("GET", "/metrics", soon)).text();
      samples.push({ at: performance.now(), sums: sums(text) });
      if (samples.length > KEPT) samples.shift();
      charts.replaceChildren(...figures(samples));
    });
    await new Promise((done) => {
      const timer = setTimeout(done, EVERY_MS);
      signal.addEventListener("abort", () => (clearTimeout(timer), done()), { once: true });
    });
  }
}
