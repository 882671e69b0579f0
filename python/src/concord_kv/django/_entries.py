"""The entries of a cache, as keys of its tenant. This is the only module of the package that pickles."""

import binascii
import hashlib
import pickle
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from .._client import Client
from .._drivers import Operation
from .._errors import Error, OutcomeUnknown
from .._log import log
from .._operations import gets
from .._operations import keys as key_operations
from .._operations.conflicts import Conflict, until_committed
from .._times import encode_duration, steady_clock
from .._transport.messages import Request
from .._values import Fields, decode_value, encode_value
from ._eviction import TooLarge, Write, Writer
from ._tenant import NOTHING, Size, Tenant

# Stands for an absent entry, because None is a value.
MISSING = object()
# Each supported Python reads it.
_PICKLE_PROTOCOL = 5
_INTEGERS = range(-(2**63), 2**63)
_INTEGER_BYTES = 20
# As Base64, a larger value exceeds the largest request.
_VALUE_BYTES_MAX = 47 << 20
_BATCH = Size(keys=500, bytes=1 << 20)
# One batch takes at most this share of the quota, so that it evicts only a part of the cache.
_BATCH_SHARE = 4
_LOG_SECONDS = 10
# A copy costs less than a new hash with its options.
_EMPTY_DIGEST = hashlib.blake2s(digest_size=16)

Stored = int | bytes


def encode(value: object) -> Stored:
    """The store can add to integers of 64 bits. Subclasses, such as `bool`, must return with their type."""
    if type(value) is int and value in _INTEGERS:
        return value
    return pickle.dumps(value, _PICKLE_PROTOCOL)


def _decode(key: str, stored: object) -> Any:
    """A value that cannot be read is a miss, so that the application replaces it. A deploy can remove its class."""
    if type(stored) is int:
        return stored
    try:
        return pickle.loads(stored)  # type: ignore[arg-type]
    except Exception as error:
        _log_unreadable(key, error)
        return MISSING


def _log_unreadable(key: str, error: Exception) -> None:
    # The text of the error can quote the value.
    log.warning("the cache entry %s counts as absent, because unpickling raises %s", key, type(error).__name__)


def _size(key: str, stored: Stored) -> Size:
    return Size(1, len(key) + (len(stored) if isinstance(stored, bytes) else _INTEGER_BYTES))


def _parts(keys: list[str]) -> Iterator[list[str]]:
    return (keys[start : start + _BATCH.keys] for start in range(0, len(keys), _BATCH.keys))


