"""A cache for Django: set `BACKEND` to `"concord_kv.django.cache.Cache"`, and `LOCATION` to the URI of a store.

Its keys belong to a tenant, whose quota bounds it. An outage raises an error, unless `IGNORE_EXCEPTIONS` is set.
"""

import functools
from collections.abc import Iterable, Mapping, Sequence
from datetime import timedelta
from typing import Any

from asgiref.sync import sync_to_async
from django.core.cache.backends.base import DEFAULT_TIMEOUT, MEMCACHE_MAX_KEY_LENGTH, BaseCache

from .._client import Client
from .._drivers import Driver, Operation, T
from .._drivers.threads import Threads, finish
from .._errors import Error
from .._operations.outages import is_outage
from .._times import LONGEST_SECONDS, seconds
from .._transport.call import Call
from .._transport.messages import Request
from .._transport.scope import Scope
from ._configuration import Configuration, ignores_exceptions, register_check, report_options, report_settings
from ._entries import MISSING, Entries, encode
from ._locks import Lock
from ._tenant import Tenant

__all__ = ["Cache"]

register_check()


class _PatientClient(Client):
    """Waits if the tenant has a limit of requests. Callers of a cache expect no such error."""

    def call(self, request: Request, scope: Scope | None = None, driver: Driver | None = None) -> Call:
        request.outlasts_throttling = True
        return super().call(request, scope, driver)


@functools.lru_cache(maxsize=64)
def _open(configuration: Configuration) -> Entries:
    """Django makes a `Cache` for each thread, greenlet or request. They share their connections."""
    client = _PatientClient(configuration.store(), Threads(), fails_fast=True)
    report_settings()
    quotas = {it.tenant: it.max_bytes or 0 for it in [*configuration.neighbours().values(), configuration]}
    return Entries(client, Tenant(client, configuration.tenant, configuration.max_bytes, sum(quotas.values())))


