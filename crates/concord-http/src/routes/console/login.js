// Signing in with a token, or with a name and a password. The tab keeps only a token, never the password.

import { form } from "./actions.js";
import { get, post, token, unless } from "./api.js";
import { field, h, put } from "./dom.js";

const TTL = "concord-login-ttl";
/// The longest pause between two renewals.
const PAUSE_MAX_MS = 60 * 60 * 1e3;
let renewal;

/// Returns whether the user has to sign in. A rejected request would tell that too, but it leaves a line in the audit
/// log, and makes a browser forget the password of a proxy. A node of an earlier release does not know the question.
export async function isSignInNeeded() {
  return !token.get() && Boolean((await unless(get("/login"), "not_found"))?.required);
}

/// Keeps a login valid while the tab is open. Any request in the second half of its time renews it.
export function keepLogin() {
  clearInterval(renewal);
  const ttl = Number(sessionStorage.getItem(TTL));
  // The next request of a page reports a failure.
  if (ttl > 0) renewal = setInterval(() => get("/whoami").catch(() => undefined), Math.min(ttl / 5, PAUSE_MAX_MS));
}

export function forget() {
  token.set("");
  sessionStorage.removeItem(TTL);
  clearInterval(renewal);
}

/// Forgets the token of this tab, and returns the forms. They call `start` when the tab has a new token.
export function signInForms(start) {
  const ended = sessionStorage.getItem(TTL) ? "Your login has ended." : "The token is unknown, has expired or was revoked.";
  const problem = h("p", { class: "bad", role: "alert" }, token.get() && ended);
  forget();
  const withToken = (values) => {
    const text = values.token.trim();
    if (!/^[\w-]+$/.test(text)) return put(problem, "This is not a token: tokens contain only letters, digits, “_” and “-”.");
    token.set(text);
    return start();
  };
  const withPassword = async ({ user, password }) => {
    const login = await post("POST", "/login", { name: user, password });
    token.set(login.token);
    if (login.token) sessionStorage.setItem(TTL, login.ttl_ms);
    return start();
  };
  const stacked = (work, ...inside) => form({ work, fail: (reason) => put(problem, reason), class: "stack" }, inside);
  return h(
    "div",
    { class: "card padded stack sign-in" },
    h("h1", {}, "Sign in"),
    h("p", { class: "dim" }, "This node requires a token or a password. You stay signed in until you close this tab."),
    problem,
    stacked(withToken, field("Token", "token", { type: "password", placeholder: "sk_concord_…", required: true }), h("button", { class: "primary" }, "Sign in")),
    h("p", { class: "dim" }, "Or as a user of etcd:"),
    stacked(
      withPassword,
      field("User", "user", { autocomplete: "username", required: true }),
      field("Password", "password", { type: "password", autocomplete: "current-password", required: true }),
      h("button", {}, "Sign in with the password"),
    ),
  );
}
