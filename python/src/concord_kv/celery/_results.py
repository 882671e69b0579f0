"""Reads the keys of results, and waits for them on a watch."""

import math
import sys
from collections.abc import Collection, Iterator
from typing import Any, NamedTuple

from .._client import Client
from .._drivers.threads import Threads, finish
from .._errors import Error
from .._operations import keys, watches
from .._operations.outages import Outage, is_outage
from .._times import steady_clock
from .._transport.messages import Request
from .._values import Fields, decode_value
from . import _losses
from ._store import run

# A read gets this long to answer, also if less of the caller's timeout is left.
_ANSWER_SECONDS_MIN = 2
# How often it looks for results that a full store has not taken.
_DROPPED_SECONDS = 2
_DROPPED = "the task, or a link before it, has ended, but the store was full, so its state is lost"


class Change(NamedTuple):
    key: str
    # Or a `ResultLost`.
    value: Any
    # False for an earlier value, which a later one had replaced when the wait began.
    is_current: bool


def read(client: Client, wanted: list[str], timeout: float | None = None) -> tuple[dict[str, Fields], int]:
    """Returns the existing records, and a revision from which a watch misses no change of them."""
    revisions = []

    async def read_part(part: list[str]) -> Fields:
        request = Request("POST", "/kv/bulk/get", {"keys": part}, timeout=timeout, fails_fast=timeout is None)
        answer = run(client.call(request)) if timeout is None else await client.send(request)
        revisions.append(answer["revision"])
        return answer

    return finish(keys.find_many(wanted, read_part)), min(revisions, default=0)


class Waiter:
    """Follows some keys. Its caller discards those of `pending` that it no longer waits for."""

    def __init__(self, client: Client, wanted: Collection[str], timeout: float | None, with_history: bool) -> None:
        self.pending = set(wanted)
        self._client = client
        self._deadline = math.inf if timeout is None else steady_clock() + timeout
        self._with_history = with_history
        self._next_search = steady_clock() + _DROPPED_SECONDS
        # The revision of the last value that was passed on, and that of the value at the last read.
        self._passed: dict[str, int] = {}
        self._stored: dict[str, int] = {}
        self._query: Fields | None = None
        self._outage = Outage(self._pause, "the wait for a result")
        self.last_error: Error | None = None

    def is_overdue(self) -> bool:
        """A value that was stored at the beginning is always passed on, however short the timeout is."""
        if steady_clock() < self._deadline:
            return False
        stored = self._stored.keys() & self.pending
        return self.last_error is not None or all(self._passed.get(key, 0) >= self._stored[key] for key in stored)

    def next_changes(self, interval: float) -> Iterator[Change]:
        """Gives the stored values at first, and then waits up to `interval` for changes. It outlasts an outage."""
        changes: list[tuple[str, Any, int]] = []
        try:
            changes = self._read() if self._query is None else self._poll(self._query, interval)
            if steady_clock() >= min(self._next_search, self._deadline):
                dropped = _losses.find_dropped(self._client, self._request_timeout())
                changes += [(key, _losses.ResultLost(_DROPPED), sys.maxsize) for key in dropped]
                self._next_search = steady_clock() + _DROPPED_SECONDS
        except Error as error:
            if error.code in ("compacted", "future_revision"):
                self._query, self._with_history = None, False
            elif is_outage(error) and (error.code != "open_failed" or self._client.pool().has_answered):
                self.last_error = error
                finish(self._outage.pause(error))
            else:
                raise
        else:
            self.last_error = None
            self._outage.end()
        # The watch has advanced beyond these changes, even if the search after it has failed.
        for key, value, revision in changes:
            if key in self.pending and revision != self._passed.get(key):
                self._passed[key] = revision
                yield Change(key, value, revision >= self._stored.get(key, 0))

    def _read(self) -> list[tuple[str, Any, int]]:
        marks = {_losses.mark_key(key): key for key in self.pending}
        records, revision = read(self._client, [*self.pending, *marks], self._request_timeout())
        expired = {key: records.pop(mark)["value"] for mark, key in marks.items() if mark in records}
        losses = [(key, _losses.expired(mark), revision) for key, mark in expired.items() if key not in records]
        self._stored = {key: record["mod_revision"] for key, record in records.items()}
        # A task can report its progress before its caller begins to wait.
        replayed = {key for key, record in records.items() if self._with_history and record["version"] > 1}
        after = min([revision, *(records[key]["create_revision"] - 1 for key in replayed)])
        self._query = {"events": "put", "after": after}
        found = sorted((records[key]["mod_revision"], key) for key in records.keys() - replayed)
        return [(key, decode_value(records[key]), revision) for revision, key in found] + losses

    def _poll(self, query: Fields, interval: float) -> list[tuple[str, Any, int]]:
        if "start" not in query:
            query.update(start=min(self.pending), end=max(self.pending) + "\0")
        wait = max(min(interval, watches.POLL_SECONDS, self._deadline - steady_clock()), 0.001)
        events = finish(watches.poll(self._client, query, wait, timeout=self._request_timeout()))
        return [(event.key, event.value, event.revision) for event in events]

    def _request_timeout(self) -> float:
        left = max(self._deadline - steady_clock(), _ANSWER_SECONDS_MIN)
        return min(left, self._client.settings.timeout)

    async def _pause(self, seconds: float) -> None:
        await Threads().sleep(max(min(seconds, self._deadline - steady_clock()), 0))
