"""Hands work from background threads to the thread that drains a connection, or to its event loop."""

import contextlib
import math
import os
import select
import threading
from collections import deque
from collections.abc import Callable

from .._drivers.threads import Threads, finish
from .._times import steady_clock

# Returns whether it has delivered a message. The feeds bound their number.
Item = Callable[[], bool]
_WAIT_SECONDS_MAX = 3600
# After this time, the event loop gets its turn, for example to pass on acknowledgements.
_DELIVERY_SECONDS = 0.002
# A connection counts as drained for this long after it was last, so that a claim can overlap a short callback.
ABSENCE_SECONDS = 0.5


class Inbox:
    """Its pipe is readable exactly while it has an item."""

    def __init__(self) -> None:
        self.has_event_loop = False
        # Whether the last callback has taken longer than `ABSENCE_SECONDS`.
        self.is_slow = False
        self._items: deque[Item] = deque()
        self._lock = threading.Lock()
        self._changed = threading.Condition(self._lock)
        self._is_closed = False
        # The threads that wait for an item, and those that run one.
        self._waiting = 0
        self._delivering = 0
        self._drained_at = -math.inf
        self._filled_at = -math.inf
        self._has_missed = False
        self.descriptor, self._writer = os.pipe()

    def put(self, items: list[Item]) -> None:
        with self._lock:
            if self._is_closed or not items:
                return
            was_empty = not self._items
            self._items.extend(items)
            if was_empty:
                self._filled_at = steady_clock()
                os.write(self._writer, b"\0")

    def is_drained(self) -> bool:
        """Whether a message would be delivered soon."""
        recently = steady_clock() - ABSENCE_SECONDS
        if self._waiting:
            return True
        if self._delivering and self.is_slow:
            return False
        if self._drained_at > recently:
            return True
        # An idle event loop gives no sign. A blocked one leaves its items.
        return self.has_event_loop and not self._delivering and (not self._items or self._filled_at > recently)

    def wait_until_drained(self, timeout: float) -> bool:
        if self.is_drained():
            return True
        with self._changed:
            return self._changed.wait_for(self.is_drained, timeout)

    def note_missed(self) -> None:
        """Notes that messages have returned to their queue. The next call waits for them, however short its timeout."""
        self._has_missed = True

    def deliver_one(self, timeout: float | None) -> bool:
        wait = math.inf if timeout is None else timeout
        deadline = steady_clock() + (max(wait, ABSENCE_SECONDS) if self._has_missed else wait)
        self._has_missed = False
        while not self._is_closed:
            if item := self._take():
                if self._run(item):
                    return True
            elif (left := deadline - steady_clock()) > 0:
                self._wait(min(left, _WAIT_SECONDS_MAX))
            else:
                break
        return False

    def deliver_some(self) -> None:
        """For the event loop, when the pipe is readable."""
        deadline = steady_clock() + _DELIVERY_SECONDS
        while item := self._take():
            self._run(item)
            if steady_clock() >= deadline:
                return

    def close(self) -> None:
        with self._lock:
            if self._is_closed:
                return
            self._is_closed = True
            self._items.clear()
        # This also wakes a thread that waits.
        for descriptor in (self._writer, self.descriptor):
            with contextlib.suppress(OSError):
                os.close(descriptor)

    def _take(self) -> Item | None:
        with self._lock:
            self._note_drained()
            if self._is_closed or not self._items:
                return None
            item = self._items.popleft()
            if not self._items:
                os.read(self.descriptor, 1)
            self._delivering += 1
            return item

    def _run(self, item: Item) -> bool:
        started = steady_clock()
        is_delivered = True
        try:
            is_delivered = item()
            return is_delivered
        finally:
            with self._lock:
                self._delivering -= 1
                if is_delivered:
                    self.is_slow = steady_clock() - started > ABSENCE_SECONDS
                self._note_drained()

    def _wait(self, timeout: float) -> None:
        with self._lock:
            self._waiting += 1
        try:
            finish(Threads().is_ready(self.descriptor, select.POLLIN, timeout))
        finally:
            with self._lock:
                self._waiting -= 1
                self._note_drained()

    def _note_drained(self) -> None:
        self._drained_at = steady_clock()
        self._changed.notify_all()
