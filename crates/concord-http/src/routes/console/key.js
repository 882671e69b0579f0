// The page for one key: its facts, and its value or its history.

import { ask, button, go, say } from "./actions.js";
import { get, previous, segment, send, unless } from "./api.js";
import { may } from "./caller.js";
import { code, download, facts, h, heading, href, linkButton, notice, put, tabs } from "./dom.js";
import { drafts } from "./drafts.js";
import { showValue } from "./editor.js";
import { bytes, duration, time } from "./format.js";
import { showHistory, versions } from "./history.js";
import { breadcrumbs, folderOf } from "./keys.js";
import { leaseLink, leaseOf } from "./leases.js";
import { holderNotice } from "./locks.js";
import { read } from "./value.js";

/// Deletes the key if it has not changed.
async function remove(key, { etag }) {
  if (!(await ask(["Delete ", code(key), "?"], "You can restore it as long as the history is kept.", "Delete"))) return;
  const answer = await unless(send("DELETE", `/kv/${segment(key)}`, { headers: { "if-match": etag } }), "condition_failed");
  if (!answer) return say("Not deleted: the key has changed since it was shown.", "bad", button("Load again", () => go(location.hash), { class: "small" }));
  say([code(key), " is deleted."], "good", linkButton("Undo", href("undo", { revert: answer.headers.get("x-concord-revision") }), "small"));
  return go(href("keys", { prefix: folderOf(key) }));
}

const lastVersion = async (key) => (await versions(key, { limit: 1 })).versions[0];

/// Shows when and by whom a record was written. The page does not wait for that, because it asks all nodes.
function origin(record) {
  const place = h("span", {}, "…");
  const fill = (last) => {
    const isKnown = (last?.restore || last?.mod_revision === record.mod_revision) && last.time;
    put(place, isKnown ? [time(last.time), last.restore ? " by a restore" : last.author && ` by ${last.author.name}`] : "unknown");
  };
  lastVersion(record.key).then(fill, () => fill(undefined));
  return place;
}

async function describe(record, seen) {
  const lease = record.lease !== undefined && (await leaseOf(record.lease));
  return facts(
    ["Format", seen.format],
    ["Size", bytes(seen.raw.length)],
    ["Revision", record.mod_revision],
    ["Version", `${record.version}`],
    ["Lease", record.lease !== undefined && leaseLink(record.lease)],
    ["Expires", record.lease !== undefined ? `with its lease${lease ? `, in ${duration(lease.remaining_ms)}` : ""}` : record.ttl_ms === null ? "never" : `in ${duration(record.ttl_ms)}`],
    ["Written", origin(record)],
  );
}

function absence(key, last, mayWrite) {
  const create = mayWrite && linkButton("Create it", href("keys", { new: true, prefix: key }));
  if (!last || last.event === "put") return notice("info", "This key does not exist.", create);
  const when = [last.time && [" on ", time(last.time)], last.author && [" by ", h("b", {}, last.author.name)]];
  const restore = mayWrite && linkButton("Restore", href("undo", { key, to: previous(last.mod_revision) }), "primary");
  return notice("warn", [`This key ${last.event === "expire" ? "expired" : last.restore ? "was removed by the restore of a backup" : "was deleted"}`, when, `, in revision ${last.mod_revision}.`], restore);
}

export async function show(root, { name: key, parameters }) {
  if (!key) {
    root.append(heading("New key"), showValue({ key, seen: null, mayWrite: true, prefix: parameters.prefix }));
    const input = root.querySelector("input");
    input.focus();
    return input.setSelectionRange(input.value.length, input.value.length);
  }
  const [seen, record, mayWrite, mayDelete] = await Promise.all([
    read(key),
    unless(get(`/kv/${segment(key)}`, { with_ttl: true }), "not_found"),
    may("write", key),
    may("delete", key),
  ]);
  const exists = seen && record;
  if (!exists) put(root, heading(breadcrumbs(key)), notice("info", "This key does not exist. Looking for earlier versions…"));
  const last = !exists && (await lastVersion(key));
  const hasValue = exists || Boolean(drafts.get(key));
  const isHistory = parameters.view === "history" || !hasValue;
  const actions = exists && [
    button("Download", () => download(key, new Blob([seen.raw]))),
    mayDelete && button("Delete", () => remove(key, seen), { class: "danger" }),
  ];
  const views = hasValue && tabs(["Value", href("keys", {}, key), !isHistory], ["History", href("keys", { view: "history" }, key), isHistory]);
  put(
    root,
    heading(breadcrumbs(key), "", actions),
    exists ? await holderNotice(record) : absence(key, last, mayWrite),
    hasValue && h("div", { class: "row spread" }, exists && (await describe(record, seen)), views),
    isHistory ? (exists || last) && (await showHistory(key, mayWrite)) : showValue({ key, seen, mayWrite }),
  );
  return undefined;
}
