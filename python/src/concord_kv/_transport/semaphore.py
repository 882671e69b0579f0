"""A fair semaphore that threads, greenlets and the tasks of several event loops can share.

A signal handler can raise an exception between any two lines, also just before a release. So each permit names its
holder, and expires.

While nobody waits, no lock is taken. The limit still holds: `try_acquire` enters its holder before it looks for waiters
and counts, and `_admit` enters a holder before it removes the waiter. So one of them always sees the other.
"""

import threading
from collections import OrderedDict

from .._drivers import Driver, Flag
from .._times import steady_clock


class Semaphore:
    def __init__(self, driver: Driver, permits: int) -> None:
        self._driver = driver
        self._permits = permits
        # With the times at which their permits expire.
        self._holders: dict[object, float] = {}
        self._waiters: OrderedDict[object, tuple[Flag, float]] = OrderedDict()
        # Reentrant, because a signal handler may use the store.
        self._lock = threading.RLock()

    def try_acquire(self, holder: object, expires_at: float) -> bool:
        """Does the same as `acquire`, without a wait."""
        self._holders[holder] = expires_at
        if not self._waiters and len(self._holders) <= self._permits:
            return True
        self.release(holder)
        return False

    async def acquire(self, holder: object, timeout: float, expires_at: float) -> bool:
        """Returns whether the holder has a permit. Call `release` after any result, also after an exception."""
        with self._lock:
            if self.try_acquire(holder, expires_at):
                return True
            admitted = self._driver.flag()
            self._waiters[holder] = admitted, expires_at
            self._drop_expired()
            self._admit()
        await admitted.wait(timeout)
        return holder in self._holders

    def release(self, holder: object) -> None:
        # A holder without a permit needs the lock, because another thread may be admitting it.
        if self._holders.pop(holder, None) is not None and not self._waiters:
            return
        with self._lock:
            self._holders.pop(holder, None)
            if self._waiters:
                self._waiters.pop(holder, None)
                self._admit()

    def _drop_expired(self) -> None:
        now = steady_clock()
        for holder, expires_at in self._holders.copy().items():
            if expires_at < now:
                self._holders.pop(holder, None)

    def _admit(self) -> None:
        while self._waiters and len(self._holders) < self._permits:
            holder, (admitted, expires_at) = next(iter(self._waiters.items()))
            self._holders[holder] = expires_at
            self._waiters.pop(holder, None)
            admitted.set()
