"""Writes to a cache that may be full.

A write that lacks room is repeated as one transaction with its evictions. The store checks its quotas against the
result of the whole. So no other writer can take that room, and a write that still fails evicts nothing.
"""

import math
import os
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from urllib.parse import urlencode

from .._client import Client
from .._drivers import Operation, T
from .._errors import Error
from .._values import Fields
from ._tenant import NOTHING, Size, Tenant

# An eviction also makes room for the next writes: this share of the entries, up to a number.
_SPARE_SHARE = 100
_SPARE_KEYS_MAX = 100
# It takes the oldest entries of a sample. So a lock or a session that was just written stays.
_SAMPLE_PER_VICTIM = 4
_SAMPLE_KEYS_MIN = 100
# Of one transaction. Their sample is one page.
_VICTIMS_MAX = 2000
# After its quota was lowered, a write evicts at most this many times `_VICTIMS_MAX`. Later writes continue.
_SHRINK_ROUNDS_MAX = 10
# The store counts a value after its compression, so the first attempt assumes this ratio.
_COMPRESSION = 4
# Other writers can take the room that an eviction has made for a lock.
_LOCK_EVICTIONS_MAX = 10
_STORE_QUOTA = "bytes of the store"


class TooLarge(Exception):
    """The write would not fit into an empty cache."""


@dataclass(frozen=True)
class Write:
    # The keys that it changes. They are not evicted for it.
    keys: Collection[str]
    # At most what it adds.
    size: Size
    steps: list[Fields]
    compare: Sequence[Fields] = ()


class Writer:
    def __init__(self, client: Client, tenant: Tenant) -> None:
        self._client = client
        self._tenant = tenant

    async def commit(self, write: Write) -> list[Fields] | None:
        """Returns the results of the steps, or None if a compare is false."""
        if self._tenant.needs_check(write.size):
            await self._shrink(await self._tenant.check(), write.keys)
        if not write.size.fits(self._tenant.quota):
            raise TooLarge
        try:
            return await self._send(write, [])
        except Error as error:
            if error.code != "quota_exceeded":
                raise
            return await self._evict_for(write, error)

    async def with_room(self, request: Callable[[], Operation[T]]) -> T:
        """For a request that cannot carry its evictions, as that for a lock."""
        if self._tenant.needs_check(NOTHING):
            await self._shrink(await self._tenant.check(), ())
        for evictions in range(_LOCK_EVICTIONS_MAX):
            try:
                return await request()
            except Error as error:
                if error.code != "quota_exceeded" or _is_of_store(error):
                    raise
            await self._evict(2**evictions, ())
        return await request()

    async def _evict_for(self, write: Write, refusal: Error) -> list[Fields] | None:
        """Each attempt doubles the evictions, and the last one has all other entries. So it ends after 20 or so."""
        usage = await self._tenant.check()
        count = _first_count(write.size, usage)
        evicted = 0
        while True:
            # Evictions without the write would be in vain if other data has filled the store.
            while count - evicted > _VICTIMS_MAX and not _is_of_store(refusal):
                await self._evict(_VICTIMS_MAX, write.keys)
                evicted += _VICTIMS_MAX
            if count - evicted > _VICTIMS_MAX:
                raise refusal
            is_last = count >= usage.keys
            evictions = self.all_but(write.keys) if is_last else await self._oldest(count - evicted, write.keys)
            try:
                return await self._send(write, evictions)
            except Error as error:
                if error.code != "quota_exceeded" or (is_last and _is_of_store(error)):
                    raise
                if is_last:
                    raise TooLarge from None
                refusal = error
            count = min(count * 2, usage.keys)

    async def _send(self, write: Write, evictions: list[Fields]) -> list[Fields] | None:
        body = {"compare": write.compare, "success": evictions + write.steps}
        try:
            answer = await self._client.write("POST", "/txn", body)
        except Error as error:
            # The limits of a node, or that of its proxy.
            if error.code in ("value_too_large", "batch_too_large") or error.details.get("status") == 413:
                raise TooLarge from None
            raise
        results: list[Fields] = answer["results"]
        return results[len(evictions) :] if answer["succeeded"] else None

    async def _shrink(self, usage: Size, kept: Collection[str]) -> None:
        """The store accepts each write that adds nothing, so a cache above its quota would stay there."""
        for _ in range(_SHRINK_ROUNDS_MAX):
            quota = self._tenant.quota
            if usage.fits(quota):
                return
            count = max(usage.keys - quota.keys, _keys_with(usage.bytes - quota.bytes, usage))
            await self._evict(min(count, _VICTIMS_MAX), kept)
            usage = await self._tenant.check()

    async def _evict(self, count: int, kept: Collection[str]) -> None:
        await self._client.write("POST", "/txn", {"success": await self._oldest(count, kept)})

    async def _oldest(self, count: int, kept: Collection[str]) -> list[Fields]:
        """Returns steps that delete entries. The keys are hashes, so any run of them is a random sample."""
        size = max(count * _SAMPLE_PER_VICTIM, _SAMPLE_KEYS_MIN) + len(kept)
        start = self._tenant.prefix + os.urandom(8).hex()
        sample = await self._list(start, self._tenant.end, size)
        if len(sample) < size:
            sample += await self._list(self._tenant.prefix, start, size - len(sample))
        # A key that is not UTF-8 has no such field. Only the last attempt deletes it.
        others = [record for record in sample if "key" in record and record["key"] not in kept]
        others = [record for record in others if not record["key"].startswith(self._tenant.locks[0])]
        others.sort(key=lambda record: record["mod_revision"])
        return [{"delete": {"key": record["key"]}} for record in others[:count]]

    async def _list(self, start: str, end: str, limit: int) -> list[Fields]:
        page = await self._client.read("/kv?keys_only&" + urlencode({"start": start, "end": end, "limit": limit}))
        records: list[Fields] = page["items"]
        return records

    def all_but(self, kept: Collection[str]) -> list[Fields]:
        """Returns steps that delete the ranges between some keys and the locks."""
        ordered = sorted([self._tenant.locks, *((key, key + "\0") for key in kept)])
        starts = [self._tenant.prefix, *(end for _, end in ordered)]
        ends = [*(start for start, _ in ordered), self._tenant.end]
        return [{"delete": {"start": start, "end": end}} for start, end in zip(starts, ends, strict=True)]


def _first_count(size: Size, usage: Size) -> int:
    needed = max(1, size.keys, _keys_with(size.bytes // _COMPRESSION, usage))
    return min(needed + min(usage.keys // _SPARE_SHARE, _SPARE_KEYS_MAX), usage.keys)


def _keys_with(size_bytes: int, usage: Size) -> int:
    """Returns how many entries of the average size have that many bytes."""
    return math.ceil(size_bytes * usage.keys / max(usage.bytes, 1))


def _is_of_store(refusal: Error) -> bool:
    return refusal.details.get("quota") == _STORE_QUOTA