class Cache(BaseCache):
    """Stores each entry under one key. Django documents the methods.

    Args:
        location: The URI of the store, or a list with the URIs of its nodes.
        params: The settings of the cache. Its `OPTIONS` are `TENANT`, `MAX_BYTES` and `IGNORE_EXCEPTIONS`. It refuses
            a serializer other than pickle, and logs the names of other options.
    """

    def __init__(self, location: str | Sequence[str], params: dict[str, Any]) -> None:
        super().__init__(params)
        self._entries = _open(Configuration.of(location, params))
        self._ignores_exceptions = ignores_exceptions(params)
        report_options(params)

    def _run(self, operation: Operation[T], ignored: Any = None) -> T:
        """Returns `ignored` for an error that `IGNORE_EXCEPTIONS` covers."""
        try:
            return finish(operation)
        except Error as error:
            if error.code == "forbidden":
                raise self._entries.tenant.explain(error) from None
            if not (self._ignores_exceptions and (is_outage(error) or error.code == "quota_exceeded")):
                raise
            self._entries.log_ignored(error)
            result: T = ignored
            return result

    def _key(self, key: Any, version: int | None) -> str:
        return self._entries.key(self.make_and_validate_key(key, version))

    def validate_key(self, key: str) -> None:
        """Skips Django's check for keys that surely pass it. It would take a quarter of the time of `get_many`."""
        if len(key) > MEMCACHE_MAX_KEY_LENGTH or " " in key or not key.isprintable():
            super().validate_key(key)

    def get_backend_timeout(self, timeout: Any = DEFAULT_TIMEOUT) -> float | None:
        """Returns the seconds that an entry lasts: 0 if it is not stored, and None if it does not expire."""
        if timeout is DEFAULT_TIMEOUT:
            timeout = self.default_timeout
        if timeout is None:
            return None
        if isinstance(timeout, timedelta):
            timeout = timeout.total_seconds()
        elif not isinstance(timeout, int):
            # Django's cache for Redis also takes a Decimal, or the text of a variable.
            timeout = float(timeout)
        return None if timeout > LONGEST_SECONDS else seconds(float(max(timeout, 0)))

    def get(self, key: Any, default: Any = None, version: int | None = None) -> Any:
        value = self._run(self._entries.get(self._key(key, version)), MISSING)
        return default if value is MISSING else value

    def get_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        names = {self._key(key, version): key for key in keys}
        return {names[key]: value for key, value in self._run(self._entries.get_many(list(names)), {}).items()}

    def set(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> None:
        self._set([(key, value)], timeout, version)

    def set_many(
        self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[Any]:
        return self._set(data.items(), timeout, version)

    def _set(self, items: Iterable[tuple[Any, Any]], timeout: Any, version: int | None) -> list[Any]:
        named = {self._key(key, version): (key, encode(value)) for key, value in items}
        ttl = self.get_backend_timeout(timeout)
        if ttl == 0:
            self._run(self._entries.delete_many(list(named)))
            return []
        failed = self._run(self._entries.set_many({key: stored for key, (_, stored) in named.items()}, ttl), named)
        return [named[key][0] for key in failed]

    def add(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        key, stored, ttl = self._key(key, version), encode(value), self.get_backend_timeout(timeout)
        if ttl == 0:
            return not self._run(self._entries.exists(key), True)
        return self._run(self._entries.add(key, stored, ttl))

    def touch(self, key: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        key, ttl = self._key(key, version), self.get_backend_timeout(timeout)
        return self._run(self._entries.delete(key) if ttl == 0 else self._entries.touch(key, ttl))

    def incr(self, key: Any, delta: int = 1, version: int | None = None) -> int:
        total: int = self._run(self._entries.increment(self._key(key, version), delta))
        if total is MISSING:
            raise ValueError(f"Key '{key}' not found")
        return total

    def incr_version(self, key: Any, delta: int = 1, version: int | None = None) -> int:
        """Unlike Django's own, it keeps the timeout."""
        version = self.version if version is None else version
        if self._run(self._entries.move(self._key(key, version), self._key(key, version + delta))) is False:
            raise ValueError(f"Key '{key}' not found")
        return version + delta

    def lock(
        self,
        key: Any,
        version: int | None = None,
        timeout: float | None = None,
        sleep: float = 0.1,
        blocking: bool = True,
        blocking_timeout: float | None = None,
        thread_local: bool = True,
    ) -> Lock:
        """Returns a lock with `acquire`, `release`, `locked` and `owned`, which is also a context manager.

        Args:
            key: The name of the lock. It is no entry of the cache.
            version: The version of the key.
            timeout: The seconds after which the lock ends. Without it, the lock is held while its process lives.
            sleep: Has no effect, because waiting clients queue in the store.
            blocking: Whether `acquire` waits.
            blocking_timeout: How long it waits. `None` is without limit.
            thread_local: False lets another thread release the lock.
        """
        tenant = self._entries.tenant
        name = f"{tenant.id}#{self._key(key, version).removeprefix(tenant.prefix)}"
        return Lock(self._entries.client, tenant, name, timeout, blocking, blocking_timeout, thread_local)

    def delete(self, key: Any, version: int | None = None) -> bool:
        return self._run(self._entries.delete(self._key(key, version)))

    def delete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        self._run(self._entries.delete_many([self._key(key, version) for key in keys]))

    def clear(self) -> None:
        self._run(self._entries.clear())

    # Django's own versions of these go key by key, and its `aincr` is not atomic. They need a thread like the others,
    # because pickling a query set uses the database.

    async def aincr(self, key: Any, delta: int = 1, version: int | None = None) -> int:
        return await sync_to_async(self.incr)(key, delta, version)

    async def aincr_version(self, key: Any, delta: int = 1, version: int | None = None) -> int:
        return await sync_to_async(self.incr_version)(key, delta, version)

    async def aget_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        return await sync_to_async(self.get_many)(keys, version)

    async def aset_many(
        self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[Any]:
        return await sync_to_async(self.set_many)(data, timeout, version)

    async def adelete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        await sync_to_async(self.delete_many)(keys, version)