class Entries:
    """Its methods take the results of `key`. A TTL is positive, or None for an entry that does not expire."""

    def __init__(self, client: Client, tenant: Tenant) -> None:
        self.tenant = tenant
        self.client = client
        self._writer = Writer(client, tenant)
        self._unlogged = 0
        self._next_log = 0.0

    def log_ignored(self, error: Error) -> None:
        """In an outage, every request of the application has such errors."""
        self._unlogged += 1
        if steady_clock() >= self._next_log:
            message = "IGNORE_EXCEPTIONS has turned %d errors of the cache %s into misses or lost writes: %s"
            log.warning(message, self._unlogged, self.tenant.id, error)
            self._unlogged, self._next_log = 0, steady_clock() + _LOG_SECONDS

    def key(self, name: str) -> str:
        """A name can have any length. That of a session is also a secret, while keys appear in logs and errors."""
        digest = _EMPTY_DIGEST.copy()
        digest.update(name.encode("utf-8", "surrogatepass"))
        return self.tenant.prefix + digest.hexdigest()

    async def get(self, key: str) -> Any:
        stored = await gets.get(self.client, key, MISSING)
        return MISSING if stored is MISSING else _decode(key, stored)

    async def exists(self, key: str) -> bool:
        return await key_operations.find(self.client, key) is not None

    async def get_many(self, keys: list[str]) -> dict[str, Any]:
        def read(part: list[str]) -> Operation[Fields]:
            return self.client.send(Request("POST", "/kv/bulk/get", {"keys": part}))

        values = {}
        for key, found in (await key_operations.find_many(keys, read)).items():
            # Most entries are pickled. Two calls for each of them would take a tenth of the time.
            if found.get("format") == "binary":
                try:
                    values[key] = pickle.loads(binascii.a2b_base64(found["value"]))
                except Exception as error:
                    _log_unreadable(key, error)
            elif (value := _decode(key, decode_value(found))) is not MISSING:
                values[key] = value
        return values

    async def set_many(self, values: Mapping[str, Stored], ttl: float | None) -> list[str]:
        """Returns the keys whose values can never fit. Their old values are deleted, because they are outdated."""
        written: list[str] = []
        try:
            return await self._set_in_parts(values, ttl, written)
        except Error as error:
            if not written or error.may_have_written:
                raise
            message = f"{len(written)} of {len(values)} entries were written before this error: {error.message}"
            raise OutcomeUnknown(error.code, message, {**error.details, "may_have_written": True}) from error

    async def _set_in_parts(self, values: Mapping[str, Stored], ttl: float | None, written: list[str]) -> list[str]:
        failed: list[str] = []
        done = 0
        try:
            for batch in self._batches(values):
                failed += await self._set(batch, ttl, written)
                done += len(batch)
        except Error as error:
            if error.code == "quota_exceeded":
                # Django's session engine only logs this error. A full store accepts a deletion.
                await self.delete_many([*failed, *list(values)[done:]])
            raise
        await self.delete_many(failed)
        return failed

    def _batches(self, values: Mapping[str, Stored]) -> Iterator[dict[str, Stored]]:
        """Before the first write of a process, the quota is unknown, so that write has one entry."""
        batch: dict[str, Stored] = {}
        size = NOTHING
        for key, stored in values.items():
            size += _size(key, stored)
            if batch and not (size.fits(_BATCH) and size.fits(self.tenant.quota // _BATCH_SHARE)):
                yield batch
                batch, size = {}, _size(key, stored)
            batch[key] = stored
        if batch:
            yield batch

    async def _set(self, batch: dict[str, Stored], ttl: float | None, written: list[str]) -> list[str]:
        try:
            await self._put(batch, ttl)
        except TooLarge:
            if len(batch) > 1:
                return [failed for key in batch for failed in await self._set({key: batch[key]}, ttl, written)]
            self._warn_of(*batch.items())
            return list(batch)
        written.extend(batch)
        return []

    async def add(self, key: str, stored: Stored, ttl: float | None) -> bool:
        try:
            return await self._put({key: stored}, ttl, [{"key": key, "exists": False}])
        except TooLarge:
            self._warn_of((key, stored))
            return False

    async def _put(self, values: dict[str, Stored], ttl: float | None, compare: Iterable[Fields] = ()) -> bool:
        size = sum((_size(*item) for item in values.items()), NOTHING)
        if size.bytes > _VALUE_BYTES_MAX:
            raise TooLarge
        steps = [key_operations.put_step(key, stored, ttl) for key, stored in values.items()]
        return await self._writer.commit(Write(values, size, steps, list(compare))) is not None

    def _warn_of(self, entry: tuple[str, Stored]) -> None:
        message = "an entry of %d bytes is not cached, because it exceeds the quota of %s or the limit of a value"
        log.warning(message, _size(*entry).bytes, self.tenant.id)

    async def touch(self, key: str, ttl: float | None) -> bool:
        step = {"touch": {"key": key, "ttl": None if ttl is None else encode_duration(ttl)}}
        return await self._writer.commit(Write([key], NOTHING, [step], [{"key": key, "exists": True}])) is not None

    async def increment(self, key: str, delta: Any) -> Any:
        """Returns the sum, or `MISSING`. The entry keeps its deadline."""
        try:
            if type(delta) is int and delta in _INTEGERS:
                try:
                    return await self._add_in_store(key, delta)
                except Error as error:
                    # The value is pickled, or the sum needs more than 64 bits.
                    if error.code != "invalid_value":
                        raise
            return await until_committed(self.client, lambda: self._add_here(key, delta))
        except TooLarge:
            await self.delete(key)
            return MISSING

    async def _add_in_store(self, key: str, delta: int) -> Any:
        steps: list[Fields] = [{"add": {"key": key, "delta": delta}}, {"get": {"key": key}}]
        results = await self._writer.commit(Write([key], _size(key, delta), steps, [{"key": key, "exists": True}]))
        return MISSING if results is None else _decode(key, decode_value(results[1]["get"]["records"][0]))

    async def _add_here(self, key: str, delta: Any) -> Any:
        found = await key_operations.find(self.client, key)
        if found is None or (value := _decode(key, decode_value(found))) is MISSING:
            return MISSING
        total = value + delta
        stored = encode(total)
        step = {"put": {"key": key, **encode_value(stored), "keep_ttl": True}}
        unchanged = {"key": key, "mod_revision": found["mod_revision"]}
        if await self._writer.commit(Write([key], _size(key, stored), [step], [unchanged])) is None:
            raise Conflict(key)
        return total

    async def move(self, key: str, new_key: str) -> bool:
        """Returns false if there is no such entry. It keeps its deadline."""
        return await until_committed(self.client, lambda: self._move(key, new_key))

    async def _move(self, key: str, new_key: str) -> bool:
        found = await key_operations.find(self.client, key, "?with_ttl")
        if found is None or _decode(key, stored := decode_value(found)) is MISSING:
            return False
        ttl = None if found.get("ttl_ms") is None else max(found["ttl_ms"], 1) / 1000
        steps = [{"delete": {"key": key}}, key_operations.put_step(new_key, stored, ttl)]
        unchanged = {"key": key, "mod_revision": found["mod_revision"]}
        if await self._writer.commit(Write({key, new_key}, NOTHING, steps, [unchanged])) is None:
            raise Conflict(key)
        return True

    async def delete(self, key: str) -> bool:
        return await key_operations.delete(self.client, key, None)

    async def delete_many(self, keys: list[str]) -> None:
        for part in _parts(keys):
            await self.client.write("POST", "/kv/bulk/delete", {"keys": part})

    async def clear(self) -> None:
        # The store refuses an id whose prefix has other uses, such as `lock`.
        await self.tenant.check()
        everything = {"success": self._writer.all_but(())}
        try:
            await self.client.write("POST", "/txn", everything)
        except Error as error:
            if error.code != "batch_too_large":
                raise
            for digit in "0123456789abcdef":
                await self.client.write(
                    "POST", "/txn", {"success": [{"delete": {"prefix": self.tenant.prefix + digit}}]}
                )
            await self.client.write("POST", "/txn", everything)
