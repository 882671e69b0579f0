
// Steps that look into the past and undo mistakes.

step("shows versions with times and authors, compares them and restores one", async () => {
  const changed = { ...SETTINGS, database: { ...SETTINGS.database, host: "db-2.internal", pool: 40 }, features: ["express"], retries: 5, timeout_ms: 4000 };
  await api("PUT", keyPath(CONFIG), { value: changed }, await tokenOf("deploy", "editor"));
  await until("the author in the audit log", async () => (await api("GET", `${keyPath(CONFIG)}/history?with_authors=true`)).versions[0].author);
  await openKey(CONFIG);
  await press("History");
  await see("db-2.internal", ".diff div.good");
  assert(all(".versions time").length === 4 && text(".versions").includes("deploy") && text(".versions").includes("ada"), "times and authors");
  assert(text(".diff div.bad").includes("gift-cards") && !text(".diff div.bad").includes("retries"), "the difference to the version before");
  await look("history", ["phone", "dark", "desktop"]);
  await fill("other", "3");
  await see('"retries": 3', ".diff div.bad");
  all(".versions > button").at(-1).click();
  await press("Restore this version");
  await see("db-2.internal", ".diff div.bad");
  await press("Restore");
  await hear("is restored");
  assert((await valueOf(CONFIG)).timeout_ms === 2500, "the first version is back");
});

step("restores a deleted key", async () => {
  await openKey("etcd/json");
  await press("Delete");
  await agree("Delete");
  await hear("is deleted");
  await see("There are no keys here");
  await press("Deleted");
  await press("json");
  await see("This key was deleted on");
  await see('{"a":1,}', ".diff");
  await look("deleted-key");
  await press("Restore");
  await see("Afterwards", ".diff");
  await press("Restore");
  await hear("is restored");
  assert((await valueOf("etcd/json")) === '{"a":1,}', "the value is back");
});

step("shows who deleted a prefix, and reverts that without losing a later repair", async () => {
  const before = await countOf("app/prod/");
  await api("POST", "/txn", { success: [{ delete: { prefix: "app/prod/" } }] }, await tokenOf("cleanup-job", "editor"));
  await api("PUT", keyPath(CONFIG), { value: { repaired: true } });
  await until("the author in the audit log", async () => (await api("GET", "/changes?limit=2&with_authors=true")).changes[1].author);
  await open("keys?prefix=app/prod/");
  await see("1 key");
  await press("Changes");
  const mistake = await see("1,001 deleted", "tbody tr");
  assert(mistake.textContent.includes("cleanup-job") && mistake.querySelector("time"), "who deleted the keys, and when");
  await look("changes", ["phone", "dark", "desktop"]);
  await press("Revert", "1,001 deleted");
  await see("To create1,000");
  assert(row(CONFIG), "the repaired key is named as skipped");
  one(".change summary").click();
  await see("node-0.prod.internal", ".diff div.good");
  await look("preview");
  assert((await countOf("app/prod/")) === 1, "the preview has written");
  await api("PUT", keyPath("app/prod/eu/svc000/port"), "9090");
  await press("Revert 1,000 keys");
  await hear("Nothing was written");
  assert((await countOf("app/prod/")) === 2, "an outdated preview was performed");
  await press("Revert 999 keys");
  await hear("Done: 999 keys");
  assert((await countOf("app/prod/")) === before && (await valueOf(CONFIG)).repaired, "the keys are back, and the repair stays");
});

step("rolls a deleted folder back to a time, after its history is compacted", async () => {
  const { revision } = await api("PUT", keyPath("app/test/flag"), "on");
  const { now } = await api("GET", "/status");
  await until("a later time", () => Date.now() > now + 1_500);
  await order("Emulation.setTimezoneOverride", { timezoneId: "America/New_York" });
  const moment = new Date(now + 1_000).toLocaleString("sv");
  await open("keys?prefix=app/test/");
  await press("Delete folder");
  await see("This deletes 201 keys", "dialog");
  await agree("Delete");
  await hear("Deleted 201 keys");
  const last = await api("PUT", keyPath("app/test/later"), "x");
  await until("the archive", async () => (await api("GET", "/backups")).archive.newest?.revision >= last.revision);
  await api("POST", "/cluster/compact", { revision: last.revision });
  await open("undo?prefix=app/test/");
  await fill("to", "yesterday");
  await press("Preview");
  await see("10m", ".notice.bad");
  await press("Back");
  await fill("to", moment);
  await press("Preview");
  await see(`return to revision ${revision}`);
  assert(text(".tiles").includes("To create201") && text(".tiles").includes("To delete1"), "what the rollback does");
  const shown = text("time");
  assert(/ -0[45]:00$/.test(shown), "a time has its offset");
  await api("GET", `/revision?at=${encodeURIComponent(shown)}`);
  await press("Roll back 202 keys");
  await hear("Done: 202 keys");
  assert((await countOf("app/test/")) === 201 && (await valueOf("app/test/flag")) === "on", "the keys are back");
});

step("reverts several revisions, and shows that a slow node is working", async () => {
  const first = await api("PUT", keyPath("app/test/flag"), "wrong");
  const last = await api("PUT", keyPath("app/test/flag"), "worse");
  await open("undo?prefix=app/test/");
  await fill("revisions", `${first.revision}..${last.revision}`);
  await press("Preview revert");
  await see("worse", ".diff div.bad");
  await look("revert-range");
  await press("Revert 1 key");
  await hear("Done: 1 key");
  assert((await valueOf("app/test/flag")) === "on", "the value before the first revision is back");
  const [ask, slow] = [globalThis.fetch, Promise.withResolvers()];
  globalThis.fetch = (url, options) => (url.includes("/history") ? slow.promise.then(() => ask(url, options)) : ask(url, options));
  await openKey("app/test/later");
  await see("Looking for earlier versions");
  await see("Working on the history", "#progress");
  await look("progress");
  slow.resolve();
  await see("This key was deleted");
  await until("the end of the progress", () => !one("#progress").checkVisibility());
});
