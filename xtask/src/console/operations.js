
// Steps for locks, services, administration and the cluster.

step("shows the holder of a lock, its waiters and its lease", async () => {
  const held = await api("POST", "/locks/nightly-report", { ttl: "10m", owner: "worker-1" });
  const waiting = api("POST", "/locks/nightly-report", { ttl: "10m", owner: "worker-2", wait: "2m" });
  await api("POST", "/locks/migration", { ttl: "1h", owner: "deploy-7f9c" });
  await open("locks");
  await see("waiting 1worker-2", "tbody tr");
  assert(row("holderworker-1").textContent.includes("of 10 min"), "the holder and its time");
  await look("locks");
  await openKey(held.key);
  await see("holds the lock nightly-report for worker-1", ".notice");
  await look("lock-key");
  await press(`${held.lease}`);
  await see(held.key, "tbody");
  await see("worker-1token root", ".facts");
  await press("Revoke");
  await agree("Revoke");
  const next = await waiting;
  await see(`${next.lease}`, "tbody");
  assert(row("worker-2token root").textContent.includes(next.key), "the holder and the key of a lease");
  await look("leases", ["phone", "dark", "desktop"]);
  await open("locks/nightly-report");
  await see("holderworker-2", "tbody tr");
  // Clients of etcd name the keys of a lock by their leases.
  for (const id of [250, 171]) {
    await api("POST", "/leases", { ttl: "1h", id });
    await api("PUT", `${keyPath(`jobs/${id.toString(16)}`)}?lease=${id}`, "");
  }
  await openKey("jobs/ab");
  await see("in place 1. The holder is lease 250", ".notice");
  await api("POST", "/locks/shop%23import", { ttl: "1h", owner: "shop-worker" });
  await open("locks");
  await see("waiting 1a client of etcd", "tbody tr");
  await see("shop#import");
  await look("all-locks");
});

step("shows services with the state of their instances", async () => {
  const register = (path, value, ttl) => api("PUT", `/services/${path}`, { value, ttl });
  await register("checkout/instances/eu-1", { address: "10.0.1.4:8080" }, "10m");
  await register("checkout/instances/eu-2", { address: "10.0.1.5:8080" }, "10m");
  await register("checkout/instances/eu-3", { address: "10.0.1.6:8080" }, "1s");
  await register("search/instances/eu-1", "10.0.2.4:9200", "10m");
  await open("services");
  await see("expiredeu-3", "tbody tr");
  assert(row("10.0.1.5:8080").textContent.startsWith("serving") && text().includes("2 serving1 expired"), "the instances that serve");
  assert(row("10.0.1.5:8080").textContent.endsWith("keeps no state"), "an instance that cannot be drained");
  await look("services");
});

step("shows why an instance fails, and drains instances", async () => {
  const path = (name) => `/services/shop/instances/${name}`;
  const register = async (name, more) => [name, (await api("PUT", path(name), { value: `${name}.internal:80`, ttl: "10m", state: "serving", ...more })).lease];
  const leases = [await register("web-1"), await register("web-2")];
  await register("web-3", { state: "failing", cause: "<b>status 503</b>\u202e" });
  const listed = async () => (await api("GET", "/services/shop")).instances.map(({ instance }) => instance).join();
  /// The node applies a mark at the next renewal of its instance.
  const renewUntil = (expected) =>
    until(`the list “${expected}”`, async () => {
      for (const [name, lease] of leases) await api("POST", `${path(name)}/keep_alive`, { lease });
      return (await listed()) === expected;
    });
  await open("services/shop");
  await see("2 serving1 failing", "header");
  assert(one("tbody tr").textContent.startsWith("failingweb-3web-3.internal:80<b>status 503</b>\\u{202e}for "), "the cause as text, in the first row");

  await press("Drain", "web-1");
  (await until("the question", () => one("dialog input"))).focus();
  await type("<i>kernel</i> update");
  await look("drain-question");
  await agree("Drain");
  await renewUntil("web-2");
  await hear("web-1 is drained");
  await see("drainedweb-1web-1.internal:80<i>kernel</i> update", "tbody tr");
  await see("1 serving1 failing1 drained", "header");
  await look("drained", ["phone", "dark", "desktop"]);

  await press("Drain", "web-2");
  await agree("Drain");
  await see("Drain the last instance?", "dialog");
  assert((await api("GET", "/services/shop?states=true")).instances[1].mark === null, "the last instance has a mark before the second question");
  await agree("Drain anyway");
  await renewUntil("");
  await hear("web-2 is drained");
  await open("services?prefix=shop");
  await see("0 serving1 failing2 drained", "header");
  await press("Undrain", "web-2");
  await hear("web-2 is no longer drained");
  await renewUntil("web-2");

  await api("DELETE", `/leases/${leases.shift()[1]}`);
  await see("absentweb-1", "tbody tr");
  await signIn(await tokenOf("on-call", "viewer"));
  await open("services/shop");
  await see("status 503", "tbody tr");
  assert(!one("tbody button"), "a viewer is offered a drain");
  await signIn(ROOT);
  await open("services/shop");
  await press("Undrain", "web-1");
  await until("the mark is gone", () => row("web-2") && !row("web-1"));

  await api("POST", "/roles", { role: "shop-clients", permissions: ["read"], at: ["service:shop#*"] });
  await signIn(await tokenOf("shop-client", "shop-clients"));
  await open("services/shop");
  await see("servingweb-2", "tbody tr");
  assert(!row("web-3") && !one("tbody button") && text().includes("@service:shop#*"), "a token without rights to states");
  await signIn(ROOT);
});

