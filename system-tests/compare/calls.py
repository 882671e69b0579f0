"""A request or a command, with placeholders such as `$k` that each node fills in with its own names."""

from __future__ import annotations

import json
import re
import shlex
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import quote, urlencode


@dataclass(frozen=True)
class Call:
    # Such as `PUT /api/v1/kv/{key}` or `lease grant`.
    route: str
    # A request has `path`, `query`, `header` and `body`. A command has `arguments`, `flags` and `tail`.
    parts: dict[str, Any]
    # stories.txt explains the marks.
    marks: str = ""
    # The placeholders that this call sets, each with the field of the answer that has the value.
    keep: tuple[tuple[str, str], ...] = ()
    # The field that has another value than in the story.
    varied: str = ""
    # The call that this one repeats.
    first: Call | None = None

    @property
    def is_request(self) -> bool:
        return "path" in self.parts

    @property
    def only_reads(self) -> bool:
        return self.route.startswith("GET") or "?" in self.marks

    @property
    def keeps_running(self) -> bool:
        return "&" in self.marks

    @property
    def is_finite_write(self) -> bool:
        return not self.only_reads and not self.keeps_running

    def having(self, part: str, name: str | int, value: Any, varied: str) -> Call:
        """Returns this call with one value changed."""
        changed = self.parts[part].copy()
        changed[name] = value
        return replace(self, parts=self.parts | {part: changed}, varied=varied)

    def filled(self, names: dict[str, Any]) -> Call:
        return replace(self, parts=fill(self.parts, names))

    @property
    def method(self) -> str:
        return self.route.split()[0]

    def target(self) -> str:
        """Returns the path and the query of a request."""
        path = "/".join(quote(text(part), safe="$") for part in self.parts["path"])
        values = {name: text(value) for name, value in self.parts["query"].items()}
        query = urlencode(values, quote_via=quote, safe="$")
        return f"{path}?{query}" if query else path

    def words(self) -> list[str]:
        """Returns the arguments of a command."""
        flags = [name if value is True else f"{name}={text(value)}" for name, value in self.parts["flags"].items()]
        return [*self.route.split(), *map(text, self.parts["arguments"]), *flags, *self.parts["tail"]]

    def __str__(self) -> str:
        if self.is_request:
            more = [json.dumps(self.parts[part], ensure_ascii=False) for part in ("header", "body") if self.parts[part]]
            line = " ".join([self.method, self.target(), *more])
        else:
            line = shlex.join(["concord", *self.words()])
        line = re.sub(r"x{99,}", lambda run: f"<{len(run[0])} x>", line)
        return line + "".join(f"  > ${name}={field}" for name, field in self.keep)


def text(value: Any) -> str:
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)


def fill(value: Any, names: dict[str, Any]) -> Any:
    """Replaces the placeholders in a JSON value. One that stands alone keeps the type of its value."""
    if isinstance(value, dict):
        return {name: fill(inner, names) for name, inner in value.items()}
    if isinstance(value, list):
        return [fill(inner, names) for inner in value]
    if not isinstance(value, str):
        return value
    if value.startswith("$") and value[1:] in names:
        return names[value[1:]]
    return re.sub(r"\$([a-z]+)", lambda name: text(names.get(name[1], 0)), value)
