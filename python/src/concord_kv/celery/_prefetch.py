"""The room that a channel has for further messages."""

import threading

# Without a prefetch count, this bounds the messages that wait for their consumer.
_UNDELIVERED_MAX = 128


class Prefetch:
    def __init__(self) -> None:
        self._changed = threading.Condition()
        # 0 means no limit.
        self._count = 0
        # A message is unacknowledged from its claim on.
        self._unacknowledged = 0
        self.undelivered = 0

    def set_count(self, count: int) -> None:
        with self._changed:
            self._count = count
            self._changed.notify_all()

    def room(self) -> int:
        room = _UNDELIVERED_MAX - self.undelivered
        return max(min(room, self._count - self._unacknowledged) if self._count else room, 0)

    def wait_for_room(self, timeout: float) -> bool:
        with self._changed:
            return bool(self._changed.wait_for(self.room, timeout))

    def take(self, count: int) -> None:
        self.free(unacknowledged=-count, undelivered=-count)

    def free(self, *, unacknowledged: int = 0, undelivered: int = 0) -> None:
        with self._changed:
            had_room = self.room()
            self._unacknowledged -= unacknowledged
            self.undelivered -= undelivered
            if self.room() and not had_room:
                self._changed.notify_all()
