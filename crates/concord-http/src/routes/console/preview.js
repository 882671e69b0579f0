// The preview of a rollback or revert, and its execution. The node performs it only if it still equals the preview.

import { button, explain, go, say } from "./actions.js";
import { PAST_TIMEOUT, post, unless } from "./api.js";
import { badge, card, code, dim, h, heading, href, keyLink, lines, linkButton, notice, put, table, tile, visible } from "./dom.js";
import { counted, number, time } from "./format.js";
import { compare, read } from "./value.js";

const LISTED = 200;
const TONES = { create: "good", change: "info", delete: "bad" };

const writes = ({ created, changed, deleted }) => created + changed + deleted;

/// Converts the parameters of the page to the path and body of a request.
function requestOf({ key, prefix, to, revert }) {
  const [, first, last] = /^(\d{1,20})(?:\.\.(\d{1,20}))?$/.exec(revert) ?? [];
  // A number of 13 digits is a time in milliseconds.
  const isRevision = /^\d{1,20}$/.test(to) && to.length !== 13;
  if (revert) return [`/revert?timeout=${PAST_TIMEOUT}`, { revision: first ? BigInt(first) : revert, last_revision: last && BigInt(last), ...(prefix && { prefix }) }];
  const keys = key ? { key } : prefix ? { prefix } : { all: true };
  return [`/rollback?timeout=${PAST_TIMEOUT}`, { ...keys, ...(isRevision ? { to_revision: BigInt(to) } : { to }) }];
}

/// Shows what happens to one key. Its values are read when the user opens it.
function change({ key, key_base64, action }, revision, isOpen) {
  const place = h("div");
  const toggle = async () => {
    if (place.firstChild) return;
    if (key === undefined) return put(place, h("p", { class: "empty" }, "The console cannot read a key that is not text."));
    try {
      const [now, then] = await Promise.all([read(key), action === "delete" ? null : read(key, revision)]);
      return put(place, compare(["Now", now], ["Afterwards", then]));
    } catch (error) {
      return put(place, h("p", { class: "padded bad" }, lines(explain(error))));
    }
  };
  const name = h("span", { class: "key" }, key === undefined ? `${key_base64} (Base64)` : visible(key));
  return h("details", { class: "change", open: isOpen, toggle }, h("summary", {}, badge(action, TONES[action]), name), place);
}

/// Performs what `plan` shows. Returns the number of written keys, or null if the keys have changed since.
async function execute(path, body, plan, progress) {
  // A time such as "10m" would mean another revision by now.
  const fixed = { ...body, limit: 1, ...(body.to && { to: undefined, to_revision: plan.to_revision }) };
  if (!plan.too_large) {
    const done = await unless(post("POST", path, { ...fixed, confirm: plan.plan }), "condition_failed");
    return done && writes(done);
  }
  // The user has confirmed a preview that skips keys.
  const part = body.revision && plan.skipped > 0 && { partial: true };
  let [written, from] = [0, undefined];
  do {
    const bar = h("progress", { value: written, max: writes(plan), "aria-label": "Written keys" });
    put(progress, bar, ` ${number(written)} of ${counted(writes(plan), "key")} written. Keep this tab open.`);
    const done = await post("POST", path, { ...fixed, ...part, batch: true, from });
    [written, from] = [written + writes(done), done.next];
  } while (from);
  return written;
}

function lists(plan) {
  const part = (shown, all) => shown < all && h("footer", { class: "dim" }, `These are the first ${number(shown)} of ${number(all)}.`);
  const skipped = plan.skipped_keys.map((one) => [keyLink(one), one.message]);
  const changes = plan.keys.map((one) => change(one, plan.to_revision, plan.keys.length === 1));
  return [
    plan.skipped > 0 && card("Keys that stay as they are", [table(["Key", "Reason"], skipped, ""), part(skipped.length, plan.skipped)]),
    changes.length > 0 && card("Keys that change", [changes, part(changes.length, writes(plan))], dim("Open a key to compare its values")),
  ];
}

export async function showPreview(root, parameters) {
  const { key, prefix, revert } = parameters;
  const [path, body] = requestOf(parameters);
  const verb = revert ? "Revert" : key ? "Restore" : "Roll back";
  const title = revert ? [`Revert revision${revert.includes("..") ? "s" : ""} ${revert.replace("..", " to ")}`, prefix && [" in ", visible(prefix)]] : [`${verb} `, key || prefix ? visible(key || prefix) : "all keys"];
  const back = key ? href("keys", { view: "history" }, key) : href("undo", { prefix });
  put(root, heading(title, "A preview shows what would change. It writes nothing.", linkButton("Back", back)));
  const plan = await post("POST", path, { ...body, dry_run: true, limit: LISTED });
  const progress = h("p", { role: "status" });
  const confirm = async () => {
    const written = await execute(path, body, plan, progress);
    if (written === null) {
      await showPreview(root, parameters);
      return say("Nothing was written: the keys have changed since the preview. This is the new preview.", "bad");
    }
    say(key ? [code(key), " is restored."] : `Done: ${counted(written, "key")} ${written === 1 ? "is" : "are"} as in revision ${plan.to_revision} again.`);
    return go(key ? href("keys", {}, key) : back);
  };
  const about = [`The keys return to revision ${plan.to_revision}`, plan.to_time && [" of ", time(plan.to_time)], ". This is a preview: nothing is written yet."];
  const label = plan.too_large ? `${verb} in batches` : key ? verb : `${verb} ${counted(writes(plan), "key")}`;
  const isEmpty = writes(plan) === 0 && !plan.too_large;
  const counts = [["To create", plan.created], ["To change", plan.changed], ["To delete", plan.deleted], ["Skipped", plan.skipped]];
  put(
    root,
    heading(title, about, linkButton("Cancel", back), !isEmpty && button(label, confirm, { class: body.all ? "primary danger" : "primary" })),
    isEmpty && notice("info", "There is nothing to write."),
    body.all && !isEmpty && notice("warn", "This concerns every key, not only those of one prefix."),
    plan.too_large && notice("warn", ["This is too large for one revision. With batches, readers see the states in between, and keys that change meanwhile are not checked against this preview."], progress),
    !key && h("div", { class: "tiles" }, counts.map(([name, count]) => tile(name, number(count)))),
    lists(plan),
  );
}
