// Tests the generated types and the example. `run` starts the node.

import assert from "node:assert/strict";
import test from "node:test";
import { Concord } from "./example.js";

// Nothing listens on the first endpoint.
const db = new Concord(["http://127.0.0.1:0", process.env.CONCORD_ENDPOINTS ?? ""]);
const put = (key: string, value: unknown) => ({ put: { key, value } });
const now = async (prefix: string) => Object.fromEntries((await db.mirror(prefix).next()).value);

test("a transaction has typed results", async () => {
  const [, read] = (await db.txn({ success: [put("t", 1), { get: { key: "t" } }] })).results;
  assert.equal("get" in read && read.get.records[0].value, 1);
  const found = await db.call((client) => client.GET("/api/v1/kv/{key}", { params: { path: { key: "t" } } }));
  assert.equal(found.value, 1);
});

test("a mirror shows whole transactions", async () => {
  await db.txn({ success: [put("js:old", 0)] });
  const mirror = db.mirror("js:");
  assert.deepEqual([...(await mirror.next()).value], [["js:old", 0]]);
  await db.txn({ success: [put("js:a", 1), put("js:b", 2), { delete: { key: "js:old" } }] });
  assert.deepEqual([...(await mirror.next()).value], [["js:a", 1], ["js:b", 2]]);
});

test("a lost lock cannot write", async () => {
  await db.lock("js", async (first) => {
    await first("balance", 1);
    const holder = Object.keys(await now("")).find((key) => key.includes("lock"));
    await db.txn({ success: [{ delete: { key: holder } }] });
    await db.lock("js", (second) => second("balance", 2));
    await assert.rejects(first("balance", 3), /no longer held/);
  });
  assert.deepEqual(await now("balance"), { balance: 2 });
});
