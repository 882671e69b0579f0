
// Steps that find and edit keys.

const CONFIG = "app/prod/checkout/config";
const SETTINGS = { database: { host: "db-1.internal", pool: 20, port: 5432 }, features: ["gift-cards", "express"], retries: 3, timeout_ms: 2500 };

step("asks for a token", async () => {
  await see("requires a token");
  await look("sign-in");
  await fill("token", "sk_concord_d3Jvbmctd3Jvbmctd3Jvbmctd3Jvbmctd3Jvbmctd3I");
  await press("Sign in");
  await see("The token is unknown");
  assert(!one("#pages a"), "the console shows pages without a valid token");
  const voters = () => api("GET", "/status").then(({ members }) => members.filter(({ voter }) => voter).length, () => 0);
  await until("three voters", async () => (await voters()) === 3);
  await signIn(ROOT);
  await see("root", "#who");
});

step("browses folders and the flat list", async () => {
  for (const stage of ["dev", "prod", "test"]) {
    const key = (n) => `app/${stage}/eu/svc${String(n >> 2).padStart(3, "0")}/${["host", "limits", "owner", "port"][n % 4]}`;
    const value = (n) => [`node-${n}.${stage}.internal`, { cpu: 2, memory: `${n}Mi` }, "team-a", "8080"][n % 4];
    for (let first = 0; first < (stage === "prod" ? 1_000 : 200); first += 200) {
      await api("POST", "/kv/bulk", { operations: Array.from({ length: 200 }, (_, n) => ({ key: key(first + n), value: value(first + n) })) });
    }
  }
  await api("PUT", keyPath(CONFIG), { value: SETTINGS });
  await api("PUT", `${keyPath("app/motd")}?ttl=1h`, "Welcome");
  await open("keys");
  await press("app/");
  // The page before has the same number of keys.
  await see("dev/", "tbody");
  await see("1,402 keys");
  assert(row("dev/").textContent.includes("200 keys") && row("prod/").textContent.includes("1,000+ keys"), "the sizes of folders");
  assert(all("tbody tr").length === 4 && row("motd").textContent.includes("in 60 min"), "a key beside the folders");
  assert(all("thead th").map((cell) => cell.textContent).join() === "Name,Expires,Revision,Size", "the columns");
  assert(all("tbody tr").every((line) => line.children.length === 4), "a cell for each column");
  await look("folders", ["phone", "dark", "desktop"]);
  await press("prod/");
  await press("eu/");
  await see("svc099/");
  await press("Show more");
  await see("svc199/");
  await press("app/", one("h1"));
  await see("dev/", "tbody");
  await press("Flat list");
  await see("dev/eu/svc000/host", "tbody");
});

step("searches keys and values", async () => {
  await open("keys");
  await fill("search", "SVC042");
  await see("Found 12 in 1,402 keys");
  assert(text("tbody mark").startsWith("svc042"), "the match is marked");
  await fill("search", '"pool":20');
  await see("No key here contains");
  await fill("values", true);
  await see(CONFIG, "tbody");
  await fill("search", "node-16");
  await see("node-16.test.internal", "tbody small");
  await look("search");
});

step("works by keyboard alone", async () => {
  await open("leases");
  await hit("/");
  await until("the search field", () => document.activeElement.type === "search");
  await type("motd");
  await see("Found 1 in");
  await hit("ArrowDown");
  await hit("Enter");
  await until("the editor", () => one("textarea"));
  for (let presses = 0; document.activeElement !== one("textarea"); presses += 1) {
    assert(presses < 20, "the Tab key does not reach the editor");
    await hit("Tab");
  }
  await type("Hello. ");
  await hit("s", { ctrl: true });
  await hear("is stored");
  assert((await valueOf("app/motd")).includes("Hello. "), "the typed text is stored");
  await see("2", ".facts");
  having("#page button", "Delete").focus();
  await hit("Enter");
  await until("the safe choice", () => document.activeElement.textContent === "Cancel");
  await hit("Escape");
  await until("the end of the question", () => !one("dialog") && document.activeElement.textContent === "Delete");
});

step("marks errors in JSON, also in text", async () => {
  await openKey(CONFIG);
  const good = (await until("the editor", () => one("textarea"))).value;
  await fill("text", good.replace('"pool": 20,', '"pool": 20'));
  await see("Line 5, column 5: expected “,” or “}”", "footer");
  assert(text(".faulty .wrong") === '"port"', "the place of the error is marked");
  await look("editor", ["phone", "dark", "desktop"]);
  await press("Store");
  await see("Not stored", "footer");
  await fill("text", good);
  await api("PUT", keyPath("etcd/json"), '{"a":1}');
  await openKey("etcd/json");
  await fill("text", '{"a":1,}');
  await see("a comma cannot come before", "footer");
  await press("Store");
  await agree("Store anyway");
  await hear("is stored");
  assert((await valueOf("etcd/json")) === '{"a":1,}', "the text is stored as it is");
});

