// A mirrored configuration and a fenced lock, on the types that openapi-typescript has generated.
//
//   npx openapi-typescript http://127.0.0.1:4000/openapi.json -o concord-api.d.ts
//   npx tsc && CONCORD_ENDPOINTS=http://127.0.0.1:4000 node example.js

import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import createClient, { type Client } from "openapi-fetch";
import type { components, paths } from "./concord-api.js";

type Schemas = components["schemas"];
type Answer<T> = { data?: { data: T }; error?: Schemas["Error"] };

// With these codes, another attempt can succeed.
const PASSING = ["timeout", "outcome_unknown", "no_quorum", "not_ready", "overloaded", "shutting_down"];

export class ConcordError extends Error {
  constructor(readonly code: string, message: string) {
    super(`${code}: ${message}`);
  }
}

const ignore = (...codes: string[]) => (error: unknown) => {
  if (!(error instanceof ConcordError && codes.includes(error.code))) throw error;
};

// The cluster applies a write with this header once, however often it is sent.
const once = () => ({ "Idempotency-Key": randomUUID() });

export class Concord {
  private clients: Client<paths>[];

  constructor(endpoints: string[], token?: string) {
    const headers = token ? { Authorization: `Bearer ${token}` } : {};
    // Longer than every `wait` below.
    const timed = (request: Request) => fetch(request, { signal: AbortSignal.timeout(10_000) });
    this.clients = endpoints.map((baseUrl) => createClient<paths>({ baseUrl, headers, fetch: timed }));
  }

  /** Returns the data of an answer. Tries the nodes in turn, so a write needs an idempotency key. */
  async call<T>(send: (client: Client<paths>) => Promise<Answer<T>>, seconds = 30): Promise<T> {
    for (const deadline = Date.now() + seconds * 1000; ; await sleep(50)) {
      const client = this.clients[0];
      const { data, error } = await send(client).catch((): Answer<T> => ({}));
      if (data) return data.data;
      if (error?.error && !PASSING.includes(error.error.code)) throw new ConcordError(error.error.code, error.error.message);
      if (Date.now() > deadline) throw new ConcordError("outcome_unknown", error?.error?.message ?? "no node answers");
      this.clients = [...this.clients.filter((other) => other !== client), client];
    }
  }

  txn(body: Schemas["Txn"]) {
    const params = { header: once() };
    return this.call((client) => client.POST("/api/v1/txn", { params, body }));
  }

  /** Yields the values below a prefix, and again after each change. A transaction appears as a whole. */
  async *mirror(prefix: string): AsyncGenerator<Map<string, unknown>, never> {
    for (;;) {
      try {
        const values = new Map<string, unknown>();
        let cursor: string | undefined;
        const query: paths["/api/v1/watch"]["get"]["parameters"]["query"] = { prefix, wait: "5s" };
        do {
          const page = await this.call((client) => client.GET("/api/v1/kv", { params: { query: { prefix, cursor } } }));
          for (const { key, value } of page.items ?? []) if (key) values.set(key, value);
          [cursor, query.from_revision] = [page.next_cursor ?? undefined, page.revision + 1];
        } while (cursor);
        yield new Map(values);
        for (;;) {
          const changes = await this.call((client) => client.GET("/api/v1/watch", { params: { query } }));
          [query.after, query.from_revision] = [changes.position, undefined];
          for (const event of changes.events) {
            if (event.key && event.event === "put") values.set(event.key, event.value);
            else if (event.key) values.delete(event.key);
          }
          // The rest of a large revision is in the next answer.
          if ((changes.events.at(-1)?.mod_revision ?? Infinity) <= changes.revision) yield new Map(values);
        }
      } catch (error) {
        ignore("compacted", "future_revision")(error);
      }
    }
  }

  /** Waits for a lock and renews it while `work` runs. Its `put` writes only while the lock is held. */
  async lock(name: string, work: (put: (key: string, value: unknown) => Promise<void>) => Promise<void>, ttl = 10) {
    const path = { name };
    let held: Schemas["HeldBody"] | void;
    do {
      const wish = { params: { path, header: once() }, body: { ttl, wait: "5s" } };
      held = await this.call((client) => client.POST("/api/v1/locks/{name}", wish)).catch(ignore("condition_failed"));
    } while (!held);
    const { key: holder, token, lease } = held;
    const renewal = { params: { path }, body: { lease } };
    // If this fails, the lock ends, and the fence rejects all further writes.
    const renew = () => this.call((client) => client.POST("/api/v1/locks/{name}/keep_alive", renewal), ttl).catch(() => {});
    const timer = setInterval(renew, (ttl * 1000) / 3);
    try {
      await work(async (key, value) => {
        const done = await this.txn({ compare: [{ key: holder, create_revision: token }], success: [{ put: { key, value } }] });
        if (!done.succeeded) throw new ConcordError("condition_failed", `the lock ${name} is no longer held`);
      });
    } finally {
      clearInterval(timer);
      const params = { path, query: { lease }, header: once() };
      await this.call((client) => client.DELETE("/api/v1/locks/{name}", { params })).catch(() => {});
    }
  }
}

if (process.argv[1].endsWith("example.js")) {
  const db = new Concord((process.env.CONCORD_ENDPOINTS ?? "").split(","), process.env.CONCORD_TOKEN);
  const config = db.mirror("config:");
  console.log((await config.next()).value);
  await db.lock("config", (put) => put("config:limit", 70));
  console.log((await config.next()).value);
}
