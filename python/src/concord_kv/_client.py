"""What operations use to reach the store. It connects at its first use, and again in each forked child."""

import os
import weakref
from collections.abc import Iterable

from ._drivers import Driver, Operation
from ._errors import Error
from ._settings import Settings
from ._times import steady_clock
from ._transport.call import Call, first_read_timeout, token_line
from ._transport.connection import Timeouts
from ._transport.directory import Directory
from ._transport.messages import Request, encode_request
from ._transport.pool import Held, Pool
from ._transport.scope import Scope
from ._transport.write_ids import READ_POSITION
from ._values import Fields

# An exception that is under way, such as Ctrl-C, waits at most this long for a release.
HURRIED_SECONDS = 2


class Client:
    def __init__(self, settings: Settings, driver: Driver, *, fails_fast: bool = False) -> None:
        self.driver = driver
        self._fails_fast = fails_fast
        self.use(settings)
        _clients.add(weakref.ref(self, _clients.discard))

    def use(self, settings: Settings) -> None:
        """Sends all further calls to this store."""
        self.settings = settings
        self._pool = Pool(self.driver, settings.endpoints)

    def pool(self) -> Pool:
        """Compares the process id, because a server such as uWSGI forks without Python's hooks."""
        pool = self._pool
        if pool.pid != os.getpid():
            self.use(self.settings)
            self._pool.is_closed = pool.is_closed
            self._pool.has_answered = pool.has_answered
            pool.close_idle()
        return self._pool

    def call(self, request: Request, scope: Scope | None = None, driver: Driver | None = None) -> Call:
        """With another driver than that of the handle, the request must be urgent."""
        if self._fails_fast:
            request.fails_fast = True
        return Call(self.pool(), driver or self.driver, request, request.timeout or self.settings.timeout, scope)

    def send(self, request: Request, scope: Scope | None = None) -> Operation[Fields]:
        return self.call(request, scope).run()

    async def read(self, path: str, pool: Pool | None = None) -> Fields:
        """Has the result of a call, but builds one only if an attempt on an idle connection fails (ADR 125).

        A caller that has not waited since `pool()` can pass its result, which saves a system call.
        """
        pool = pool or self.pool()
        endpoint = pool.endpoint
        timeout = self.settings.timeout
        began = steady_clock()
        timeouts = Timeouts(began + timeout, first_read_timeout(endpoint, timeout))
        may_send = not (pool.is_closed or (self._fails_fast and pool.breaker.is_open()))
        holder = object()
        try:
            has_permit = may_send and pool.requests.try_acquire(holder, timeouts.deadline)
            if has_permit and (connection := pool.take_idle(endpoint)):
                token = endpoint.token_file.token if endpoint.token_file else ""
                headers = endpoint.headers + token_line(endpoint, token) if token else endpoint.headers
                try:
                    try:
                        request = encode_request("GET", endpoint.base_path, path, headers)
                        response = await connection.exchange(self.driver, request, timeouts, None, keeps_headers=False)
                    finally:
                        pool.give_back(endpoint, connection)
                    data = pool.data_of(response)
                    pool.breaker.close()
                    return data
                except (OSError, Error) as failure:
                    call = self.call(Request("GET", path))
                    if not await call.take_over(pool, endpoint, token, began, failure):
                        raise
                return await call.attempt_until_result()
        finally:
            pool.requests.release(holder)
        return await self.call(Request("GET", path)).run()

    def write(self, method: str, path: str, body: Fields | None = None) -> Operation[Fields]:
        return self.call(Request(method, path, body, is_write=True)).run()

    async def reserve_write_id(self) -> str:
        """Returns the id for a write that follows soon."""
        pool = self.pool()
        if pool.write_ids.needs_position(pool.endpoint):
            call = self.call(Request("GET", READ_POSITION.path))
            answer = await call.run()
            pool.write_ids.note_position(call.endpoint, answer)
        return pool.write_ids.next()

    async def release(self, leases: Iterable[Held], timeout: float | None = None) -> bool:
        """Ends leases, even if the caller is cancelled. Returns false if one of them held nothing any more."""
        ended = [lease for lease in leases if lease.end()]
        if not ended:
            return False
        return await self.driver.shield(self._revoke(ended, timeout))

    async def close(self) -> None:
        pool = self.pool()
        pool.close()
        try:
            await self.release(pool.leases.copy())
        finally:
            for endpoint in pool.endpoints:
                if isinstance(endpoint, Directory):
                    endpoint.close()

    async def _revoke(self, leases: list[Held], timeout: float | None) -> bool:
        timeout = timeout or min(self.settings.timeout, HURRIED_SECONDS)
        return all([await lease.revoke(self.driver, timeout) for lease in leases])


_clients: set[weakref.ref[Client]] = set()


def all_clients() -> list[Client]:
    return [client for reference in _clients.copy() if (client := reference())]


def _drop_inherited_connections() -> None:
    """A child that never uses a handle must not keep the program running."""
    for client in all_clients():
        client.pool()


os.register_at_fork(after_in_child=_drop_inherited_connections)
