"""Chooses the ordinary and the awkward values that a field gets."""

from __future__ import annotations

import re
from random import Random
from typing import Any

Schema = dict[str, Any]

# The fields that need a special value to succeed.
ORDINARY: dict[str, Any] = {
    "at": "now",
    "cron": "0 3 1 1 *",
    "end": "$k~",
    "events": "put",
    "expected": "1",
    "glob": "$k*",
    "if_json": "1",
    "if_match": "*",
    "if_none_match": "*",
    "if_true": "true",
    "key": "$k",
    "key_base64": "/w==",
    "last_event_id": "$rev",
    "lease": "$lease",
    "order_by": "value",
    "param": "a=1",
    "param_text": "a=b",
    "params": "{}",
    "permissions": "read",
    "prefix": "$k",
    "roles": "tenant_acme",
    "select": "value",
    "start": "$k",
    "where": "true",
    "zone": "Europe/Berlin",
}
# $u is a new word in each call.
TEXTS: list[Any] = [
    "grün-東京-$u",
    "a b $u",
    "",
    " $u ",
    "$u/%2F+#?&=",
    "x" * 255,
    "x" * 256,
    "x" * 5000,
    "-1",
    "007",
    7,
    None,
]
NUMBERS: list[Any] = [2, 0, 1, -1, 2**63 - 1, 2**64, "ü", "", 1.5, None]
# None is in the future, because a call would wait for it.
REVISIONS: list[Any] = ["$rev", 0, 1, -1, 2**64, "ü", "", None]
DURATIONS: list[Any] = ["1h", 3600, "1h30m", "1w", "0s", 0, -1, "", "1.5h", "1 h", "ü", "99999w", None]
WAITS: list[Any] = ["1s", "0s", 0, -1, "", "ü", None]
TIMEOUTS: list[Any] = ["30s", "10m", "11m", *WAITS[1:]]
VALUES: list[Any] = [{"ü": [1.5, None, 2**64 - 1]}, "grün 東京\n", "", None, True, 2**64, -0.0, 1e300, [], "x" * 70000]
HEADERS: dict[str, list[Any]] = {
    "Accept": ["text/plain", "application/octet-stream", "application/json", "*/*", "ü"],
    "Authorization": ["", "Bearer x", "Basic eDp5"],
    "Content-Type": ["text/plain", "application/octet-stream", "application/json; charset=utf-8", "ü"],
    "If-None-Match": ["*", '"1"', "ü"],
    "Origin": ["null"],
    "traceparent": [f"00-{'1' * 32}-{'2' * 16}-01", *TEXTS],
    "X-API-Key": TEXTS,
    "X-Concord-Cluster": TEXTS,
    "X-Request-Id": TEXTS,
}


def choices(name: str, schema: Schema, random: Random, more: int = 2) -> list[Any]:
    """Returns the ordinary value of a field, its first awkward one, and `more` others that the seed selects."""
    name, kind = name.strip("-").lower().replace("-", "_"), str(schema.get("type", ""))
    if "enum" in schema or "boolean" in kind:
        return [*schema.get("enum", [True, False]), random.choice(TEXTS)]
    ordinary, awkward, *others = candidates(name, kind, schema.get("title") == "Duration")
    if "integer" not in kind or name == "lease":
        ordinary = ORDINARY.get(name, ordinary)
    return [ordinary, awkward, *random.sample(others, more)]


def candidates(name: str, kind: str, is_duration: bool) -> list[Any]:
    if name in ("wait", "progress"):
        return WAITS
    if name == "timeout":
        return TIMEOUTS
    if is_duration or name in ("ttl", "max_staleness", "grace", "keep"):
        return DURATIONS
    if "integer" in kind:
        return REVISIONS if re.search("revision|after|before", name) else NUMBERS
    if "string" in kind:
        return ["$u", *TEXTS]
    return [{}, *VALUES] if "object" in kind else VALUES
