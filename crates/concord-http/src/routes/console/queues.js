// The page for queues of jobs: their numbers, and their dead jobs.

import { ask, button, form, go, live, paged, say } from "./actions.js";
import { get, post, segment } from "./api.js";
import { home } from "./caller.js";
import { badge, card, code, field, h, heading, href, linkButton, row, table, visible } from "./dom.js";
import { brief, number, past } from "./format.js";

const EVERY_MS = 3_000;
const COUNTS = ["Waiting", "Running", "Dead", "Workers", "Schedules"].map((name) => [name, "number"]);

function showDead(root, name, signal) {
  const [path, place] = [`/queues/${segment(name)}/dead`, h("section", { class: "card" })];
  const change = async (method, id, action, result) => {
    await post(method, `${path}/${segment(id)}${action}`);
    say(["The job ", code(id), result]);
    go(location.hash);
  };
  const remove = async (id) => (await ask(["Delete the job ", code(id), "?"], "It will never run.", "Delete")) && change("DELETE", id, "", " is deleted.");
  const cells = ({ id, value, attempts, error, failed_at }) => [
    code(id), code(brief({ value })), number(attempts), visible(error), past(failed_at),
    row(button("Retry", () => change("POST", id, "/retry", " is waiting."), { class: "small" }), button("Delete", () => remove(id), { class: "small danger" })),
  ];
  const title = [h("a", { href: "#queues" }, "Queues"), " › ", visible(name)];
  root.append(heading(title, "No worker tries a dead job again until you retry it.", linkButton("Refresh", location.hash)), place);
  return paged(place, {
    load: async (after) => {
      const { jobs, next } = await get(path, { after }, signal);
      return { items: jobs, next };
    },
    draw: (jobs) => table([["Job", "roomy"], ["Value", "roomy"], ["Attempts", "number"], ["Error", "grow"], "Failed", "Actions"], jobs.map(cells), "This queue has no dead jobs."),
  });
}

export function show(root, { name, parameters, signal }) {
  if (name) return showDead(root, name, signal);
  const { prefix = home() } = parameters;
  const input = field("Names that begin with", "prefix", { value: prefix, placeholder: "TENANT# for a tenant" });
  root.append(heading("Queues", "Open a queue to see its dead jobs."), form({ work: (values) => go(href("queues", values)) }, input, h("button", {}, "Filter")));
  const cells = (queue) => [
    h("a", { class: "key", href: href("queues", {}, queue.name) }, visible(queue.name)), number(queue.waiting), number(queue.running),
    queue.dead > 0 ? badge(number(queue.dead), "bad") : "0", queue.workers > 0 ? number(queue.workers) : badge("none", "warn"), number(queue.schedules),
  ];
  return live(root, signal, EVERY_MS, async () => {
    const { queues } = await get("/queues", { prefix }, signal);
    return card("", table([["Queue", "grow"], ...COUNTS], queues.map(cells), "No queue has jobs, workers or schedules."));
  });
}
