
// Steps for `concord etcd` behind a proxy that wants a password and a cookie.

/// The largest id of a lease, and one that JavaScript would round to the same number.
const LEASES = ["9223372036854775807", "9223372036854775806"];
const own = (method, path, body) => api(method, path, body, sessionStorage.getItem("concord-token"));

async function logIn(password) {
  await fill("user", "root");
  await fill("password", password);
  await press("Sign in with the password");
}

step("signs in with a password behind a proxy, without a refusal in the audit log", async () => {
  await see("requires a token or a password");
  await look("proxy-sign-in");
  await logIn("open sesame");
  await see("root", "#who");
  assert(!JSON.stringify([sessionStorage, localStorage]).includes("sesame"), "the browser stores the password");
  const results = await until("the line of the login", async () => {
    const found = (await own("GET", "/audit")).lines.map(({ result }) => result);
    return found.length > 0 && found;
  });
  assert(!results.includes("unauthorized"), "opening the console is recorded as a refusal");
});

step("shows ids of 64 bits on every page", async () => {
  const { node_id } = await own("GET", "/status");
  assert(typeof node_id === "string", `the id ${node_id} is small`);
  for (const id of LEASES) {
    await own("POST", "/leases", { ttl: "1h", id: JSON.rawJSON(id) });
    await own("PUT", `${keyPath(`jobs/${BigInt(id).toString(16)}`)}?lease=${id}`, "");
  }
  await own("POST", "/tenants", { id: "acme", max_keys: JSON.rawJSON(LEASES[0]), max_storage_bytes: JSON.rawJSON(LEASES[0]) });
  await own("PUT", "/services/shop/instances/a", { value: "10.0.0.1", ttl: "1h" });
  await own("POST", "/backups");
  const expected = {
    cluster: `${node_id} this node`,
    audit: `node ${node_id}`,
    leases: LEASES[1],
    [`leases/${LEASES[1]}`]: "jobs/7ffffffffffffffe",
    "keys/jobs%2F7ffffffffffffffe": `The holder is lease ${LEASES[0]}`,
    "keys?prefix=jobs/": "7fffffffffffffff",
    locks: LEASES[1],
    services: "10.0.0.1",
    undo: "jobs/7fffffffffffffff",
    backups: "Verify",
    tokens: "root",
    tenants: "of 9,223,372,036,854,775,807",
  };
  for (const [number, [address, part]] of Object.entries(expected).entries()) {
    await open(address);
    await see(part);
    assert(!one(".notice.bad"), "the page has an error");
    await look(`proxy-${number}-${/\w+/.exec(address)[0]}`);
  }
  await open("watch");
  await until("an event through the proxy", async () => (await own("PUT", `/kv/tick?lease=${LEASES[0]}`, "tock")) && row("tock"));
});

step("stays signed in for longer than a login lasts", async () => {
  await open("tokens");
  await see("root", "tbody");
  // The page sends no requests of its own, and a login lasts ten seconds.
  await new Promise((done) => setTimeout(done, 12_000));
  await open("leases");
  await see(LEASES[0]);
});

step("names the proxy when its session has ended", async () => {
  await open("tokens");
  await see("root", "tbody");
  document.cookie = "session=; path=/; max-age=0";
  await open("leases");
  await see("A proxy in front of the node has rejected the request");
  await look("proxy-session-ended", ["desktop"]);
});

step("rejects a wrong password", async () => {
  await press("Sign out");
  await logIn("open barley");
  await see("The name or the password is wrong");
  await look("proxy-wrong-password", ["desktop"]);
});
