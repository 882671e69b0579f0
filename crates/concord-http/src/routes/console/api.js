// A client for the public HTTP API. It uses the token that the user entered in this tab, or got for a password.

import { awaited } from "./progress.js";

/// A proxy may serve the node below a path of its own, so all paths are relative to the console.
export const ROOT = new URL("..", document.baseURI).pathname;
const KEPT = "concord-token";
/// The time limit for a request about the past, which may have to read the archive.
export const PAST_TIMEOUT = "2m";

/// The token is stored in this tab until the tab is closed.
export const token = {
  get: () => sessionStorage.getItem(KEPT) ?? "",
  set: (text) => (text ? sessionStorage.setItem(KEPT, text) : sessionStorage.removeItem(KEPT)),
};

/// An error of the node. The status is 0 if the node did not respond.
export class Refused extends Error {
  constructor(status, error) {
    super(error?.message ?? `the node or a proxy answered ${status}`);
    this.status = status;
    this.code = error?.code ?? "unknown";
    this.details = error?.details ?? {};
  }
}

/// Parses a document without changing a digit. An integer beyond 2^53, such as an id, becomes a `BigInt`. Another number
/// that JavaScript would write differently, such as 1.0 in a value, becomes an object that only `JSON.stringify` reads.
function parse(text) {
  return JSON.parse(text, (_, value, { source } = {}) => {
    if (typeof value !== "number" || source === undefined) return value;
    if (!Number.isSafeInteger(value) && /^-?\d+$/.test(source)) return BigInt(source);
    return String(value) === source ? value : JSON.rawJSON(source);
  });
}

// Without this, `JSON.stringify` rejects a `BigInt`.
BigInt.prototype.toJSON = function toJSON() {
  return JSON.rawJSON?.(`${this}`) ?? Number(this);
};

/// Returns the revision or id before another one.
export const previous = (integer) => BigInt(integer) - 1n;

/// Returns a query string with its "?", without the parameters that are empty.
export function query(parameters) {
  const given = Object.entries(parameters).filter(([, value]) => ![undefined, null, false, ""].includes(value));
  return given.length === 0 ? "" : `?${new URLSearchParams(given)}`;
}

const TURNED_AWAY = { code: "proxy", message: "a proxy in front of the node has rejected the request: reload the page to sign in there" };

/// Returns what a slow request waits for.
function activity(path) {
  if (path.startsWith("/backups")) return "Waiting for the directory or bucket of the backups";
  return path.includes(`timeout=${PAST_TIMEOUT}`) ? "Working on the history" : "Waiting for the node";
}

/// Sends a request and returns the response. Throws `Refused` if the response is an error.
export async function send(method, path, { headers = {}, body, signal } = {}) {
  const shown = token.get();
  const sent = fetch(ROOT + (path === "/metrics" ? "metrics" : `api/v1${path}`), {
    method,
    body,
    signal,
    cache: "no-store",
    // A proxy may need its cookie or its password, and the node a certificate. The password takes `Authorization`.
    credentials: "same-origin",
    headers: { ...headers, ...(shown && { "x-api-key": shown }) },
    // Only a proxy redirects, to its page for signing in.
    redirect: "manual",
  }).catch((error) => {
    if (error.name === "AbortError") throw error;
    const doubt = method === "GET" ? "" : ", and it may have performed the request";
    throw new Refused(0, { code: "unreachable", message: `the node does not respond${doubt}` });
  });
  // No page waits for the health check.
  const answer = await (path === "/cluster/health" ? sent : awaited(activity(path), sent));
  if (answer.ok) return answer;
  // A response that is not JSON may come from a proxy.
  const refusal = await answer.json().catch(() => undefined);
  const isTurnedAway = answer.type === "opaqueredirect" || [401, 403].includes(answer.status);
  throw new Refused(answer.status, refusal?.error?.code ? refusal.error : isTurnedAway ? TURNED_AWAY : undefined);
}

/// Sends a GET request and returns the data of the response.
export async function get(path, parameters = {}, signal = undefined) {
  return parse(await (await send("GET", path + query(parameters), { signal })).text()).data;
}

/// Sends a document and returns the data of the response, if there is any.
export async function post(method, path, document) {
  const body = document === undefined ? undefined : JSON.stringify(document);
  const headers = body === undefined ? {} : { "content-type": "application/json" };
  const text = await (await send(method, path, { headers, body })).text();
  return text ? parse(text).data : undefined;
}

/// Returns the result of a request, or null if it fails with one of these codes.
export function unless(request, ...codes) {
  return request.catch((error) => (codes.includes(error.code) ? null : Promise.reject(error)));
}

/// Encodes a name as a path segment. Browsers remove the segments `.` and `..` from paths, in every encoding.
export function segment(name) {
  if (name === "." || name === "..") {
    throw new Refused(400, { code: "invalid_key", message: `a browser cannot request the name "${name}"` });
  }
  return encodeURIComponent(name);
}

/// Yields the events of a stream until `signal` ends it.
export async function* events(path, parameters, signal) {
  const answer = await send("GET", path + query(parameters), { signal });
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { value, done } = await reader.read();
    if (done) return;
    rest += value;
    for (let end = rest.indexOf("\n\n"); end >= 0; end = rest.indexOf("\n\n")) {
      const event = { name: "message", data: "" };
      for (const line of rest.slice(0, end).split("\n")) {
        const [, field, text] = /^(\w*): ?(.*)$/s.exec(line) ?? [];
        if (field === "event") event.name = text;
        if (field === "data") event.data += text;
      }
      rest = rest.slice(end + 2);
      if (event.data) yield { name: event.name, data: parse(event.data) };
    }
  }
}
