"""The room that a channel has for further messages. Its queues take turns."""

import math
import threading
from collections import deque
from collections.abc import Callable

from .._times import steady_clock

# Without a prefetch count, this bounds the messages that wait for their consumer.
UNDELIVERED_MAX = 128
# How often a caller that waits for its turn asks whether it goes on.
_LOOK_SECONDS = 1


class Prefetch:
    def __init__(self) -> None:
        self._changed = threading.Condition()
        # 0 means no limit.
        self._count = 0
        # A message is unacknowledged from its reservation on.
        self._unacknowledged = 0
        self._undelivered = 0
        self._turns: deque[object] = deque()

    def set_count(self, count: int) -> None:
        with self._changed:
            self._count = count
            self._changed.notify_all()

    def wait_for_room(self, timeout: float, goes_on: Callable[[], bool]) -> int:
        """Returns the room, and reserves nothing."""
        with self._changed:
            self._changed.wait_for(lambda: self._room() or not goes_on(), timeout)
            return self._room()

    def reserve(self, wanted: int, timeout: float | None, goes_on: Callable[[], bool]) -> int:
        """Returns how many messages it has reserved room for. Callers get their turns in the order of arrival."""
        turn, deadline = object(), steady_clock() + (math.inf if timeout is None else timeout)
        with self._changed:
            self._turns.append(turn)
            try:
                while not (self._turns[0] is turn and self._room()):
                    left = deadline - steady_clock()
                    if left <= 0 or not goes_on():
                        return 0
                    self._changed.wait(min(left, _LOOK_SECONDS))
                granted = min(wanted, self._room())
                self._unacknowledged += granted
                self._undelivered += granted
                return granted
            finally:
                self._turns.remove(turn)
                if self._turns:
                    self._changed.notify_all()

    def free(self, *, unacknowledged: int = 0, undelivered: int = 0) -> None:
        with self._changed:
            had_room = self._room()
            self._unacknowledged -= unacknowledged
            self._undelivered -= undelivered
            if self._room() and not had_room:
                self._changed.notify_all()

    def wake(self) -> None:
        """Makes all waiting callers ask their `goes_on`."""
        with self._changed:
            self._changed.notify_all()

    def _room(self) -> int:
        room = UNDELIVERED_MAX - self._undelivered
        return max(min(room, self._count - self._unacknowledged) if self._count else room, 0)
