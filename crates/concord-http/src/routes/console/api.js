// A client for the public HTTP API. It uses the token that the user entered in this tab.

/// A proxy may serve the node below a path of its own, so all paths are relative to the console.
const ROOT = new URL("..", document.baseURI).pathname;
const KEPT = "concord-token";

/// The token is stored in this tab until the tab is closed.
export const token = {
  get: () => sessionStorage.getItem(KEPT) ?? "",
  set: (text) => (text ? sessionStorage.setItem(KEPT, text) : sessionStorage.removeItem(KEPT)),
};

export class Refused extends Error {
  constructor(status, error) {
    super(error?.message ?? `the node answered ${status}`);
    this.status = status;
    this.code = error?.code ?? "unknown";
    this.details = error?.details ?? {};
  }
}

/// Parses a document. In browsers that support it, integers that JavaScript cannot represent exactly keep their
/// digits.
function parse(text) {
  const isExact = (number, source) => Number.isSafeInteger(number) || !/^-?\d+$/.test(source);
  return JSON.parse(text, (_, value, { source } = {}) =>
    typeof value !== "number" || source === undefined || isExact(value, source) ? value : JSON.rawJSON(source),
  );
}

/// Sends a request and returns the response. Throws `Refused` if the response is an error.
export async function send(method, path, { headers = {}, body, signal } = {}) {
  const shown = token.get();
  const answer = await fetch(ROOT + (path.startsWith("/metrics") ? path.slice(1) : `api/v1${path}`), {
    method,
    body,
    signal,
    cache: "no-store",
    credentials: "omit",
    headers: { ...headers, ...(shown && { authorization: `Bearer ${shown}` }) },
  });
  if (answer.ok) return answer;
  const text = await answer.text();
  let error;
  try {
    error = JSON.parse(text).error;
  } catch {
    // The response is not from a node. It may come from a proxy.
  }
  throw new Refused(answer.status, error);
}

/// Sends a GET request and returns the data of the response.
export async function get(path, parameters = {}, options = {}) {
  const query = new URLSearchParams(parameters).toString();
  return parse(await (await send("GET", query ? `${path}?${query}` : path, options)).text()).data;
}

/// Sends a document and returns the data of the response, if there is any.
export async function post(method, path, document) {
  const body = document === undefined ? undefined : JSON.stringify(document);
  const headers = body === undefined ? {} : { "content-type": "application/json" };
  const text = await (await send(method, path, { headers, body })).text();
  return text ? parse(text).data : undefined;
}

/// Encodes a name as a path segment. Browsers remove the segments `.` and `..` from paths, in every encoding.
export function segment(name) {
  if (name === "." || name === "..") throw new Refused(400, { code: "invalid_key", message: `a browser cannot request the key "${name}"` });
  return encodeURIComponent(name);
}

/// Yields the events of a stream until `signal` ends it.
export async function* events(path, parameters, signal) {
  const answer = await send("GET", `${path}?${new URLSearchParams(parameters)}`, { signal });
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { value, done } = await reader.read();
    if (done) return;
    rest += value;
    for (let end = rest.indexOf("\n\n"); end >= 0; end = rest.indexOf("\n\n")) {
      const event = { name: "message", data: "" };
      for (const line of rest.slice(0, end).split("\n")) {
        const [, field, text] = /^(\w*): ?(.*)$/.exec(line) ?? [];
        if (field === "event") event.name = text;
        if (field === "data") event.data += text;
      }
      rest = rest.slice(end + 2);
      if (event.data) yield { name: event.name, data: parse(event.data) };
    }
  }
}
