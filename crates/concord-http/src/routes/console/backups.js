// The page for backups: lists, creates, verifies, downloads and deletes them, and shows the continuous archive.

import { ask, button, go, say } from "./actions.js";
import { get, post, segment, send } from "./api.js";
import { findingsCard } from "./cluster.js";
import { badge, card, code, dim, download, facts, h, heading, notice, put, row, table } from "./dom.js";
import { bytes, duration, number, past, sentence, time } from "./format.js";

/// The time after which the page says that the place of the backups is slow.
const SLOW_MS = 2_000;
const COLUMNS = ["Created", "Name", ["Revision", "number"], ["Keys", "number"], ["Size", "number"], ["", "actions"]];

async function create() {
  const { name } = await post("POST", "/backups");
  say(["The backup ", code(name), " is stored."]);
  go("#backups");
}

function cells({ name, backup, damage }) {
  const path = `/backups/${segment(name)}`;
  const verify = async () => {
    await post("POST", `${path}/verify`);
    say([code(name), " is intact."]);
  };
  const remove = async () => {
    if (!(await ask(["Delete the backup ", code(name), "?"], "This cannot be undone.", "Delete"))) return;
    await post("DELETE", path);
    say([code(name), " is deleted."]);
    go("#backups");
  };
  const save = async () => download(name, await (await send("GET", path)).blob());
  const actions = row(backup && [button("Verify", verify), button("Download", save)], button("Delete", remove, { class: "danger" }));
  if (!backup) return [badge("damaged", "bad"), [code(name), h("small", {}, sentence(damage))], "", "", "", actions];
  return [past(backup.created_at), [code(name), backup.key_id && h("small", {}, `encrypted with the key ${backup.key_id}`)], dim(backup.revision), number(backup.counts.keys ?? 0), bytes(backup.file_bytes), actions];
}

function showArchive(archive) {
  const title = "Continuous archive";
  if (!archive) {
    const text = ["With ", code("backup.continuous"), ", you can undo changes also after their history is compacted."];
    return card(title, h("p", { class: "padded dim" }, text), badge("off"));
  }
  const { location, lag_ms, error, oldest, newest, gaps, missing, proven, proven_age_ms, damage, bytes: size, bytes_max, history, histories } = archive;
  const point = (end) => end && [time(end.at), dim(` revision ${end.revision}`)];
  const checked = Number.isFinite(proven_age_ms) && h("small", {}, `read back ${duration(proven_age_ms)} ago`);
  const about = facts(
    ["From", point(oldest)],
    ["To", point(newest)],
    ["Proven to restore", proven ? [point(proven), checked] : "not yet"],
    ["Lag", duration(lag_ms)],
    ["Size", size > 0 && [bytes(size), bytes_max && dim(` of ${bytes(bytes_max)}`)]],
    ["Place", code(location)],
  );
  const problems = [
    [...new Set([damage, error])].map((text) => text && notice("bad", sentence(text))),
    [...gaps, ...missing].map((text) => notice("warn", sentence(text))),
    histories > 1 && notice("warn", [`This place has ${histories} histories. To restore that of this cluster, add `, code(`--history ${history}`), "."]),
  ];
  const state = damage ? badge("damaged", "bad") : error ? badge("failing", "bad") : proven ? badge("proven", "good") : badge("not proven yet", "warn");
  return card(title, h("div", { class: "padded stack" }, problems, about), state);
}

/// Says why the list is missing. The health check knows the state of the archive without that list.
async function showWaiting(place, signal) {
  const reason = notice("warn", "The directory or bucket of the backups has not delivered their list.");
  put(place, reason);
  const health = await get("/cluster/health", {}, signal).catch(() => undefined);
  const findings = health?.findings.filter(({ check, level }) => level !== "ok" && ["archive", "backups"].includes(check));
  put(place, reason, findings && findingsCard(findings));
}

export async function show(root, { signal }) {
  const about = ["The backups in the directory or bucket of this node. To restore one, use ", code("concord backup restore"), "."];
  root.append(heading("Backups", about, button("Create a backup", create, { class: "primary" })));
  const waiting = root.appendChild(h("div", { class: "stack" }));
  const slow = setTimeout(() => showWaiting(waiting, signal), SLOW_MS);
  const { backups, archive } = await get("/backups", {}, signal).finally(() => clearTimeout(slow));
  waiting.remove();
  root.append(showArchive(archive), card("Whole backups", table(COLUMNS, backups.reverse().map(cells), "There are no backups.")));
}