step("shows queues, and retries and deletes dead jobs", async () => {
  for (const id of ["welcome-ada", "welcome-bob"]) {
    const state = { format: 1, due: 0, attempts: 10, crashes: 0, error: "<b>no route</b> to the mail server", failed_at: Date.now(), limit_ms: null };
    await api("PUT", keyPath(`@queue:mail#job#${id}`), { value: { to: id } });
    await api("PUT", keyPath(`@queue:mail#dead#${id}`), { value: state });
  }
  await open("queues");
  await see("mail0002none0", "tbody tr");
  await look("queues");
  await press("mail");
  await see("<b>no route</b> to the mail server", "tbody tr");
  await look("dead-jobs");
  await press("Retry", "welcome-ada");
  await hear("is waiting");
  await open("queues");
  await see("mail1001none0", "tbody tr");
  await press("mail");
  await see("welcome-bob", "tbody tr");
  await press("Delete", "welcome-bob");
  await agree("Delete");
  await see("This queue has no dead jobs");
});

step("adds, finds and cancels a job, pauses a queue, and deletes a schedule", async () => {
  const schedule = { format: 1, rule: { every_ms: 3_600_000 }, next: 1, last: 0, job: 1 };
  await api("PUT", keyPath("@queue:mail#schedule#<i>digest</i>"), { value: schedule });
  await open("queues/mail");
  await fill("value", '{"to": "<b>eve</b>"}');
  await fill("after", "1h");
  await fill("id", "welcome-eve");
  await press("Add");
  await hear("is added");
  await see("<b>eve</b>", "tbody tr");
  await press("Pause");
  await see("This queue is paused");
  await look("jobs");
  await press("Resume");
  await hear("is resumed");
  await open("queues/mail?job=welcome-eve");
  await see("<b>eve</b>", "pre");
  await look("job");
  await press("Cancel job");
  await agree("Cancel the job");
  await hear("is cancelled");
  await open("queues/mail?view=schedules");
  await see("overdue", "tbody tr");
  await press("Delete", "<i>digest</i>");
  await agree("Delete");
  await see("This queue has no schedules");
});

step("retries all dead jobs, and clears a queue", async () => {
  for (const id of ["a", "b", "c"]) {
    const state = { format: 1, due: 0, attempts: 10, crashes: 0, error: "x".repeat(400), failed_at: Date.now(), limit_ms: null };
    await api("PUT", keyPath(`@queue:wrong#job#${id}`), { value: 1 });
    await api("PUT", keyPath(`@queue:wrong#dead#${id}`), { value: state });
  }
  await open("queues/wrong");
  await see("xxx", "tbody tr");
  const isOnScreen = (button) => button.getBoundingClientRect().right <= window.innerWidth;
  assert(all("tbody button").every(isOnScreen), "a long word pushes the buttons off the screen");
  await look("all-dead-jobs");
  await press("Retry all");
  await hear("waiting again: 3");
  await see("Add a job");
  await press("Delete all");
  await agree("Delete all");
  await hear("wrong: 3");
  await see("This queue has no waiting jobs");
});

step("shows the name and the id of a task of Celery", async () => {
  const message = JSON.stringify({ body: "[]", headers: { task: "shop.<b>mail</b>", id: "t-17" } });
  await api("POST", "/queues/celery/jobs", { id: "a", value: { format: 1, message } });
  await open("queues/celery");
  await see("shop.<b>mail</b>[t-17]", "tbody tr");
  await open("queues/celery?job=a");
  await see("Task idt-17");
  await api("DELETE", "/queues/celery/jobs/a");
});

