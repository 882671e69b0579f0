// The page to watch keys: shows their changes as they happen. Only the newest events are kept.

import { button, explain, form } from "./actions.js";
import { events } from "./api.js";
import { badge, dim, field, h, heading, keyLink, put, table } from "./dom.js";
import { brief, sentence } from "./format.js";

const KEPT = 200;
/// The pause between two redraws, so that many changes do not block the page.
const DRAW_MS = 200;
const COLUMNS = [["Revision", "number"], "Event", "Key", "Value"];

const cells = (event) => [dim(event.mod_revision), badge(event.event, event.event === "put" ? "info" : "bad"), keyLink(event), h("code", {}, brief(event))];

/// Shows events until the watch ends, and returns why it ended.
async function follow(list, parameters, signal) {
  let [kept, timer] = [[], undefined];
  const draw = () => {
    timer = undefined;
    if (!signal.aborted) put(list, table(COLUMNS, kept.map(cells), "No changes yet."));
  };
  draw();
  for await (const { name, data } of events("/watch", parameters, signal)) {
    if (name === "error") return sentence(data.error?.message ?? data.message ?? "no reason is given");
    if (name === "progress") continue;
    kept = [...data.events.reverse(), ...kept].slice(0, KEPT);
    timer ??= setTimeout(draw, DRAW_MS);
  }
  return "The node closed the connection.";
}

export function show(root, { parameters, signal }) {
  const [list, state] = [h("section", { class: "card" }), h("p", { role: "status" })];
  let stop = new AbortController();
  signal.addEventListener("abort", () => stop.abort());
  const begin = ({ prefix, from = "" }) => {
    stop.abort();
    const mine = (stop = new AbortController());
    put(state, badge("watching", "good"), dim(` The newest ${KEPT} changes are shown.`));
    follow(list, { prefix, from_revision: from.trim() }, mine.signal)
      // A connection that breaks in the middle of the stream gives an error of the browser.
      .catch((error) => (error.status === undefined ? "The connection was lost." : explain(error)))
      .then((reason) => mine.signal.aborted || put(state, badge("ended", "bad"), ` ${reason}`));
  };
  const controls = form(
    { work: begin },
    field("Keys that begin with", "prefix", { value: parameters.prefix, placeholder: "all keys" }),
    field("From revision", "from", { inputmode: "numeric", placeholder: "now" }),
    h("button", { class: "primary" }, "Watch"),
    button("Stop", () => (stop.abort(), put(state, badge("stopped")))),
  );
  root.append(heading("Watch", "Changes of keys as they happen."), controls, state, list);
  begin(parameters);
}
