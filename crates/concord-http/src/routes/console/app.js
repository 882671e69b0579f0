// The frame of the console: the selected page, the token and error messages.

import { get, token } from "./api.js";
import { h } from "./dom.js";
import * as access from "./access.js";
import * as cluster from "./cluster.js";
import * as keys from "./keys.js";
import * as tenants from "./tenants.js";
import * as watch from "./watch.js";

const PAGES = { cluster, keys, watch, tokens: access, tenants };
const place = document.getElementById("page");
const message = document.getElementById("message");
const who = document.getElementById("who");

let messages = 0;

function say(text, isBad = false) {
  messages += 1;
  message.textContent = text;
  message.className = isBad ? "bad" : "";
}

/// Performs an action and shows the reason if it fails. If it succeeds, an older error disappears.
async function attempt(work) {
  const before = messages;
  try {
    const result = await work();
    if (messages === before && message.className === "bad") say("");
    return result;
  } catch (error) {
    if (error.name === "AbortError") return undefined;
    const advice = error.details?.advice ? ` (${error.details.advice})` : "";
    // Errors of the browser have a number as their code.
    const reason = typeof error.code === "string" ? `${error.code}: ${error.message}${advice}` : `the node cannot be reached: ${error.message}`;
    const isUnknown = error.status === 401;
    if (isUnknown) who.textContent = "";
    say(isUnknown ? "This node requires a valid token: enter one above." : reason, true);
    return undefined;
  }
}

let leave = new AbortController();
/// The message that the next page shows first.
let news = "";

function go(page, text) {
  news = text;
  location.hash = page;
}

/// Decodes the key in an address. In an address that a person typed, a "%" can stand for itself.
function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

function show() {
  leave.abort();
  leave = new AbortController();
  const [name, ...rest] = location.hash.slice(1).split("/");
  const chosen = Object.hasOwn(PAGES, name) ? name : "cluster";
  document.getElementById("pages").replaceChildren(
    ...Object.keys(PAGES).map((page) =>
      h("a", { href: `#${page}`, "aria-current": page === chosen && "page" }, page[0].toUpperCase() + page.slice(1)),
    ),
  );
  say(news);
  news = "";
  const root = h("div");
  place.replaceChildren(root);
  const { signal } = leave;
  attempt(() => PAGES[chosen].show(root, { say, attempt, go, signal, rest: decode(rest.join("/")) }));
}

async function introduce() {
  who.textContent = "";
  await attempt(async () => {
    const me = await get("/whoami");
    who.textContent = me.principal;
  });
}

document.getElementById("token-form").addEventListener("submit", (event) => {
  event.preventDefault();
  const input = document.getElementById("token");
  const text = input.value.trim();
  if (!/^[\w-]*$/.test(text)) {
    input.select();
    return say("This is not a token: tokens contain only letters, digits, “_” and “-”.", true);
  }
  token.set(text);
  input.value = "";
  introduce();
  show();
});
addEventListener("hashchange", () => {
  // The Tab key then leads to the first control of the new page.
  place.focus({ preventScroll: true });
  show();
});
introduce();
show();
