"""What operations use to reach the store. It connects at its first use, and again in each forked child."""

import os
import weakref

from ._drivers import Driver, Operation
from ._settings import Settings
from ._transport.call import Call
from ._transport.messages import Request
from ._transport.pool import Pool
from ._transport.scope import Scope
from ._values import Fields


class Client:
    def __init__(self, settings: Settings, driver: Driver) -> None:
        self.settings = settings
        self.driver = driver
        self._pool = Pool(driver, settings.endpoints)
        _clients.add(weakref.ref(self, _clients.discard))

    def pool(self) -> Pool:
        """Compares the process id, because a server such as uWSGI forks without Python's hooks."""
        pool = self._pool
        if pool.pid != os.getpid():
            self._pool = Pool(self.driver, self.settings.endpoints)
            self._pool.is_closed = pool.is_closed
            pool.close_idle()
        return self._pool

    def call(self, request: Request, scope: Scope | None = None) -> Call:
        return Call(self.pool(), request, request.timeout or self.settings.timeout, scope)

    def send(self, request: Request, scope: Scope | None = None) -> Operation[Fields]:
        return self.call(request, scope).run()

    def read(self, path: str) -> Operation[Fields]:
        return self.call(Request("GET", path)).run()

    def write(self, method: str, path: str, body: Fields | None = None) -> Operation[Fields]:
        return self.call(Request(method, path, body, is_write=True)).run()

    async def close(self) -> None:
        pool = self.pool()
        try:
            for release in pool.releases.copy():
                await release()
        finally:
            pool.close()


_clients: set[weakref.ref[Client]] = set()


def _drop_inherited_connections() -> None:
    """A child that never uses a handle must not keep the program running."""
    for reference in _clients.copy():
        if client := reference():
            client.pool()


os.register_at_fork(after_in_child=_drop_inherited_connections)
