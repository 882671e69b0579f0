"""What a handle has in one process: its connections, the endpoint that it uses, and its write ids."""

import os
from collections.abc import Callable, Sequence

from .._drivers import Driver, Operation
from .connection import Connection, Endpoint, Timeouts
from .messages import Request
from .semaphore import Semaphore
from .write_ids import WriteIds

# Long polls and renewals do not count.
REQUESTS_MAX = 64
_CONFLICT_QUEUES = 32


class Pool:
    def __init__(self, driver: Driver, endpoints: Sequence[Endpoint]) -> None:
        self.pid = os.getpid()
        self.driver = driver
        self.endpoints = endpoints
        self.endpoint = endpoints[0]
        self.is_closed = False
        self.write_ids = WriteIds()
        self.requests = Semaphore(driver, REQUESTS_MAX)
        self.conflicts = [Semaphore(driver, 1) for _ in range(_CONFLICT_QUEUES)]
        # What `close` of the handle has to release.
        self.releases: set[Callable[[], Operation[object]]] = set()
        # Threads change these only by single operations, which are atomic.
        self._idle: dict[Endpoint, list[Connection]] = {endpoint: [] for endpoint in endpoints}
        self._polls: dict[Connection, Endpoint] = {}

    async def take(self, endpoint: Endpoint, request: Request, timeouts: Timeouts) -> Connection:
        connection = self._take_idle(endpoint)
        if connection and request.is_write and connection.is_broken():
            connection.close()
            connection = None
            self._disconnect(endpoint)
        connection = connection or await endpoint.connect(self.driver, timeouts)
        if request.wait:
            self._polls[connection] = endpoint
        return connection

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
        if self.endpoint is failed and len(self.endpoints) > 1:
            self.endpoint = self.endpoints[(self.endpoints.index(failed) + 1) % len(self.endpoints)]
            # A long poll cannot tell a silent server from one without news.
            self._interrupt_polls(failed)

    def close(self) -> None:
        self.is_closed = True
        self.close_idle()
        for endpoint in self.endpoints:
            self._interrupt_polls(endpoint)

    def close_idle(self) -> None:
        for endpoint in self.endpoints:
            self._disconnect(endpoint)

    def _take_idle(self, endpoint: Endpoint) -> Connection | None:
        try:
            return self._idle[endpoint].pop()
        except IndexError:
            return None

    def _disconnect(self, endpoint: Endpoint) -> None:
        # Another store may answer next.
        self.write_ids.forget_position()
        while connection := self._take_idle(endpoint):
            connection.close()

    def _interrupt_polls(self, endpoint: Endpoint) -> None:
        for connection, polled in self._polls.copy().items():
            if polled is endpoint:
                connection.interrupt()
