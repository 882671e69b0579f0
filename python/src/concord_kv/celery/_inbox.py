"""Hands work from background threads to the thread that drains a connection, or to its event loop."""

import contextlib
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


class Inbox:
    """Its pipe is readable exactly while it has an item."""

    def __init__(self) -> None:
        self._items: deque[Item] = deque()
        self._lock = threading.Lock()
        self._is_closed = False
        self.descriptor, self._writer = os.pipe()

    def put(self, items: list[Item]) -> None:
        with self._lock:
            if self._is_closed or not items:
                return
            was_empty = not self._items
            self._items.extend(items)
            if was_empty:
                os.write(self._writer, b"\0")

    def take(self) -> Item | None:
        with self._lock:
            if self._is_closed or not self._items:
                return None
            item = self._items.popleft()
            if not self._items:
                os.read(self.descriptor, 1)
            return item

    def deliver_one(self, timeout: float | None) -> bool:
        deadline = steady_clock() + timeout if timeout is not None else float("inf")
        while not self._is_closed:
            if item := self.take():
                if item():
                    return True
            elif (left := deadline - steady_clock()) > 0:
                finish(Threads().is_ready(self.descriptor, select.POLLIN, min(left, _WAIT_SECONDS_MAX)))
            else:
                break
        return False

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
