// The page for tokens: list, create and revoke them.

import { get, post, segment } from "./api.js";
import { field, h, line, table, time } from "./dom.js";

const COLUMNS = [{ name: "Name" }, { name: "Id" }, { name: "Roles" }, { name: "Valid until" }, { name: "" }];

async function list(found, { say, attempt }) {
  const { tokens, next } = await get("/tokens");
  const revoke = (one) =>
    confirm(`Revoke ${one.name ?? one.id}? Clients that use it lose access at once.`) &&
    attempt(async () => {
      await post("DELETE", `/tokens/${segment(one.id)}`);
      await list(found, { say, attempt });
      found.focus();
      say(`${one.name ?? one.id} is revoked.`);
    });
  const rows = tokens.map((one) => [
    one.name ?? "",
    h("code", {}, one.id),
    (one.roles ?? []).join(", "),
    one.expires_at ? time(one.expires_at) : "until it is revoked",
    h("button", { type: "button", click: () => revoke(one) }, "Revoke"),
  ]);
  found.replaceChildren(table(COLUMNS, rows, "There are no tokens."), next ? h("p", { class: "dim" }, "Only the first 1,000 are shown.") : "");
}

export async function show(root, context) {
  const made = h("div");
  const found = h("div", { tabindex: "-1" });
  const create = (form) =>
    context.attempt(async () => {
      const [name, role, ttl] = [field(form, "name"), field(form, "role"), field(form, "ttl")];
      const wanted = { ...(name && { name }), ...(role && { roles: role.split(/[\s,]+/) }), ...(ttl && { ttl }) };
      const { token, enforced } = await post("POST", "/tokens", wanted);
      // The secret is shown only here. No later request returns it.
      made.replaceChildren(h("p", {}, "The new token. It is not shown again: ", h("code", { id: "secret" }, token)));
      if (enforced === false) made.append(h("p", {}, "It has no effect yet: this node accepts requests without a token (auth.mode)."));
      form.reset();
      await list(found, context);
    });
  root.append(
    line(
      create,
      h("label", { for: "name" }, "Name"),
      h("input", { id: "name", name: "name" }),
      h("label", { for: "role" }, "Roles"),
      h("input", { id: "role", name: "role", placeholder: "viewer" }),
      h("label", { for: "token-ttl" }, "Valid for"),
      h("input", { id: "token-ttl", name: "ttl", placeholder: "until revoked", size: 12 }),
      h("button", {}, "Create"),
    ),
    made,
    found,
  );
  await list(found, context);
}
