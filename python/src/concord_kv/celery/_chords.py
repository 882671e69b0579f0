"""The state of a chord. Each member has a key, so it counts once, however often it runs.

Every member that finds the chord complete sends the body, in a block whose writes apply once. So a worker that is lost
in between needs no successor but the redelivery of its task.
"""

import contextlib
from collections.abc import Callable
from typing import Any, NamedTuple

from .._client import Client
from .._drivers.threads import Threads, finish
from .._names import escape_name
from .._operations import keys
from .._operations.outages import Outage
from .._results import Records
from .._values import Fields, encode_value
from . import _once
from ._store import encode_ttl

# How long an ended chord ignores repeated members, if its keys do not expire.
_ENDED_SECONDS = 86400
_TOUCHES_PER_WRITE = 1000


class Members(NamedTuple):
    expected: int
    results: list[Any]
    # The results of the header, if it has nested groups.
    shape: Any


class Chord:
    def __init__(self, client: Client, prefix: str, expires: float | None, write: Callable[[Fields], Fields]) -> None:
        """`write` commits a transaction, perhaps twice. The chord lasts for `expires` seconds after each member."""
        self._client = client
        self._prefix = prefix
        self._expires = expires
        self._write = write
        # Twice the time, so that the keys need a new deadline only once in that time.
        self._ttl = {"ttl": encode_ttl(2 * expires)} if expires else {}
        self._members = f"{prefix}member:"
        # The members that have returned, less those that were added later.
        self._count = f"{prefix}state:count"
        self._size = f"{prefix}state:size"
        self._ended = f"{prefix}state:ended"
        # While it exists, all other keys last for at least `expires`.
        self._fresh = f"{prefix}state:fresh"
        self._shape = f"{prefix}shape"
        # The count as of the last `record`.
        self.returned = 0

    def begin(self, shape: str | bytes | None) -> None:
        """A frozen chord can be applied again, with the same ids."""
        steps = [self._delete_all(), self._put_mark(self._fresh)]
        if shape is not None:
            steps.append(self._put(self._shape, shape))
        with _once.guarded(self._client, steps) as body:
            self._write(body)

    def set_size(self, size: int) -> None:
        with _once.guarded(self._client, [self._put(self._size, size)]) as body:
            self._write(body)

    def add_member(self, member: str) -> None:
        key = f"{self._prefix}added:{escape_name(member)}"
        self._write({"compare": [{"key": key, "exists": False}], "success": [self._put(key, None), self._add(-1)]})

    def record(self, member: str, result: str | bytes) -> bool:
        """Returns whether all members have returned, and the chord has not ended."""
        key = self._members + escape_name(member)
        answer = self._write(
            {
                "compare": [{"key": key, "exists": False}, {"key": self._ended, "exists": False}],
                "success": [self._put(key, result), self._add(1), self._read_state()],
                "failure": [self._read_state()],
            }
        )
        state = {record["key"]: record for record in answer["results"][-1]["get"]["records"]}
        if self._ended in state or self._count not in state:
            return False
        self.returned = state[self._count]["value"]
        if self._size in state and self.returned >= state[self._size]["value"]:
            return True
        if self._expires and self._fresh not in state:
            self._extend()
        return False

    def members(self) -> Members | None:
        """Returns `None` if another worker has ended the chord meanwhile."""
        values = {record.key: record.value for record in self._scan()}
        if self._ended in values or self._size not in values:
            return None
        results = [value for key, value in values.items() if key.startswith(self._members)]
        return Members(values[self._size], results, values.get(self._shape))

    def sending(self) -> contextlib.AbstractContextManager[None]:
        return _once.block(self._client, f"{self._prefix}sent:", self._ended, self._ttl)

    def end(self) -> bool:
        """Returns false if it had ended already."""
        steps = [self._delete_all(), self._put_mark(self._ended)]
        return bool(self._write({"compare": [{"key": self._ended, "exists": False}], "success": steps})["succeeded"])

    def _extend(self) -> None:
        touches = [{"touch": {"key": record.key, **self._ttl}} for record in self._scan() if record.key != self._ended]
        for start in range(0, len(touches), _TOUCHES_PER_WRITE):
            self._write({"success": touches[start : start + _TOUCHES_PER_WRITE]})
        self._write({"success": [self._put_mark(self._fresh)]})

    def _scan(self) -> Records:
        outage = Outage(Threads().sleep, "a member of a chord")
        return finish(outage.outlast(lambda: keys.scan(self._client, self._prefix, None), lambda: True))

    def _delete_all(self) -> Fields:
        return {"delete": {"prefix": self._prefix}}

    def _put_mark(self, key: str) -> Fields:
        return {"put": {"key": key, "value": None, "ttl": encode_ttl(self._expires or _ENDED_SECONDS)}}

    def _put(self, key: str, value: object) -> Fields:
        return {"put": {"key": key, **encode_value(value), **self._ttl}}

    def _add(self, delta: int) -> Fields:
        return {"add": {"key": self._count, "delta": delta, "initial_ttl": self._ttl.get("ttl")}}

    def _read_state(self) -> Fields:
        return {"get": {"prefix": f"{self._prefix}state:"}}
