// What the user starts: buttons, forms, questions, lists in pages, and the messages about their outcome.

import { Refused } from "./api.js";
import { h, notice, put, row } from "./dom.js";
import { sentence } from "./format.js";

const NEWS_MS = 8_000;
const message = document.getElementById("message");
let fading;

/// Shows a message at a fixed place of the window. An error stays until it is closed or the next action begins.
export function say(text, tone = "good", ...actions) {
  clearTimeout(fading);
  const close = h("button", { type: "button", class: "small", click: () => say("") }, "Close");
  put(message, text && notice(tone, text, actions, close));
  if (tone === "good") fading = setTimeout(() => put(message), NEWS_MS);
}

/// Removes the message if it is an error.
export function clearError() {
  if (message.querySelector(".bad")) say("");
}

/// Returns an error in words. If the token is no longer valid, the frame asks for another one.
export function explain(error) {
  if (!(error instanceof Refused)) reportError(error);
  if (error.code === "unauthorized") dispatchEvent(new Event("unauthorized"));
  return [error.message, error.details?.advice].filter(Boolean).map(sentence).join(" ");
}

/// Performs the action of a control, unless the last one is still running. `fail` shows the reason of a failure.
async function perform(control, work, fail = (reason) => say(reason, "bad")) {
  if (control.ariaBusy) return;
  control.ariaBusy = "true";
  clearError();
  try {
    await work();
  } catch (error) {
    if (error.name !== "AbortError") fail(explain(error));
  } finally {
    control.ariaBusy = null;
  }
}

export function button(label, work, given = {}) {
  return h("button", { type: "button", ...given, click: (event) => perform(event.currentTarget, work) }, label);
}

/// Creates a form. `work` gets the values of its fields by name, and the form.
export function form({ work, fail, ...given }, ...inside) {
  const submit = (event) => {
    event.preventDefault();
    const element = event.currentTarget;
    const control = element.querySelector("button:not([type])");
    perform(control, () => work(Object.fromEntries(new FormData(element)), element), fail);
  };
  return h("form", { class: "row", ...given, submit }, inside);
}

/// Asks before an action that destroys something. Returns whether the user agrees. The caller reads its `fields` afterwards.
export function ask(question, consequence, verb, ...fields) {
  return new Promise((answer) => {
    const choose = (isAgreed) => {
      dialog.close();
      dialog.remove();
      answer(isAgreed);
    };
    const cancel = h("button", { type: "button", autofocus: true, click: () => choose(false) }, "Cancel");
    const agree = h("button", { type: "button", class: "primary danger", click: () => choose(true) }, verb);
    const inside = h("div", { class: "stack" }, h("h2", { id: "question" }, question), h("p", {}, consequence), fields, row(cancel, agree));
    const dialog = h("dialog", { "aria-labelledby": "question", close: () => choose(false) }, inside);
    document.body.append(dialog);
    dialog.showModal();
  });
}

/// Opens a page, or loads the current one again.
export function go(to) {
  if (location.hash === to) dispatchEvent(new Event("hashchange"));
  else location.hash = to;
}

/// The number of requests after which a list that has not filled its page lets the user decide whether to go on.
const REQUESTS_MAX = 100;

/// Shows a list that the user can extend. `load(cursor)` returns `{items, next}`. It is called until `size` more items
/// are there, because the pages of the node can be short. `draw(items, isComplete)` returns the content, and
/// `status(items, isComplete)` a text below it.
export async function paged(place, { load, draw, status = () => "", size = 100 }) {
  const [items, shown, text] = [[], h("div"), h("span", { class: "dim", role: "status" })];
  let next;
  const extend = async () => {
    const [before, hadFocus] = [items.length, document.activeElement === more];
    for (let requests = 0; requests < REQUESTS_MAX && next !== null && items.length < before + size; requests += 1) {
      const page = await load(next);
      items.push(...page.items);
      next = page.next ?? null;
      put(shown, draw(items, next === null));
      put(text, status(items, next === null));
      footer.hidden = next === null && text.textContent === "";
      if (footer.parentNode !== place) put(place, shown, footer);
    }
    // The button is about to move out of sight, so the keyboard continues at the first new item.
    if (hadFocus) shown.querySelectorAll("tbody tr")[before]?.querySelector("a, button, summary")?.focus();
    more.hidden = next === null;
  };
  const more = button("Show more", extend, { class: "small", hidden: true });
  const footer = h("footer", { class: "row spread" }, text, more);
  await extend();
}

/// Shows the result of `load` now and then again after each pause, until `signal` ends. While `load` fails, the last
/// result stays with a warning. It also stays while the user selects its text.
export async function live(place, signal, pauseMs, load) {
  const [warning, shown] = [h("div"), h("div", { class: "stack" }, await load())];
  place.append(warning, shown);
  const again = async () => {
    if (signal.aborted) return;
    const selection = getSelection();
    try {
      if (!document.hidden && (selection.isCollapsed || !shown.contains(selection.anchorNode))) {
        put(shown, await load());
        put(warning);
        shown.ariaBusy = null;
      }
    } catch (error) {
      if (signal.aborted) return;
      put(warning, notice("bad", `${explain(error)} This page shows old data.`));
      shown.ariaBusy = "true";
    }
    setTimeout(again, pauseMs);
  };
  setTimeout(again, pauseMs);
}