step("finds the errors that JSON.parse finds, and the shortest diff", async () => {
  const [{ firstError, isJson, pretty }, { align }] = await Promise.all([import("/console/json.js"), import("/console/diff.js")]);
  let seed = 1;
  const below = (bound) => (seed = (seed * 48_271) % 2_147_483_647) % bound;
  const some = (parts, most) => Array.from({ length: below(most) }, () => parts[below(parts.length)]);
  for (let round = 0; round < 5_000; round += 1) {
    const source = some(["{", "}", "[", "]", ":", ",", '"a"', '"', "1.0", "x", " ", "\n", '{"a":', "[1,"], 7).join("");
    const error = firstError(source);
    assert(Boolean(error) !== isJson(source), `the error of ${source}`);
    assert(error || pretty(source).replace(/\s/g, "") === source.replace(/\s/g, ""), `the layout of ${source}`);
    const [a, b] = [some("abc", 9), some("abc", 9)];
    const rows = align(a, b);
    const side = (name, lines) => rows.map((each) => lines[each[name]] ?? "").join("") === lines.join("");
    const longest = a.reduce((above, letter) => b.reduce((line, other, at) => [...line, letter === other ? above[at] + 1 : Math.max(above[at + 1], line[at])], [0]), [0, ...b].fill(0));
    const same = rows.filter(({ isSame }) => isSame);
    assert(side("x", a) && side("y", b) && same.every(({ x, y }) => a[x] === b[y]) && same.length === longest.at(-1), `the diff of ${a} and ${b}`);
  }
});

step("keeps a draft when the user opens another key", async () => {
  await openKey(CONFIG);
  const area = await until("the editor", () => one("textarea"));
  await fill("text", area.value.replace("2500", "4000"));
  await openKey("app/motd");
  await open("keys");
  await press(CONFIG, await see("You have drafts", ".notice"));
  await see("This is your draft");
});

step("keeps the draft in a new page, and shows both versions on a conflict", async () => {
  await screen("phone");
  await openKey(CONFIG);
  await until("the draft", () => one("textarea")?.value.includes("4000"));
  await api("PUT", keyPath(CONFIG), { value: { ...SETTINGS, retries: 5 } }, await tokenOf("ada", "editor"));
  await press("Store");
  const warning = await see("was changed since you began", ".conflict .notice");
  assert(isInSight(warning), "the warning is out of sight on a phone");
  assert(text(".diff div.bad").includes('"retries": 5') && text(".diff div.good").includes("4000"), "both versions");
  await look("conflict");
  await press("History");
  await until("the history", () => one(".versions"));
  await press("Value");
  await see("was changed since you began");
  assert((await valueOf(CONFIG)).retries === 5, "the other change was overwritten");
  await fill("text", one("textarea").value.replace('"retries": 3', '"retries": 5'));
  await press("Store my version");
  await hear("is stored");
  const { retries, timeout_ms } = await valueOf(CONFIG);
  assert(retries === 5 && timeout_ms === 4000, "the merged version is stored");
});

step("shows keys and values as text, with all digits", async () => {
  const name = "user:<b>bold</b>/ä ?#%";
  await open("keys");
  await press("New key");
  await fill("name", name);
  await fill("format", "document");
  await fill("text", '{"big":18446744073709551615,"one":1.0,"x":"<img src=x><i>y</i>"}');
  await press("Create");
  await see(name, "h1");
  const isText = () => !one("#page img, #page i") && !having("#page b", "bold") && text().includes("18446744073709551615") && text().includes("1.0");
  await until("the value", () => one("textarea"));
  assert(isText(), "the editor changes the value");
  await press("History");
  await until("the version", () => one(".versions"));
  assert(isText(), "the history changes the value");
  await open("watch");
  await fill("prefix", "user:");
  await fill("from", "1");
  await press("Watch", one("#page"));
  await see("<img src=x>", "tbody");
  assert(isText(), "the watch changes the value");
  await look("watch");
  await api("PUT", keyPath("user:bytes"), { value: "/wBoaQ==", format: "binary" });
  await openKey("user:bytes");
  await see("ff 00 68 69");
});

step("stores what was not edited as it was", async () => {
  const value = "\ufeffone\r\ntwo";
  const { id } = await api("POST", "/leases", { ttl: "1h" });
  for (const [name, shown, life] of [["kept a  b ", "kept a  b\\u{20}", `lease=${id}`], ["kept\u202ec", "kept\\u{202e}c", "ttl=1h"]]) {
    await api("PUT", `${keyPath(name)}?${life}`, value);
    await openKey(name);
    await see(shown, "h1");
    await press("Store");
    await hear(`${shown} is stored`);
    const record = await api("GET", `${keyPath(name)}?with_ttl=true`);
    assert(record.version === 2 && record.value === value, "the text has changed");
    assert(life === "ttl=1h" ? record.ttl > 3000 : record.lease === id, "the key has lost its expiry");
  }
});