step("creates, verifies, downloads and deletes a backup, and shows the archive", async () => {
  await open("backups");
  await see("revision", ".facts");
  assert(/Proven to restore\d.* revision \d/.test(text(".facts")), "the last proven revision");
  const before = all("tbody tr").length;
  await press("Create a backup");
  const name = (await hear("is stored")).querySelector("code").textContent;
  await press("Verify", name);
  await hear("is intact");
  await look("backups");
  const { createObjectURL } = URL;
  let saved;
  URL.createObjectURL = (blob) => createObjectURL((saved = blob));
  // The browser must not save the file.
  HTMLAnchorElement.prototype.click = () => {};
  await press("Download", name);
  await until("the download", () => saved);
  URL.createObjectURL = createObjectURL;
  delete HTMLAnchorElement.prototype.click;
  const { backup } = (await api("GET", "/backups")).backups.find((each) => each.name === name);
  // `file_bytes` is the size of the plain content.
  assert(backup.key_id && saved.size > backup.file_bytes, "the download is encrypted");
  await press("Delete", name);
  await agree("Delete");
  await hear("is deleted");
  await until("the shorter list", () => having("h2", "Whole backups") && all("tbody tr").length === before);
});

step("searches the audit log", async () => {
  await open("audit");
  await see("root", "tbody");
  await look("audit");
  await fill("principal", "cleanup-job");
  await press("Filter");
  await until("one line", () => all("tbody tr").length === 1 && row("prefix app/prod/1,001 deleted"));
  await look("audit-deletion");
  await press("Verify this node's log");
  await hear("is intact");
});

step("creates an index of several fields, and looks records up", async () => {
  await api("PUT", "/kv/member:1", { value: { org: 7, mail: "Ada@example.org" } });
  await api("PUT", "/kv/member:2", { value: { org: 8, mail: "ada@example.org" } });
  await open("indexes");
  await fill("name", "by-mail");
  await fill("extractor", "($.org, lower($.mail))");
  await fill("prefix", "member:");
  await press("Create");
  await see("member:2", "tbody tr");
  await fill("within", "7");
  await fill("value", "ADA@example.org");
  await press("Look up");
  await until("one record", () => row("member:1") && !row("member:2"));
  await look("index");
  await press("Drop");
  await agree("Drop");
  await see("There are no indexes");
});

step("creates and revokes tokens and tenants", async () => {
  await open("tokens");
  await fill("name", "report");
  await fill("roles", "viewer");
  await press("Create");
  await see("sk_concord_", "#secret");
  await see("report", "tbody tr");
  await look("tokens");
  await press("Revoke", "report");
  await agree("Revoke");
  await until("its end", () => !row("report"));
  await api("POST", "/tenants", { id: "acme" });
  await open("tenants");
  await fill("id", "other");
  await fill("max_keys", "-1");
  await press("Create");
  await hear("max_keys");
  await fill("max_keys", "100");
  await press("Create");
  await see("0 of 100", "tbody tr:last-child");
  await see("other", "tbody tr");
  await look("tenants");
  await press("Remove", "other");
  await agree("Remove");
  await until("its end", () => !row("other"));
});

step("shows each user only what the token allows", async () => {
  const menu = () => all("#pages a").map((link) => link.textContent).join(" ");
  await signIn(await tokenOf("reader", "viewer"));
  assert(menu() === "Keys Undo Watch Locks Leases Services Queues Cluster", `the menu of a viewer is ${menu()}`);
  await openKey(CONFIG);
  await see("Your token cannot change this key");
  assert(!having("#page button", "Store") && !having("#page button", "Delete"), "a viewer is offered writes");
  await open("undo");
  await see("created", "tbody");
  assert(!having("#page a", "Revert") && !text().includes("cleanup-job"), "a viewer is offered a revert, or sees authors");
  await open("tokens");
  await see("needs the permission");

  const tenant = await tokenOf("acme-app", "tenant_acme");
  await api("PUT", keyPath("acme:motd"), "ours", tenant);
  await api("POST", "/locks/acme%23deploy", { ttl: "1h", owner: "acme-worker" }, tenant);
  await signIn(tenant);
  assert(!menu().includes("Cluster"), "a tenant is offered the cluster");
  await open("keys?search=motd");
  await see("Found 1 in 2 keys");
  await open("undo");
  await see("acme:motd", "tbody");
  assert(!text().includes("app/"), "a tenant sees the changes of others");
  await open("locks");
  await see("acme-worker");
  assert(!text().includes("worker-2"), "a tenant sees the locks of others");
  await openKey(CONFIG);
  await until("the refusal", () => one(".notice.bad"));
  await api("DELETE", "/tokens/acme-app");
  await open("keys");
  await see("was revoked", ".sign-in");
  await signIn(ROOT);
});

