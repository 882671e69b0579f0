// The page to undo changes: lists what changed below a prefix, and who changed it. preview.js undoes it.

import { form, go, paged } from "./actions.js";
import { PAST_TIMEOUT, get, previous } from "./api.js";
import { has, mayBelow } from "./caller.js";
import { badge, dim, field, h, heading, href, keyLink, linkButton, row, table } from "./dom.js";
import { number, past, stamp, zoned } from "./format.js";
import { showPreview } from "./preview.js";

const PAGE = 25;
const SHOWN_KEYS = 2;
const KINDS = [["deleted", "bad"], ["expired", ""], ["changed", "info"], ["created", "good"]];
const COLUMNS = ["When", "Who", "What", "Keys", ["Revision", "number"], ["", "actions"]];

function cells(change, prefix, mayWrite) {
  const { author, revision, keys } = change;
  const kinds = KINDS.filter(([kind]) => change[kind] > 0);
  const more = kinds.reduce((sum, [kind]) => sum + change[kind], 0) - Math.min(keys.length, SHOWN_KEYS);
  const action = (label, parameters, title) => h("a", { class: "button", href: href("undo", { prefix, ...parameters }), title }, label);
  const actions = [
    action("Revert", { revert: revision }, "Preview: undo only this change"),
    prefix && revision > 1 && !change.restore && action("Roll back", { to: previous(revision) }, "Preview: undo this change and all later ones"),
  ];
  return [
    past(change.time),
    author ? [author.name, h("small", {}, author.source)] : dim("unknown"),
    row(change.restore && badge("restored a backup", "warn"), kinds.map(([kind, tone]) => badge(`${number(change[kind])} ${kind}`, tone))),
    change.restore ? dim("all keys") : [keys.slice(0, SHOWN_KEYS).map((key) => h("div", {}, keyLink(key))), more > 0 && h("small", {}, `and ${number(more)} more`)],
    dim(revision),
    mayWrite && row(actions),
  ];
}

function listChanges(place, { prefix, at, deletions }, mayWrite, signal) {
  let [oldest, reached] = [];
  const load = async (before) => {
    const request = { prefix, before, at: before === undefined && at, limit: deletions ? 1_000 : PAGE, with_authors: true, timeout: PAST_TIMEOUT };
    const page = await get("/changes", request, signal);
    [oldest, reached] = [page.oldest_revision, page.next];
    return { items: page.changes.filter((change) => !deletions || change.deleted > 0 || change.restore), next: page.next };
  };
  const draw = (changes, isComplete) => table(COLUMNS, changes.map((change) => cells(change, prefix, mayWrite)), isComplete ? "There are no such changes." : "Nothing found so far.");
  const status = (changes, isComplete) => [
    !isComplete && `Searched back to revision ${reached}. `,
    isComplete && oldest > 2 && `Changes before revision ${oldest} are no longer kept. `,
    changes.some(({ author }) => !author) && (has("admin") ? "The audit log supplies the authors, where it has the request." : "Only administrators see authors."),
  ];
  return paged(place, { load, draw, status, size: PAGE });
}

export async function show(root, { parameters, signal }) {
  if (parameters.to || parameters.revert) return showPreview(root, parameters);
  const { prefix = "", at, deletions } = parameters;
  const mayWrite = await mayBelow("write", prefix);
  const now = stamp(new Date());
  const filter = form(
    { work: (values) => go(href("undo", { ...values, at: zoned(values.at) })) },
    field("Keys that begin with", "prefix", { value: prefix, placeholder: "all keys" }),
    field("Changes up to", "at", { value: at, placeholder: `3d or ${now}` }),
    field("Only deletions", "deletions", { type: "checkbox", checked: Boolean(deletions) }),
    h("button", {}, "Show changes"),
  );
  const rollBack = form(
    { work: ({ to }) => go(href("undo", { prefix: filter.elements.prefix.value, to: zoned(to) })) },
    field("Or roll these keys back to a time or revision", "to", { required: true, placeholder: `10m, 113 or ${now}` }),
    h("button", {}, "Preview"),
  );
  const revert = form(
    { work: ({ revisions }) => go(href("undo", { prefix: filter.elements.prefix.value, revert: revisions })) },
    field("Or revert several revisions: first..last", "revisions", { required: true, pattern: "\\d+(\\.\\.\\d+)?", placeholder: "104..113" }),
    h("button", {}, "Preview revert"),
  );
  const place = h("section", { class: "card" });
  const about = "Revert undoes one change and keeps later ones. Roll back returns keys to an earlier state. Both show a preview first.";
  root.append(heading("Undo", about, prefix && linkButton("Show keys", href("keys", { prefix }))));
  root.append(h("div", { class: "card padded stack" }, filter, mayWrite && h("div", { class: "pair" }, rollBack, revert)), place);
  return listChanges(place, { prefix, at, deletions }, mayWrite, signal);
}
