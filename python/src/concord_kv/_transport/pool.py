"""What a handle has in one process: its connections, the endpoint that it uses, its cache and its write ids."""

import os
from collections.abc import Sequence
from typing import Protocol

from .._drivers import Driver
from .._errors import Error, is_outdated
from .._values import Fields
from .breaker import Breaker
from .cache import Cache
from .connection import Connection, Endpoint
from .messages import Response
from .semaphore import Semaphore
from .write_ids import WriteIds

# Long polls and renewals do not count.
REQUESTS_MAX = 64
_CONFLICT_QUEUES = 32


class Held(Protocol):
    """A lease that the handle has to release."""

    def end(self) -> bool:
        """Stops the renewals at once. Returns whether the caller is the one to revoke it."""

    async def revoke(self, driver: Driver, timeout: float) -> bool:
        """Tells the store. Returns false if that says that the lease held nothing any more."""


class Pool:
    def __init__(self, driver: Driver, endpoints: Sequence[Endpoint]) -> None:
        self.pid = os.getpid()
        self.endpoints = endpoints
        self.endpoint = endpoints[0]
        self.is_closed = False
        # Whether it still sends releases when it is closed. Those can start the program of a directory.
        self.sends_releases = True
        # Until then, a foreign answer probably means a wrong address.
        self.has_answered = False
        self.breaker = Breaker()
        self.cache = None if self.endpoint.is_remote else Cache(self.endpoint.name)
        # Until then, concurrent gets share no request, because they have met large values.
        self.joins_gets_from = 0.0
        self.write_ids = WriteIds()
        self.requests = Semaphore(driver, REQUESTS_MAX)
        self.conflicts = [Semaphore(driver, 1) for _ in range(_CONFLICT_QUEUES)]
        self.leases: set[Held] = set()
        # Threads change these only by single operations, which are atomic.
        self._idle: dict[Endpoint, list[Connection]] = {endpoint: [] for endpoint in endpoints}
        self._polls: dict[Connection, Endpoint] = {}

    def take_idle(self, endpoint: Endpoint, must_work: bool = False) -> Connection | None:
        try:
            connection = self._idle[endpoint].pop()
        except IndexError:
            return None
        if must_work and connection.is_broken():
            connection.close()
            self._disconnect(endpoint)
            return None
        return connection

    def note_poll(self, endpoint: Endpoint, connection: Connection) -> None:
        self._polls[connection] = endpoint

    def data_of(self, response: Response) -> Fields:
        try:
            data = response.data(self.has_answered)
        except Error as error:
            # Only the errors of a node have this detail.
            self.has_answered |= "retryable" in error.details and not is_outdated(error)
            raise
        self.has_answered = True
        return data

    def give_back(self, endpoint: Endpoint, connection: Connection) -> None:
        self._polls.pop(connection, None)
        idle = self._idle[endpoint]
        if connection.is_reusable and len(idle) < REQUESTS_MAX:
            idle.append(connection)
        else:
            connection.close()
        if self.is_closed:
            self._disconnect(endpoint)

    def fail_over(self, failed: Endpoint) -> None:
        self._disconnect(failed)
        if self.choose_next(failed):
            # A long poll cannot tell a silent server from one without news.
            self._interrupt_polls(failed)

    def choose_next(self, used: Endpoint) -> bool:
        """Returns false if there is no other endpoint, or if another call has changed it already."""
        if self.endpoint is not used or len(self.endpoints) == 1:
            return False
        self.endpoint = self.endpoints[(self.endpoints.index(used) + 1) % len(self.endpoints)]
        return True

    def close(self) -> None:
        self.is_closed = True
        self.close_idle()
        for endpoint in self.endpoints:
            self._interrupt_polls(endpoint)

    def close_idle(self) -> None:
        if self.cache:
            self.cache.clear()
        for endpoint in self.endpoints:
            self._disconnect(endpoint)

    def _disconnect(self, endpoint: Endpoint) -> None:
        # Another store may answer next.
        self.write_ids.forget_position()
        while connection := self.take_idle(endpoint):
            connection.close()

    def _interrupt_polls(self, endpoint: Endpoint) -> None:
        for connection, polled in self._polls.copy().items():
            if polled is endpoint:
                connection.interrupt()
