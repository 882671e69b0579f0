// The page for the audit log: the requests of all nodes, the newest first.

import { button, form, go, paged, say } from "./actions.js";
import { get } from "./api.js";
import { badge, choice, code, dim, field, h, heading, href, keyLink, notice, put, row, table } from "./dom.js";
import { counted, number, sentence, time } from "./format.js";

const PAGE = 50;
const HOUR_MS = 60 * 60 * 1e3;
const COLUMNS = ["When", "Who", "Operation", "Keys", "Result", ["Revision", "number"]];
const RESULTS = [["", "Any"], ["ok", "Succeeded"], ["denied", "Denied"], ["error", "Failed"]];
const PERIODS = [["", "Any time"], ["1", "The last hour"], ["24", "The last day"], ["168", "The last week"]];
// Most logs have no allowed reads, so this warning is only a note.
const UNRECORDED = /^node \d+: (allowed reads .*)/;
// The lines whose callers may have read the wanted keys.
const possibleReaders = new WeakSet();

/// Returns whether a range has exactly the keys that begin with its start.
function isPrefix({ start, end }) {
  return start && end === start.slice(0, -1) + String.fromCharCode(start.charCodeAt(start.length - 1) + 1);
}

/// Shows how many keys a request has written and deleted.
function effect({ metadata = {} }) {
  const kinds = [["deleted", "bad"], ["written", "info"]].filter(([kind]) => metadata[kind] > 0);
  return kinds.length > 0 && row(kinds.map(([kind, tone]) => badge(`${number(metadata[kind])} ${kind}`, tone)));
}

function subject({ key, key_base64, key_hash, keys, range }) {
  if (key !== undefined || key_base64) return keyLink({ key, key_base64 });
  if (range && isPrefix(range)) return [dim("prefix "), code(range.start)];
  if (range?.start === "" && !range.end && !range.end_base64) return dim("all keys");
  if (range?.start !== undefined || range?.end !== undefined) return [code(range.start || "the first key"), dim(" to "), code(range.end || "the end")];
  if (keys) return [subject(keys.first[0] ?? {}), keys.count > 1 && h("small", {}, `and ${number(keys.count - 1)} more`)];
  return key_hash || range?.start_hash ? dim("hashed") : "";
}

function cells(line) {
  // The node returns a damaged line as a string.
  if (typeof line === "string") return ["", "", "", code(line), badge("damaged", "bad"), ""];
  const { principal = {}, result } = line;
  const whole = h("details", {}, h("summary", {}, line.operation ?? line.kind, line.metadata?.change && dim(` ${line.metadata.change}`)), h("pre", {}, JSON.stringify(line, null, 2)));
  return [
    [time(line.time), h("small", {}, line.node && `node ${line.node}`)],
    [principal.name ?? principal.id ?? principal.kind, h("small", {}, line.source)],
    whole,
    [subject(line), effect(line), possibleReaders.has(line) && badge("possible reader", "info")],
    result && badge(result, result === "ok" ? "good" : "bad"),
    dim(line.revision),
  ];
}

async function verify() {
  const { intact, lines, findings_total } = await get("/audit/verify");
  if (intact) say(`The log of this node is intact: ${counted(lines, "line")}.`);
  else say([`The log of this node has ${counted(findings_total, "fault")}. To list them, run `, code("concord audit verify"), "."], "bad");
}

export async function show(root, { parameters, signal }) {
  const { principal, operation, prefix, result, hours } = parameters;
  const { enabled, lost, failure } = await get("/audit/status", {}, signal);
  const top = heading("Audit log", "Writes, administrative requests and refusals on all nodes, the newest first.", enabled && button("Verify this node's log", verify));
  if (!enabled) return put(root, top, notice("info", ["The audit log of this node is off. To turn it on, set ", code("audit.enabled"), "."]));
  const filter = form(
    { work: (values) => go(href("audit", values)) },
    field("Token", "principal", { value: principal, placeholder: "name or id" }),
    field("Operation", "operation", { value: operation, placeholder: "put, delete, txn" }),
    field("Keys that begin with", "prefix", { value: prefix }),
    choice("Result", "result", RESULTS, result),
    choice("When", "hours", PERIODS, hours),
    h("button", {}, "Filter"),
  );
  const [gaps, place] = [h("div", { class: "stack" }), h("section", { class: "card" })];
  put(root, top, failure && notice("bad", sentence(failure)), lost > 0 && notice("warn", `This node has lost ${number(lost)} lines.`), filter, gaps, place);
  const request = { nodes: "all", principal, operation, prefix, result, from: hours && Date.now() - hours * HOUR_MS, limit: PAGE };
  const load = async (cursor) => {
    const { lines, next_cursor, missing = [], warnings = [], possible_readers = [] } = await get("/audit", { ...request, cursor }, signal);
    const absent = missing.map(({ node_id, reason }) => `The lines of node ${node_id} are missing: ${reason}.`);
    const serious = warnings.filter((warning) => !UNRECORDED.test(warning)).map((warning) => `The search may be incomplete: ${warning}.`);
    const notes = new Set(warnings.flatMap((warning) => warning.match(UNRECORDED)?.[1] ?? []));
    put(gaps, [...absent, ...serious].map((text) => notice("warn", text)), [...notes].map((text) => notice("info", sentence(text))));
    for (const position of possible_readers) possibleReaders.add(lines[position]);
    return { items: lines, next: next_cursor };
  };
  return paged(place, { load, size: PAGE, draw: (lines) => table(COLUMNS, lines.map(cells), "No line matches.") });
}
