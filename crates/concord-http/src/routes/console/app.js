// The frame of the console: the menu, the selected page, signing in, the theme and the keys of the keyboard.

import { ask, button, clearError, explain, go } from "./actions.js";
import { token } from "./api.js";
import { caller, dismiss, has, introduce } from "./caller.js";
import { h, icon, notice, put, row } from "./dom.js";
import { drafts } from "./drafts.js";
import { counted } from "./format.js";
import { forget, isSignInNeeded, keepLogin, signInForms } from "./login.js";
import * as audit from "./audit.js";
import * as backups from "./backups.js";
import * as cluster from "./cluster.js";
import * as indexes from "./indexes.js";
import * as key from "./key.js";
import * as keys from "./keys.js";
import * as leases from "./leases.js";
import * as locks from "./locks.js";
import * as queues from "./queues.js";
import * as services from "./services.js";
import * as tenants from "./tenants.js";
import * as tokens from "./tokens.js";
import * as undo from "./undo.js";
import * as watch from "./watch.js";

/// The pages in the order of the menu. `needs` is a permission for the whole cluster.
const PAGES = {
  keys: { group: "Data", title: "Keys", icon: "folder", show: (root, at) => (at.name || at.parameters.new ? key : keys).show(root, at) },
  indexes: { group: "Data", title: "Indexes", icon: "search", show: indexes.show, needs: "admin" },
  undo: { group: "Data", title: "Undo", icon: "undo", show: undo.show },
  watch: { group: "Data", title: "Watch", icon: "eye", show: watch.show },
  locks: { group: "Coordination", title: "Locks", icon: "lock", show: locks.show },
  leases: { group: "Coordination", title: "Leases", icon: "clock", show: leases.show },
  services: { group: "Coordination", title: "Services", icon: "servers", show: services.show },
  queues: { group: "Coordination", title: "Queues", icon: "list", show: queues.show },
  cluster: { group: "Operations", title: "Cluster", icon: "pulse", show: cluster.show, needs: "read" },
  backups: { group: "Operations", title: "Backups", icon: "box", show: backups.show, needs: "admin" },
  audit: { group: "Operations", title: "Audit log", icon: "list", show: audit.show, needs: "admin" },
  tokens: { group: "Access", title: "Tokens", icon: "key", show: tokens.show, needs: "admin" },
  tenants: { group: "Access", title: "Tenants", icon: "person", show: tenants.show, needs: "admin" },
};
const THEMES = ["system", "light", "dark"];

const byId = (id) => document.getElementById(id);
const place = byId("page");
const isAllowed = ({ needs }) => !needs || has(needs);
let leave = new AbortController();

/// Ends the current page, and returns the element for the next one.
function turn(title) {
  leave.abort();
  leave = new AbortController();
  clearError();
  document.querySelector("dialog")?.close();
  document.title = `${title} · Concord`;
  byId("menu").ariaExpanded = "false";
  const root = h("div", { class: "stack" });
  place.replaceChildren(root);
  return root;
}

/// Decodes the name in an address. In an address that a person typed, a "%" can stand for itself.
function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

function showMenu(chosen) {
  const pages = Object.entries(PAGES).filter(([, page]) => isAllowed(page));
  const entry = ([id, page], at) => [
    page.group !== pages[at - 1]?.[1].group && h("small", {}, page.group),
    h("a", { href: `#${id}`, "aria-current": page === chosen && "page" }, icon(page.icon), page.title),
  ];
  put(byId("pages"), pages.map(entry));
}

async function show() {
  if (!caller) return;
  const [, id, name = "", search = ""] = /^#?([^/?]*)(?:\/([^?]*))?(?:\?(.*))?$/s.exec(location.hash);
  const page = Object.hasOwn(PAGES, id) ? PAGES[id] : has("read") ? PAGES.cluster : PAGES.keys;
  const root = turn(decode(name) || page.title);
  showMenu(page);
  if (!isAllowed(page)) return root.append(notice("warn", `The page ${page.title} needs the permission “${page.needs}” for the whole cluster.`));
  const { signal } = leave;
  try {
    await page.show(root, { name: decode(name), parameters: Object.fromEntries(new URLSearchParams(search)), signal });
  } catch (error) {
    if (!signal.aborted) root.append(notice("bad", explain(error), button("Try again", show)));
  }
}

function signIn() {
  turn("Sign in").append(h("div", {}, signInForms(start)));
  place.querySelector("input").focus();
}

async function signOut() {
  const count = drafts.keys().length;
  const consequence = `This discards your ${counted(count, "draft")}, so that the next user of this browser cannot read any.`;
  if (count > 0 && !(await ask("Sign out?", consequence, "Sign out"))) return;
  drafts.keys().forEach(drafts.remove);
  forget();
  await start();
}

function themeButton() {
  const { dataset } = document.documentElement;
  const use = (theme) => {
    dataset.theme = theme;
    localStorage.setItem("concord-theme", theme);
    put(control, `Theme: ${theme}`);
  };
  const control = button("", () => use(THEMES[(THEMES.indexOf(dataset.theme) + 1) % THEMES.length]), { class: "small" });
  use(localStorage.getItem("concord-theme") ?? THEMES[0]);
  return control;
}

/// Asks the node who the caller is, and shows the page or the forms to sign in.
async function start() {
  turn("Console").append(h("p", { class: "empty" }, "Connecting to the node…"));
  put(byId("pages"));
  put(byId("account"), row(themeButton()));
  try {
    dismiss();
    if (await isSignInNeeded()) return signIn();
    await introduce();
  } catch (error) {
    if (error.code === "unauthorized") return signIn();
    // Without a quorum the node cannot name the caller, but it can still report its state.
    const root = turn("Cluster");
    root.append(notice("bad", explain(error), button("Try again", start)));
    return cluster.show(root, leave).catch(() => undefined);
  }
  keepLogin();
  const name = caller.token ? [h("small", {}, "Signed in as"), caller.token.name ?? caller.token.id] : h("small", {}, "No token is required");
  put(byId("account"), h("div", { id: "who" }, name), row(themeButton(), token.get() && button("Sign out", signOut, { class: "small" })));
  return show();
}

/// Moves the focus to the next or previous item of a list. From the search field it moves to the first one.
function step(event) {
  const by = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  const items = [...place.querySelectorAll("tbody tr, .versions > button, .change")];
  const at = items.findIndex((item) => item.contains(event.target));
  if (at < 0 && !event.target.matches("[type=search]")) return;
  const next = items[at + by];
  const control = next ? (next.querySelector("a, button, summary") ?? next) : by < 0 && place.querySelector("[type=search]");
  if (!control) return;
  event.preventDefault();
  control.focus();
}

addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog")) return;
  if (event.key === "ArrowDown" || event.key === "ArrowUp") step(event);
  if (event.key !== "/" || event.target.matches("input, textarea, select") || !caller) return;
  event.preventDefault();
  const search = place.querySelector("[type=search]");
  if (search) search.select();
  else go("#keys?focus=search");
});
addEventListener("hashchange", () => {
  // The Tab key then leads to the first control of the new page.
  place.focus({ preventScroll: true });
  scrollTo(0, 0);
  show();
});
addEventListener("unauthorized", () => caller && start());
byId("skip").addEventListener("click", () => place.focus());
byId("menu").addEventListener("click", ({ target }) => (target.ariaExpanded = String(target.ariaExpanded !== "true")));
byId("pages").addEventListener("click", ({ target }) => target.closest("a")?.hash === location.hash && go(location.hash));
start();
