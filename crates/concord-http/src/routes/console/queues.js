// The page for queues: their numbers, and the jobs and schedules of each one.

import { ask, button, form, go, live, paged, say } from "./actions.js";
import { Refused, get, post, segment, send, unless } from "./api.js";
import { home } from "./caller.js";
import { badge, card, code, facts, field, h, heading, href, linkButton, notice, row, table, tabs, visible } from "./dom.js";
import { brief, duration, number, past, time } from "./format.js";

const EVERY_MS = 3_000;
const COUNTS = ["Due", "Delayed", "Running", "Dead", "Workers", "Schedules", "Oldest due"].map((name) => [name, "number"]);
const VIEWS = { waiting: "Waiting", running: "Running", dead: "Dead", schedules: "Schedules" };

const pathOf = (name, ...rest) => ["/queues", segment(name), ...rest].join("/");

/// Sends a change, reports it, and loads a page.
async function change(method, path, news, next = location.hash) {
  await post(method, path);
  say(news);
  go(next);
}

/// Returns the buttons for a job. `next` is the page after a change.
function actionsOf(name, { id, state }, next) {
  const job = ["The job ", code(id)];
  if (state === "dead") {
    const path = () => pathOf(name, "dead", segment(id));
    const remove = async () => (await ask(["Delete the job ", code(id), "?"], "It will never run.", "Delete")) && change("DELETE", path(), [job, " is deleted."], next);
    return [button("Retry", () => change("POST", `${path()}/retry`, [job, " is waiting."], next), { class: "small" }), button("Delete", remove, { class: "small danger" })];
  }
  const cancel = async () =>
    (await ask(["Cancel the job ", code(id), "?"], "It will never complete.", "Cancel the job")) &&
    change("DELETE", pathOf(name, "jobs", segment(id)), [job, " is cancelled."], next);
  return button("Cancel job", cancel, { class: "small danger" });
}

/// Retries all dead jobs, a page at a time.
async function retryAll(name) {
  let [after, count] = [undefined, 0];
  do {
    const { jobs, next } = await get(pathOf(name, "dead"), { after });
    for (const { id } of jobs) {
      // Another client can be faster.
      if (await unless(post("POST", `${pathOf(name, "dead", segment(id))}/retry`), "not_found")) count += 1;
    }
    after = next;
  } while (after !== null);
  say(["Dead jobs of ", code(name), ` that are waiting again: ${number(count)}.`]);
  go(href("queues", { view: "waiting" }, name));
}

/// Returns the buttons for all jobs of a state.
function actionsOfAll(name, state, count) {
  const clear = async () => {
    if (!(await ask([`Delete all ${state} jobs of `, code(name), "?"], `There are ${number(count)}. They will never run.`, "Delete all"))) return;
    const { deleted } = await post("DELETE", `${pathOf(name, "jobs")}?state=${state}`);
    say(["Deleted jobs of ", code(name), `: ${number(deleted)}.`]);
    go(href("queues", { view: state }, name));
  };
  return row(state === "dead" && button("Retry all", () => retryAll(name)), button("Delete all", clear, { class: "danger" }));
}

async function showJob(root, name, id, signal) {
  const job = await get(pathOf(name, "jobs", segment(id)), {}, signal);
  const task = job.task ? [["Task", code(job.task.name)], ["Task id", code(job.task.id)]] : [];
  const about = facts(...task, ["State", job.state], ["Attempts", number(job.attempts)], ["Due", time(job.due)], ["Last error", job.error && visible(job.error)], ["Failed", past(job.failed_at)]);
  const value = h("pre", { class: "lines" }, JSON.stringify(job.value, null, 2));
  root.append(card(["Job ", code(id)], h("div", { class: "padded stack" }, about, value), actionsOf(name, job, href("queues", { view: job.state }, name))));
}

/// Shows the name and the id of a task of Celery, and the start of any other value.
const summary = (job) => (job.task ? code(`${job.task.name}[${job.task.id}]`) : code(brief(job)));

function showJobs(root, name, state, signal) {
  const cells = (job) => [
    h("a", { class: "key", href: href("queues", { job: job.id }, name) }, visible(job.id)), summary(job), number(job.attempts),
    h("p", {}, visible(job.error ?? "")), state === "dead" ? past(job.failed_at) : time(job.due), row(actionsOf(name, job, href("queues", { view: state }, name))),
  ];
  const columns = [["Job", "roomy"], ["Value", "roomy"], ["Attempts", "number"], ["Error", "grow"], state === "dead" ? "Failed" : "Due", "Actions"];
  const list = h("section", { class: "card" });
  root.append(list);
  return paged(list, {
    load: async (after) => {
      const { jobs, next } = await get(pathOf(name, "jobs"), { state, after }, signal);
      return { items: jobs, next };
    },
    draw: (jobs) => table(columns, jobs.map(cells), `This queue has no ${state} jobs.`),
  });
}

