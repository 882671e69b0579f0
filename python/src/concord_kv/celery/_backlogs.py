"""Which of several queues have a due job. One watch follows those that have none, and claims nothing."""

import json
import math
import re
import time
from dataclasses import dataclass
from itertools import takewhile
from urllib.parse import urlencode

from .._client import Client
from .._errors import Error
from .._operations import queues
from .._times import encode_duration, steady_clock
from .._transport.messages import Request
from .._transport.scope import Scope
from .._values import Fields

# Up to this many queues, the store filters the changes. Beyond it, the watch also gets those of other queues.
_FILTERED_MAX = 8
# While other queues have work, the watch is read this often.
_READ_SECONDS = 0.05
# After a longer time without a read, one page may not have all changes.
_BEHIND_SECONDS = 2
_PAUSE_SECONDS_MAX = 1
_due_time = re.compile(r"([0-9a-f]{16})#").match


@dataclass(eq=False)
class Backlog:
    """What is known of the waiting jobs of a queue."""

    # The start of their keys.
    prefix: str
    # When the first one is due, by the wall clock. `None`: that must be read.
    due: float | None = None
    # The revision at which it was read.
    revision: int = 0
    # The claims in a row that have got nothing, as from a paused queue, and the end of the pause after them.
    misses: int = 0
    paused_until: float = 0

    @classmethod
    def of(cls, name: str) -> "Backlog":
        return cls(queues.key(name, "waiting#"))

    def wait(self, now: float) -> float:
        """Returns the seconds until a claim is worthwhile."""
        due = (self.due or 0) - now
        return max(due, self.paused_until - steady_clock()) if self.misses > 1 else due

    def note_claim(self, wanted: int, claimed: int) -> None:
        self.misses = 0 if claimed else self.misses + 1
        self.paused_until = steady_clock() + min(0.005 * self.misses**2, _PAUSE_SECONDS_MAX)
        if claimed < wanted:
            self.due = None

    def due_of(self, key: str) -> float:
        """docs/reference/key-layout.md describes the key. A job without a time in it is due at once."""
        found = _due_time(key, len(self.prefix))
        return int(found[1], 16) / 1000 if found else 0


class Backlogs:
    def __init__(self, client: Client, scope: Scope) -> None:
        self._client = client
        self._scope = scope
        # The position of the watch. No queue without a due job has changed between its read and this position.
        self._after: int | str | None = None
        self._read_at = 0.0

    async def update(self, backlogs: list[Backlog], wait: float, is_exact: bool) -> None:
        """Waits up to `wait` if no job is due. Without `is_exact`, a busy caller learns of new jobs slightly later."""
        for backlog in backlogs:
            if backlog.due is None:
                await self._read(backlog)
        now = time.time()
        idle = [backlog for backlog in backlogs if backlog.due and backlog.due > now]
        wait = min(wait, *(backlog.wait(now) for backlog in backlogs))
        if not idle:
            self._after = None
            await self._scope.pause(wait)
        elif wait > 0 or is_exact or steady_clock() >= self._read_at + _READ_SECONDS:
            try:
                await self._follow(idle, wait)
            except Error as error:
                if error.code not in ("compacted", "future_revision"):
                    raise
                self.forget(backlogs)

    def forget(self, backlogs: list[Backlog]) -> None:
        self._after = None
        for backlog in backlogs:
            backlog.due = None

    async def _read(self, backlog: Backlog) -> None:
        """The jobs that are due at once have the first keys."""
        path = f"/kv?keys_only&limit=1&{urlencode({'prefix': backlog.prefix})}"
        page = await self._client.send(Request("GET", path), self._scope)
        backlog.due = backlog.due_of(page["items"][0].get("key", "")) if page["items"] else math.inf
        backlog.revision = page["revision"]
        if backlog.due == math.inf:
            backlog.misses = 0

    async def _follow(self, idle: list[Backlog], wait: float) -> None:
        upto = 0
        if self._after is None:
            self._after = min(backlog.revision for backlog in idle)
        if steady_clock() > self._read_at + _BEHIND_SECONDS:
            await self._read(idle[0])
            upto, wait = idle[0].revision, 0
        by_prefix: dict[str, list[Backlog]] = {}
        for backlog in idle:
            by_prefix.setdefault(backlog.prefix, []).append(backlog)
        query = _query(list(by_prefix))
        while True:
            path = f"/watch?{urlencode({**query, 'after': self._after, 'wait': encode_duration(max(wait, 0.001))})}"
            page = await self._client.send(Request("GET", path, wait=max(wait, 0)), self._scope)
            for event in page["events"]:
                key = event.get("key", "")
                for backlog in by_prefix.get(key.partition("#")[0] + "#waiting#", ()):
                    if backlog.due is not None and event["mod_revision"] > backlog.revision:
                        backlog.due = min(backlog.due, backlog.due_of(key))
            self._after, self._read_at = page["position"], steady_clock()
            if page["revision"] >= upto:
                return


def _query(prefixes: list[str]) -> Fields:
    equal = takewhile(lambda letters: len(set(letters)) == 1, zip(*prefixes, strict=False))
    common = "".join(letters[0] for letters in equal).partition("#")[0]
    query = {"glob": re.sub(r"[*?\\]", r"\\\g<0>", common) + "*#waiting#*", "events": "put"}
    if len(prefixes) <= _FILTERED_MAX:
        names = {f"queue{number}": prefix for number, prefix in enumerate(prefixes)}
        query.update(where=" || ".join(f"key.startsWith({name})" for name in names), params=json.dumps(names))
    return query
