"""The locks of a cache. Each is a lock of its tenant, with the calls that applications know from django-redis."""

import threading
from types import SimpleNamespace, TracebackType
from typing import Any

from .._client import Client
from .._drivers.threads import finish
from .._errors import Busy, Error, Lost
from .._names import name_segment
from .._operations import locks
from .._operations.locks import Holder
from .._times import steady_clock
from ._eviction import Writer
from ._tenant import Tenant

# A lock without a timeout ends this long after its process.
_TTL_SECONDS = 10
# A shorter lease could expire before its lock is acquired.
_TIMEOUT_SECONDS_MIN = 1


class Lock:
    """The result of `Cache.lock`. As a context manager, it raises `Busy` if it is not acquired."""

    def __init__(
        self,
        client: Client,
        tenant: Tenant,
        name: str,
        timeout: float | None,
        blocking: bool,
        wait: float | None,
        thread_local: bool,
    ) -> None:
        self._client = client
        self._tenant = tenant
        self._name = name
        self._timeout = max(timeout, _TIMEOUT_SECONDS_MIN) if timeout else None
        self._wait = wait
        self._local: Any = threading.local() if thread_local else SimpleNamespace()
        self._blocking = blocking

    def acquire(
        self, sleep: float | None = None, blocking: bool | None = None, blocking_timeout: float | None = None
    ) -> bool:
        """Returns whether it has the lock. `sleep` has no effect, because waiting clients queue in the store."""
        wait = self._wait if blocking_timeout is None else blocking_timeout
        waits = self._blocking if blocking is None else blocking
        try:
            self._local.holder = finish(self._acquire(wait if waits else 0))
        except Busy:
            return False
        except Error as error:
            if error.code == "forbidden":
                raise self._tenant.explain(error) from None
            raise
        return True

    def release(self) -> None:
        """Raises `Lost` if the lock was not held, or has ended."""
        holder: Holder | None = getattr(self._local, "holder", None)
        self._local.holder = None
        if holder is not None and not holder.scope.is_inherited():
            holder.end()
            if finish(holder.revoke(self._client.driver, self._client.settings.timeout)):
                return
        raise Lost("condition_failed", "the lock of the cache is not held: it was not acquired, or has expired")

    def locked(self) -> bool:
        """Returns whether any client holds the lock."""
        state = finish(self._client.read(f"/locks/{name_segment(self._name, 'the name of a lock')}"))
        return state["holder"] is not None

    def owned(self) -> bool:
        """Returns whether this object certainly holds the lock."""
        holder: Holder | None = getattr(self._local, "holder", None)
        if holder is None or holder.scope.is_inherited():
            return False
        return steady_clock() < holder.trusted_until() if self._timeout else holder.is_held()

    def __enter__(self) -> "Lock":
        if not self.acquire():
            raise Busy("condition_failed", "another client holds the lock of the cache")
        return self

    def __exit__(self, kind: type | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        try:
            self.release()
        except Lost:
            if error is None:
                raise

    async def _acquire(self, wait: float | None) -> Holder:
        started = steady_clock()
        holder = await Writer(self._client, self._tenant).with_room(
            lambda: locks.lock(self._client, self._name, self._timeout or _TTL_SECONDS, wait).enter()
        )
        if self._timeout:
            # As in Redis, the timeout begins now, and then ends the lock whatever its holder does.
            if steady_clock() - started > self._timeout / 100:
                await holder.try_renewal()
            holder.end()
        return holder
