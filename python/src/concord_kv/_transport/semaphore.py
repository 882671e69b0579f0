"""A fair semaphore that threads, greenlets and the tasks of several event loops can share."""

import threading
from collections import OrderedDict

from .._drivers import Driver, Flag


class Semaphore:
    def __init__(self, driver: Driver, permits: int) -> None:
        self._driver = driver
        self._free = permits
        self._waiters: OrderedDict[Flag, None] = OrderedDict()
        # Reentrant, because a signal handler may use the store.
        self._lock = threading.RLock()

    async def acquire(self, timeout: float) -> bool:
        with self._lock:
            if self._free > 0:
                self._free -= 1
                return True
            waiter = self._driver.flag()
            self._waiters[waiter] = None
        try:
            await waiter.wait(timeout)
        except BaseException:
            if self._leave(waiter):
                self.release()
            raise
        return self._leave(waiter)

    def release(self) -> None:
        with self._lock:
            if not self._waiters:
                self._free += 1
                return
            waiter, _ = self._waiters.popitem(last=False)
        waiter.set()

    def _leave(self, waiter: Flag) -> bool:
        """Returns whether the waiter was given a permit."""
        with self._lock:
            has_permit = waiter not in self._waiters
            self._waiters.pop(waiter, None)
            return has_permit