async function showSchedules(root, name, signal) {
  const { schedules } = await get(pathOf(name, "schedules"), {}, signal);
  const remove = async (schedule) =>
    (await ask(["Delete the schedule ", code(schedule), "?"], "Its jobs stay. A program that ensures it stores it again.", "Delete")) &&
    change("DELETE", pathOf(name, "schedules", segment(schedule)), ["The schedule ", code(schedule), " is deleted."]);
  const cells = (one) => [
    code(one.name), one.rule ? visible(one.rule) : badge("unreadable", "bad"), row(time(one.next), one.is_overdue && badge("overdue", "bad")),
    button("Delete", () => remove(one.name), { class: "small danger" }),
  ];
  root.append(card("", table([["Schedule", "roomy"], ["Rule", "grow"], "Next tick", "Actions"], schedules.map(cells), "This queue has no schedules.")));
}

function addForm(name) {
  const work = async ({ value, id, after }) => {
    try {
      JSON.parse(value);
    } catch (error) {
      throw new Refused(400, { code: "invalid_value", message: `the value is not JSON: ${error.message}` });
    }
    // The text of the value is sent as it is, so that large numbers stay exact.
    const options = Object.entries({ id, after }).filter(([, text]) => text).map(([option, text]) => `,"${option}":${JSON.stringify(text)}`);
    const response = await send("POST", pathOf(name, "jobs"), { headers: { "content-type": "application/json" }, body: `{"value":${value}${options.join("")}}` });
    const { data } = await response.json();
    const outcome = data.is_new ? " is added." : data.is_replaced && " has replaced a dead one.";
    say(["The job ", code(data.id), outcome || " exists already, and stays as it is."], outcome ? "good" : "warn");
    go(href("queues", { view: "waiting" }, name));
  };
  const fields = [field("Value as JSON", "value", { required: true }), field("Id", "id", { placeholder: "random" }), field("Delay", "after", { placeholder: "none, or 10m" })];
  return card("Add a job", form({ work, class: "padded row" }, fields, h("button", { class: "primary" }, "Add")));
}

async function showQueue(root, name, { view, job }, signal) {
  const { queues } = await get("/queues", { prefix: name }, signal);
  const queue = queues.find((one) => one.name === name);
  const shown = Object.hasOwn(VIEWS, view) ? view : queue?.dead > 0 ? "dead" : "waiting";
  const [verb, label, result] = queue?.is_paused ? ["resume", "Resume", " is resumed."] : ["pause", "Pause", " is paused."];
  const steer = queue && button(label, () => change("POST", pathOf(name, verb), ["The queue ", code(name), result]));
  root.append(heading([h("a", { href: "#queues" }, "Queues"), " › ", visible(name)], "", steer, linkButton("Refresh", location.hash)));
  if (queue?.is_paused) root.append(notice("warn", "This queue is paused: its workers start no job."));
  const views = Object.entries(VIEWS).map(([each, title]) => [title, href("queues", { view: each }, name), !job && each === shown]);
  const find = form({ work: (values) => go(href("queues", values, name)) }, field("Id of a job", "job", { value: job, required: true }), h("button", {}, "Find"));
  root.append(tabs(...views), find);
  if (job) return showJob(root, name, job, signal);
  if (shown === "schedules") return showSchedules(root, name, signal);
  if (shown !== "running" && queue?.[shown] > 0) root.append(actionsOfAll(name, shown, queue[shown]));
  await showJobs(root, name, shown, signal);
  if (shown === "waiting") root.append(addForm(name));
}

export function show(root, { name, parameters, signal }) {
  if (name) return showQueue(root, name, parameters, signal);
  const { prefix = home() } = parameters;
  const input = field("Names that begin with", "prefix", { value: prefix, placeholder: "TENANT# for a tenant" });
  root.append(heading("Queues", "Open a queue to see its jobs and schedules."), form({ work: (values) => go(href("queues", values)) }, input, h("button", {}, "Filter")));
  const cells = (queue) => [
    row(h("a", { class: "key", href: href("queues", {}, queue.name) }, visible(queue.name)), queue.is_paused && badge("paused", "warn")),
    number(queue.due), number(queue.delayed), number(queue.running),
    queue.dead > 0 ? badge(number(queue.dead), "bad") : "0", queue.workers > 0 ? number(queue.workers) : badge("none", "warn"),
    queue.overdue_schedules > 0 ? badge(`${number(queue.overdue_schedules)} of ${number(queue.schedules)} overdue`, "bad") : number(queue.schedules),
    queue.due > 0 ? duration(queue.oldest_due_ms) : "",
  ];
  return live(root, signal, EVERY_MS, async () => {
    const { queues } = await get("/queues", { prefix }, signal);
    return card("", table([["Queue", "grow"], ...COUNTS], queues.map(cells), "No queue has jobs, workers or schedules."));
  });
}
