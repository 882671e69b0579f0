"""Renews the leases of all queues of a channel, in one thread of the operating system."""

import math

from .._client import Client
from .._drivers.native import native_threads
from .._operations.claims import WorkerLease
from .._operations.outages import Outage
from .._times import steady_clock
from .._transport.scope import Scope

# How soon it notices a new or a released lease.
_LOOK_SECONDS = 0.5


class Renewals:
    def __init__(self, client: Client) -> None:
        self._pool = client.pool()
        self._driver = native_threads()
        self._scope = Scope(self._driver)
        # When each lease is renewed next. Threads share it without a lock, because gevent replaces those.
        self._due: dict[WorkerLease, float] = {}
        self._trusted_until = math.inf
        self._has_started = False

    def add(self, lease: WorkerLease) -> None:
        lease.register()
        self._due[lease] = lease.next_renewal()
        if not self._has_started:
            self._has_started = True
            self._driver.spawn(self._run(), "concord-lease")

    def are_alive(self) -> bool:
        """Reads the clock, because the renewals may not have been able to run."""
        return steady_clock() < self._trusted_until

    def close(self) -> None:
        self._scope.end()

    async def _run(self) -> None:
        outage = Outage(self._scope.pause, "the renewal of a consumer of Celery")
        while not self._scope.is_over():
            due = self._live_leases()
            lease = min(due, key=due.__getitem__, default=None)
            pause = math.inf if lease is None else due[lease] - steady_clock()
            if lease is None or pause > 0:
                await self._scope.pause(min(pause, _LOOK_SECONDS))
            elif error := await lease.try_renewal():
                # The other leases come first, so that one refusal cannot end them all.
                self._due[lease] = steady_clock()
                await outage.pause(error)
            else:
                self._due[lease] = lease.next_renewal()
                outage.end()

    def _live_leases(self) -> dict[WorkerLease, float]:
        """Forgets the leases that were released, and notes until when the others are certainly alive."""
        for lease in self._due.copy().keys() - self._pool.leases.copy():
            del self._due[lease]
        due = self._due.copy()
        live = {lease: time for lease, time in due.items() if not lease.scope.is_over()}
        trusted_until = min((lease.trusted_until() for lease in live), default=math.inf)
        self._trusted_until = trusted_until if len(live) == len(due) else -math.inf
        return live
