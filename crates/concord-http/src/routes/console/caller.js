// The caller and its rights. The console uses them only to hide what would fail: the node checks every request.

import { get } from "./api.js";

/// The answer of `/whoami`. Undefined until the user has signed in.
export let caller;

export function dismiss() {
  caller = undefined;
}

export async function introduce() {
  caller = await get("/whoami");
}

/// Returns whether the caller has a permission for every key and for the cluster.
export function has(permission) {
  return caller.everywhere.includes(permission);
}

/// Returns whether the caller has a permission for a key.
export async function may(permission, key) {
  return has(permission) || (key !== "" && (await get("/can-i", { action: permission, key })).allowed);
}

/// Returns whether to offer a write below a prefix. A token that reads only some keys can have rights deeper down.
export async function mayBelow(permission, prefix) {
  return !has("read") || may(permission, prefix);
}

/// Returns what the names of the caller's locks and services begin with.
export function home() {
  return caller.tenant ? `${caller.tenant}#` : "";
}
