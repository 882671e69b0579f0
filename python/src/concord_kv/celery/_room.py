"""How full the store is. New tasks are refused before its limit, so that workers have room to finish the others."""

import functools
from typing import NamedTuple

from .._client import Client
from .._errors import Error
from .._log import log
from .._times import steady_clock
from ._store import count_keys, read

# The parts of the limit up to which tasks are accepted: new ones, and those of a running task or of a begun group.
NEW_WORK = 7 / 8
BEGUN_WORK = 15 / 16
# The store is near its limit if this many further messages of a size would take it beyond this part.
_NEAR_MESSAGES = 64
_NEAR_PART = 13 / 16
# Links at the end of a queue stay until their batch ends, so they must leave room for its results and its groups.
# Above the first part of the limit, the messages in all queues together may take the second one.
_BACKLOG_FROM_PART = 1 / 8
_BACKLOG_PART = 1 / 16
# A process reads the size again after this time, or when it has sent this part of the limit.
_READ_SECONDS = 1
_READ_PART = 256
_REFUSED_SECONDS = 60


class Size(NamedTuple):
    data: int
    limit: int


class Need(NamedTuple):
    """A write of this size, which is accepted below a part of the limit."""

    part: float
    size: int

    def lacks(self, store: Size) -> float:
        """Returns the bytes that must go for it. The store lets a write exceed its limit by an eighth."""
        beyond_part = store.data - store.limit * self.part
        return beyond_part if beyond_part >= 0 or self.part < 1 else store.data + self.size - store.limit * 9 / 8


class Room:
    """Threads share it without a lock. A race only repeats a request, or delays one by a write."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self.size: Size | None = None
        # When a write of a task was first refused, unless another one has succeeded since.
        self.full_since: float | None = None
        self._sent = 0
        # The jobs of all queues. This count is as old as the size, at most.
        self._jobs: int | None = None
        self._next_read = 0.0
        self._refused_until = 0.0

    def read(self) -> Size | None:
        """Returns `None` if the store has no limit, or does not tell this token."""
        if steady_clock() < self._refused_until:
            return None
        try:
            answer = read(self._client, "/cluster/limit")
        except Error as error:
            if error.code != "forbidden":
                raise
            if not self._refused_until:
                log.warning(
                    "the token may not read the size of the store, so tasks and results can fill it, and tasks then "
                    "fail: allow `read` for `@celery:*`"
                )
            answer, self._refused_until = {"limit_bytes": None}, steady_clock() + _REFUSED_SECONDS
        size = Size(answer["data_bytes"], answer["limit_bytes"]) if answer["limit_bytes"] else None
        self.size, self._sent, self._next_read = size, 0, steady_clock() + _READ_SECONDS
        self._jobs = None
        return size

    def has(self, need: Need) -> bool:
        """Whether the data is below its part of the limit. It counts the bytes of the write that follows."""
        size = self.size
        if self._is_outdated() or (size and size.data >= size.limit * need.part):
            size = self.read()
        self._sent += need.size
        return size is None or size.data < size.limit * need.part

    def is_near_limit(self, message_bytes: int, holds_chord_open: bool) -> bool:
        """Whether messages of this size must not accumulate. It counts the bytes of the write that follows."""
        size = self.read() if self._is_outdated() else self.size
        self._sent += message_bytes
        if size is None:
            # A store that hides its size may be nearly full.
            return steady_clock() < self._refused_until
        if size.data + _NEAR_MESSAGES * message_bytes > size.limit * _NEAR_PART:
            return True
        if size.data <= size.limit * _BACKLOG_FROM_PART:
            return False
        # The size of the message says nothing about the parts that its chord has stored.
        return holds_chord_open or self._count_jobs() * message_bytes > size.limit * _BACKLOG_PART

    def note_full(self, seconds: float) -> float:
        """Returns since when the store is full. Tasks share that wait, or the queues would hardly drain."""
        if self.full_since is None or steady_clock() > self.full_since + 2 * seconds:
            self.full_since = steady_clock()
        return self.full_since

    def refusal(self) -> Error:
        data, limit = self.size or (0, 0)
        return Error(
            "quota_exceeded",
            f"the store has {data} of {limit} bytes, and keeps the rest for tasks that it has accepted: let workers "
            "empty the queues, store fewer results, delete other data, or raise the limit with `concord cluster limit`",
        )

    def _count_jobs(self) -> int:
        """A job has two keys. The store leaves out those that the token may not read."""
        jobs = self._jobs
        if jobs is None:
            jobs = self._jobs = count_keys(self._client, "@queue:") // 2
        return jobs

    def _is_outdated(self) -> bool:
        size = self.size
        return steady_clock() >= self._next_read or (size is not None and self._sent > size.limit // _READ_PART)


@functools.lru_cache(maxsize=8)
def room_of(client: Client) -> Room:
    return Room(client)
