"""Decides how the answers of two programs differ, apart from ids, times and the wording of messages."""

from __future__ import annotations

import itertools
import json
import re
from collections.abc import Iterator
from enum import Enum
from typing import Any, NamedTuple

from calls import Call, text

# Each answer has `ok`, `status` and `code`. Its other fields depend on the call.
Answer = dict[str, Any]
# The field of a repeated call's answer that says which values are those of the first call.
SAME_AS_FIRST = "equals the first answer"

CHANGING_NUMBER = re.compile(
    r"(.*revision|.*_at|(?!ttl|time_limit|keep).*_ms|.*time|id|lease|token|due|now|at|next|position"
    r"|acked|lag|node|queued|worker|ttl|data_bytes)$"
)
CHANGING_TEXT = re.compile(
    r"(message|advice|.*cursor|claim|plan|token|secret|worker|last_used|etag|x-concord.*|retry-after)$"
)
# Ids, secrets, the words of a round, and times.
CHANGING_PART = re.compile(r"(?<=#)[0-9a-f]+$|(tok|sk)_[\w-]+|[0-9a-f]{12,}|r\d{4}z|\d{4}-\d\d-\d\d[T ][\d:.]+Z?")
# `ttl_ms` can be the time that is left, so it is compared in steps of this size.
TTL_STEP_MS = 20_000
SHOWN_LENGTH_MAX = 200


class Kind(Enum):
    BREAK = "Breaks"
    SUCCESS = "Calls that the old program refused"
    OTHER = "Other refusals, and other text for people"
    ADDITION = "New fields, flags, settings and metrics"


class Difference(NamedTuple):
    kind: Kind
    field: str
    old: str
    new: str


def decode(output: bytes) -> Any:
    """Returns JSON as its value, lines of JSON as a list, and anything else as text."""
    content = output.decode(errors="replace")
    for attempt in (content, "[" + ",".join(content.splitlines()) + "]"):
        try:
            return json.loads(attempt)
        except ValueError:
            continue
    return content


def find(value: Any, name: str) -> Any:
    """Returns the outermost field with this name."""
    if isinstance(value, dict):
        return value[name] if name in value else find(list(value.values()), name)
    if isinstance(value, list):
        return next((found for inner in value if (found := find(inner, name)) is not None), None)
    return None


def normal(value: Any, name: str = "") -> Any:
    """Replaces ids, times, revisions and messages by their types."""
    if isinstance(value, dict):
        return {key: normal(inner, key) for key, inner in value.items()}
    if isinstance(value, list):
        return [normal(inner, name) for inner in value]
    if isinstance(value, str):
        return "<text>" if CHANGING_TEXT.match(name) else CHANGING_PART.sub("…", value)
    if type(value) is not int:
        return value
    if name == "ttl_ms":
        return round(value / TTL_STEP_MS) * TTL_STEP_MS
    return "<number>" if CHANGING_NUMBER.match(name) else value


def differences(old: Any, new: Any, only_types: bool = False, path: str = "") -> Iterator[Difference]:
    if isinstance(old, dict) and isinstance(new, dict):
        for name in old | new:
            inner = f"{path} {name}".strip()
            if name not in new:
                yield Difference(Kind.BREAK, inner, "present", "absent")
            elif name not in old:
                yield Difference(Kind.ADDITION, inner, "absent", "present")
            else:
                yield from differences(old[name], new[name], only_types and name not in ("status", "code"), inner)
    elif isinstance(old, list) and isinstance(new, list) and (only_types or len(old) == len(new)):
        for old_item, new_item in itertools.islice(zip(old, new, strict=False), 1 if only_types else None):
            yield from differences(old_item, new_item, only_types, path + "[]")
    elif not are_equal(old, new, only_types):
        yield Difference(Kind.BREAK, path, text(old)[:SHOWN_LENGTH_MAX], text(new)[:SHOWN_LENGTH_MAX])


def are_equal(old: Any, new: Any, only_types: bool) -> bool:
    if only_types:
        return type(old) is type(new) or None in (old, new)
    # For Python, `1`, `1.0` and `true` are equal.
    return json.dumps(old) == json.dumps(new)


def judge(call: Call, old: Answer, new: Answer) -> list[Difference]:
    if any(old[name] != new[name] for name in ("ok", "status", "code")):
        return [Difference(kind_of_outcome(call, old, new), "outcome", outcome(old), outcome(new))]
    found = []
    for difference in differences(normal(old), normal(new), only_types="~" in call.marks):
        is_for_people = not old["ok"] or difference.field == "table"
        is_harmless = difference.kind is Kind.BREAK and is_for_people
        found.append(difference._replace(kind=Kind.OTHER) if is_harmless else difference)
    return found


def outcome(answer: Answer) -> str:
    return f"{answer['status']} {answer['code'] or ''}".strip()


def kind_of_outcome(call: Call, old: Answer, new: Answer) -> Kind:
    if old["ok"]:
        return Kind.BREAK
    if not new["ok"]:
        return Kind.OTHER
    # A repeat with a key or a write id may get its first answer instead of a refusal, but must not apply again.
    is_protected_repeat = call.first is not None and call.varied != ""
    return Kind.BREAK if is_protected_repeat and not all(new.get(SAME_AS_FIRST, {}).values()) else Kind.SUCCESS
