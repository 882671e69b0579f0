// The page for tokens: lists, creates and revokes them.

import { ask, button, form, paged, say } from "./actions.js";
import { get, post, segment } from "./api.js";
import { badge, card, code, dim, field, h, heading, notice, put, row, table } from "./dom.js";
import { time } from "./format.js";

const COLUMNS = ["Name", "Id", "Roles", "Last used", "Expires", ["", "actions"]];

function list(place, signal) {
  const revoke = async ({ id, name }) => {
    if (!(await ask(`Revoke ${name ?? id}?`, "Clients that use this token lose access at once.", "Revoke"))) return;
    await post("DELETE", `/tokens/${segment(id)}`);
    say(`${name ?? id} is revoked.`);
    await list(place, signal);
  };
  const cells = (one) => [
    one.name,
    code(one.id),
    row(one.roles.map((role) => badge(role, "info")), one.permissions.map((permission) => badge(permission))),
    one.last_used ?? dim("never"),
    one.expires_at ? time(one.expires_at) : dim("never"),
    row(button("Revoke", () => revoke(one), { class: "danger", "aria-label": `Revoke ${one.name ?? one.id}` })),
  ];
  const load = async (after) => {
    const { tokens, next } = await get("/tokens", { after }, signal);
    return { items: tokens, next };
  };
  return paged(place, { load, draw: (tokens) => table(COLUMNS, tokens.map(cells), "There are no tokens.") });
}

export function show(root, { signal }) {
  const [made, place] = [h("div", { class: "stack" }), h("section", { class: "card" })];
  const work = async (values, element) => {
    const [name, roles, ttl] = [values.name.trim(), values.roles.trim(), values.ttl.trim()];
    const wanted = { ...(name && { name }), ...(roles && { roles: roles.split(/[\s,]+/) }), ...(ttl && { ttl }) };
    const { token, enforced } = await post("POST", "/tokens", wanted);
    // The secret is shown only here. No later request returns it. Browsers offer the clipboard only to secure pages.
    const copy = navigator.clipboard && button("Copy", () => navigator.clipboard.writeText(token).then(() => say("The token is copied.")));
    put(
      made,
      notice("good", ["The new token is not shown again: ", h("code", { id: "secret" }, token)], copy),
      enforced === false && notice("warn", "It has no effect yet: this node accepts requests without a token (auth.mode)."),
    );
    element.reset();
    await list(place, signal);
  };
  const create = form(
    { work, class: "row padded" },
    field("Name", "name"),
    field("Roles", "roles", { placeholder: "viewer, editor, admin" }),
    field("Valid for", "ttl", { placeholder: "until revoked, 30d" }),
    h("button", { class: "primary" }, "Create"),
  );
  root.append(heading("Tokens", "A token has the rights of its roles."), card("New token", create), made, place);
  return list(place, signal);
}
