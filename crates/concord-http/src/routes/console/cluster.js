// The page for the cluster: its health and the figures of all members, and charts.

import { live } from "./actions.js";
import { get } from "./api.js";
import { charts } from "./charts.js";
import { badge, card, code, dim, h, heading, table, tile } from "./dom.js";
import { bytes, duration, number, sentence } from "./format.js";

const EVERY_MS = 2_000;
/// The health check asks all nodes, so it runs less often, and the rest of the page does not wait for it.
const HEALTH_EVERY_MS = 10_000;
/// The time limit for a response. A node that takes longer counts as unreachable.
const ANSWER_MS = 5_000;
const TONES = { healthy: "good", warning: "warn", degraded: "bad", unavailable: "bad" };
const COLUMNS = ["Node", "Role", "State", "Address", "Release", ["Memory", "number"], ["Entries behind", "number"]];

function overview(status, health) {
  const small = (text) => h("small", {}, text);
  const state = health ? h("span", { class: TONES[health.state] }, health.state) : dim("unknown");
  const oldest = status.compact_revision > 0 ? `history from ${status.compact_revision}` : "the whole history is kept";
  return h(
    "div",
    { class: "tiles" },
    tile("Health", state, small(`node ${status.node_id} is ${status.ready ? "ready" : "not ready"}`)),
    tile("Leader", status.leader === null ? h("span", { class: "bad" }, "none") : `node ${status.leader}`, small(`term ${status.term}`)),
    tile("Keys", number(status.storage.keys), small(bytes(status.storage.bytes))),
    tile("Revision", `${status.revision}`, small(oldest)),
  );
}

/// Shows a text of the node, in which commands and settings stand between backticks.
const prose = (text) => sentence(text).split("`").map((part, at) => (at % 2 === 0 ? part : code(part)));

const findingCells = ({ level, message, advice }) => [badge(level, TONES[level]), prose(message), advice && prose(advice)];

/// Shows findings of the health check, if there are any.
export const findingsCard = (findings) => findings.length > 0 && card("", table(["Level", ["Problem", "grow"], "What to do"], findings.map(findingCells), ""));

function problems(status, health) {
  const findings = health?.findings.filter(({ level }) => level !== "ok") ?? [];
  const own = [{ level: "unavailable", message: status.reason }, ...status.warnings.map((message) => ({ level: "warning", message }))];
  // The texts of both sources can differ in a number of seconds.
  const words = (text) => text.replace(/\d+ s\b/g, "");
  const silent = findings.filter(({ check }) => check === "members").map(({ node_id }) => `${node_id}`);
  const isSilence = (text) => silent.includes(/^node (\d+) at \S+ (has not answered|does not answer)/.exec(text)?.[1]);
  const others = own.filter((one) => one.message && !isSilence(one.message) && !findings.some(({ message }) => words(message).includes(words(one.message))));
  const causes = findings.filter(({ secondary }) => !secondary);
  const skipped = findings.filter(({ check }) => !causes.some((cause) => cause.check === check));
  const checks = [...new Set(skipped.map(({ check }) => check))].join(", ");
  const folded = skipped.slice(0, 1).map(({ advice }) => ({ level: "warning", message: `these checks could not run on every member: ${checks}`, advice }));
  return findingsCard([...causes, ...others, ...folded]);
}

function members({ members: all, node_id }, health) {
  // The status is newer, but only that of the leader knows all members.
  const figures = (member) => health?.members.find((one) => one.node_id === member.node_id);
  const known = (value, show) => (Number.isFinite(value) ? show(value) : dim("unknown"));
  const state = ({ answers, silent_ms }, isChecked) => {
    if (answers === false) return [badge("does not respond", "bad"), silent_ms !== null && dim(` for ${duration(silent_ms)}`)];
    return answers || isChecked ? badge("responds", "good") : badge("unknown");
  };
  const rows = all.map((member) => [
    [h("b", {}, member.node_id), member.node_id === node_id && h("small", {}, " this node")],
    member.leader ? badge("leader", "info") : member.voter ? "voter" : member.replica ? "replica" : "learner",
    state(member, figures(member)),
    member.address ? code(member.address) : dim("none"),
    member.release,
    known(figures(member)?.memory_bytes, bytes),
    !member.leader && known(member.lag_entries ?? figures(member)?.lag_entries, number),
  ]);
  return card("Members", table(COLUMNS, rows, "This node is not a member of a cluster."));
}

export function show(root, { signal }) {
  const soon = (millis) => AbortSignal.any([signal, AbortSignal.timeout(millis)]);
  let [health, checked] = [undefined, -Infinity];
  const check = async () => {
    checked = performance.now();
    // If the node does not respond, the request for its status reports that.
    health = await get("/cluster/health", {}, soon(HEALTH_EVERY_MS)).catch(() => undefined);
  };
  root.append(heading("Cluster"));
  return live(root, signal, EVERY_MS, async () => {
    const checking = performance.now() - checked > HEALTH_EVERY_MS && check();
    const brieflyChecked = Promise.race([checking, new Promise((done) => setTimeout(done, 500))]);
    const [status, figures] = await Promise.all([get("/status", {}, soon(ANSWER_MS)), charts(soon(ANSWER_MS)), brieflyChecked]);
    return [overview(status, health), problems(status, health), members(status, health), figures];
  });
}