step("charts requests, latency, lag and memory, also in the dark", async () => {
  await open("cluster");
  await until("three members", () => all("tbody .badge.good").length === 3);
  const points = () => one(".chart polyline")?.getAttribute("points").split(" ").length;
  await until("charts", async () => (await api("PUT", keyPath("tick"), `${await valueOf(CONFIG)}`)) && points() > 3);
  const charts = all(".chart").map((chart) => chart.ariaLabel).join("\n");
  const expected = /^Reads on this node: .*\nRevisions of the cluster: [^0].*\nWrite latency on this node: .* ms, .*99 % within.*\nLag: .*\nMemory of this node: .* of the limit.*\nData: /;
  assert(expected.test(charts), `the charts are ${charts}`);
  await look("cluster", ["phone", "dark", "desktop"]);
  const background = () => getComputedStyle(document.body).backgroundColor;
  const light = background();
  await screen("dark");
  assert(background() !== light, "the theme does not follow the system");
  await press("Theme: system");
  assert(background() === light, "the chosen theme does not count");
  await press("Theme: light");
  await press("Theme: dark");
  await screen("phone");
  await press("Menu");
  await look("menu", ["phone"]);
  await press("Leases");
  await until("the closed menu", () => !one("#pages").checkVisibility());
});

step("shows a restore as a change, and reverts it", async () => {
  await api("PUT", keyPath("mode"), "old");
  const { name } = await api("POST", "/backups");
  await api("PUT", keyPath("mode"), "new");
  const headers = { authorization: `Bearer ${ROOT}` };
  const body = await (await fetch(`/api/v1/backups/${name}`, { headers })).blob();
  const restored = await fetch("/api/v1/backups/restore", { method: "POST", headers, body });
  assert(restored.ok, await restored.text());
  await open("keys/mode?view=history");
  await see("backup restored", ".versions > :first-child");
  await see("old", ".diff div.good");
  await look("restore-history");
  await open("undo");
  await see("restored a backup", "tbody tr");
  await look("restore-change");
  // The changes before the restore come later, from the archive.
  await see("mode", "tbody tr");
  await press("Revert", "restored a backup");
  await press("Revert 1 key");
  await hear("Done: 1 key");
  assert((await valueOf("mode")) === "new", "the state before the restore is back");
});

step("says what it waits for while the place of the backups hangs", async () => {
  const ask = globalThis.fetch;
  const hang = Promise.withResolvers();
  globalThis.fetch = (url, given) => (url.endsWith("/backups") ? hang.promise.then(() => ask(url, given)) : ask(url, given));
  await open("backups");
  await see("has not delivered their list");
  await see("Waiting for the directory or bucket", "#progress");
  hang.resolve();
  await see("Whole backups");
  assert(!text().includes("has not delivered"), "the warning stays");
});

step("shows the whole cluster on a follower", async () => {
  await api("POST", "/cluster/transfer", { to: JSON.rawJSON(IDS[1]) });
  await until("the other leader", async () => (await api("GET", "/status")).leader === IDS[1]);
  await open("cluster");
  await see(`${IDS[1]}leader`, "tbody tr");
  assert(text("tbody").split("this node").length === 2 && row(`${IDS[0]} this node`), "one member is this node");
  await until("all figures", () => all("[data-column=Memory]").every((cell) => !cell.parentNode.textContent.includes("unknown")));
  await until("charts with scales", async () => (await api("PUT", keyPath("tick"), "")) && all(".scale").length === 12);
  await look("follower", ["phone", "dark", "desktop"]);
  one(".charts").scrollIntoView();
  await look("charts", ["desktop"]);
});

step("names a dead member, and says when its own node does not respond", async () => {
  await order("kill a node");
  await open("cluster");
  await see(`${IDS[2]}voterdoes not respond`, "tbody tr");
  await see("degraded", ".tile");
  assert(all("[data-column=Problem]").filter((cell) => new RegExp(`^Node ${IDS[2]} .*answer`).test(cell.textContent)).length === 1, "the dead member is listed once");
  await look("degraded");
  const ask = globalThis.fetch;
  globalThis.fetch = () => Promise.reject(new TypeError("gone"));
  await see("This page shows old data");
  globalThis.fetch = ask;
  await until("new data", () => !text().includes("old data"));
  await open("audit");
  await see(`The lines of node ${IDS[2]} are missing`);
  await order("kill a node");
});

step("shows the cluster without a quorum", async () => {
  await see("unavailable", ".tile");
  await until("both dead members", () => all("[data-column=State] .badge.bad").length === 2);
  await look("no-quorum");
});
