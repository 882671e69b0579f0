"""The tenant of a cache. A write first makes sure that it exists, because only its quota bounds the cache."""

import math
from dataclasses import dataclass

from .._client import Client
from .._errors import Error, NotFound
from .._log import log
from .._times import steady_clock
from .._transport.messages import Request
from .._values import Fields
from ._adoption import find_foreign_key

_DEFAULT_SHARE_OF_STORE = 8
_DEFAULT_BYTES_MAX = 256 << 20
# For the command in an error, if the token may not read the limit of the store. The smallest nodes have room for it.
_SUGGESTED_BYTES = 16 << 20
# The store needs memory for each key, which the quota of bytes does not count.
_BYTES_PER_KEY = 256
_KEYS_MIN = 1000
_KEYS_MAX = 1_000_000
# A restore or an operator can remove the tenant, and no write notices that. So a process reads it again after this
# time, or when it has written this share of a quota.
_CHECK_SECONDS = 1
_CHECK_SHARE = 16
# During a deploy, processes with different settings each set their own quota. This keeps those changes rare.
_RESIZE_SECONDS = 60
# The detail of an error that names its remedy.
_COMMAND = "command"


@dataclass(frozen=True)
class Size:
    keys: int
    bytes: int

    def fits(self, room: "Size") -> bool:
        return self.keys <= room.keys and self.bytes <= room.bytes

    def __add__(self, other: "Size") -> "Size":
        return Size(self.keys + other.keys, self.bytes + other.bytes)

    def __floordiv__(self, divisor: int) -> "Size":
        return Size(self.keys // divisor, self.bytes // divisor)


NOTHING = Size(0, 0)


class Tenant:
    """Threads share it without a lock. A race only repeats a request, or delays a check by one write."""

    def __init__(self, client: Client, id: str, max_bytes: int | None, all_bytes: int) -> None:
        """`all_bytes` is the sum of `MAX_BYTES` of the caches that the application has in this store."""
        self.id = id
        self.prefix = f"{id}:"
        # The first key after those with the prefix.
        self.end = f"{id};"
        # The keys of its locks, which are no entries.
        self.locks = (f"{id}:lock:", f"{id}:lock;")
        # As of the last check.
        self.quota = NOTHING
        self._client = client
        self._max_bytes = max_bytes
        self._all_bytes = all_bytes
        self._written = NOTHING
        self._next_check = 0.0
        self._next_resize = 0.0
        self._has_warned_of_size = False

    def needs_check(self, size: Size) -> bool:
        """Counts a write that follows."""
        self._written += size
        return steady_clock() >= self._next_check or not self._written.fits(self.quota // _CHECK_SHARE)

    async def check(self) -> Size:
        """Creates the tenant or corrects its quota, if necessary. Returns its usage."""
        report = await self._read()
        if report is None:
            report = await self._create()
        stored = report["quota"]
        if "unlimited" in (stored["max_keys"], stored["max_storage_bytes"]):
            self.quota = await self._bound(stored)
        else:
            self.quota = await self._resize(Size(stored["max_keys"], stored["max_storage_bytes"]))
        self._written = NOTHING
        self._next_check = steady_clock() + _CHECK_SECONDS
        return Size(report["usage"]["keys"], report["usage"]["storage_bytes"])

    def explain(self, refusal: Error) -> Error:
        """Adds the remedy to a `forbidden`. The store does not tell such a token whether the tenant exists."""
        if _COMMAND in refusal.details:
            return refusal
        create = self._create_command(_quota_of(self._max_bytes or _SUGGESTED_BYTES))
        message = (
            f"the token may not use the cache ({refusal.message}): have an administrator run `{create}`, unless the "
            f"tenant exists, and use the token of `concord token create --name {self.id} --role tenant_{self.id}`"
        )
        return type(refusal)(refusal.code, message, {**refusal.details, _COMMAND: create})

    async def _read(self) -> Fields | None:
        try:
            return await self._client.read(f"/tenants/{self.id}/usage")
        except NotFound:
            return None

    async def _create(self) -> Fields:
        quota = await self._wanted()
        body = {"id": self.id, "max_ops_per_sec": "unlimited", **_fields(quota)}
        try:
            await self._create_or_adopt(body)
        except Error as error:
            if error.code == "forbidden":
                raise self._refusal(error, "does not exist", self._create_command(quota)) from None
            if error.code != "already_exists":
                raise
        # It can have keys of an earlier tenant, or the quota of another process.
        return await self._client.read(f"/tenants/{self.id}/usage")

    async def _create_or_adopt(self, body: Fields) -> None:
        """If several processes do this at once, all but one get `already_exists`."""
        try:
            # Without a write id, because a repetition does no harm.
            await self._client.send(Request("POST", "/tenants", body))
            return
        except Error as error:
            if error.details.get("reason") != "has_keys":
                raise
            refusal = error
        if (key := await find_foreign_key(self._client, self.prefix)) is not None:
            message = (
                f"the cache would delete all keys that begin with {self.prefix!r}, but {key[:200]!r} is not one of its "
                'own: set OPTIONS["TENANT"] to an id that no other data uses'
            )
            raise Error(refusal.code, message, refusal.details)
        await self._client.send(Request("POST", "/tenants", {**body, "adopt_keys": True}))

    async def _bound(self, stored: Fields) -> Size:
        """Gives a quota to a tenant that lacks one."""
        has_bytes = stored["max_storage_bytes"] != "unlimited" and self._max_bytes is None
        quota = _quota_of(stored["max_storage_bytes"]) if has_bytes else await self._wanted()
        await self._update(quota, "has no limit of its keys or bytes")
        return quota

    async def _resize(self, stored: Size) -> Size:
        """Applies `MAX_BYTES`. If the token may not, the quota of the administrator holds."""
        if self._max_bytes in (None, stored.bytes) or steady_clock() < self._next_resize:
            return stored
        quota = await self._wanted()
        if quota.bytes == stored.bytes:
            self._next_resize = steady_clock() + _RESIZE_SECONDS
            return stored
        try:
            await self._update(quota, f"has a quota of {stored.bytes} bytes instead of MAX_BYTES")
        except Error as error:
            if error.code != "forbidden":
                raise
            log.warning("%s", error.message)
            self._next_resize = math.inf
            return stored
        self._next_resize = steady_clock() + _RESIZE_SECONDS
        return quota

    async def _update(self, quota: Size, fault: str) -> None:
        try:
            await self._client.send(Request("PATCH", f"/tenants/{self.id}", _fields(quota)))
        except Error as error:
            if error.code != "forbidden":
                raise
            raise self._refusal(error, fault, f"concord tenant update {self.id} {_flags(quota)}") from None

    async def _wanted(self) -> Size:
        try:
            limit = (await self._client.read("/cluster/limit"))["limit_bytes"]
        except Error as error:
            if error.code != "forbidden":
                raise
            return _quota_of(self._max_bytes or _SUGGESTED_BYTES)
        if limit is None:
            return _quota_of(self._max_bytes or _DEFAULT_BYTES_MAX)
        if self._max_bytes is None:
            return _quota_of(min(limit // _DEFAULT_SHARE_OF_STORE, _DEFAULT_BYTES_MAX))
        # With what the store adds to each record, larger caches could fill it.
        most = max(limit // 2 * self._max_bytes // self._all_bytes, 1)
        if self._max_bytes > most and not self._has_warned_of_size:
            self._has_warned_of_size = True
            log.warning(
                "MAX_BYTES exceeds half of the store's limit, with that of other caches, so %s gets %d bytes",
                self.id,
                most,
            )
        return _quota_of(min(self._max_bytes, most))

    def _create_command(self, quota: Size) -> str:
        return f"concord tenant create {self.id} {_flags(quota)} --max-ops-per-sec unlimited"

    def _refusal(self, error: Error, fault: str, command: str) -> Error:
        message = f"the tenant of the cache {fault}, and the token may not change that: have an administrator run"
        return Error(error.code, f"{message} `{command}`", {**error.details, _COMMAND: command})


def _quota_of(max_bytes: int) -> Size:
    return Size(min(max(max_bytes // _BYTES_PER_KEY, _KEYS_MIN), _KEYS_MAX), max_bytes)


def _fields(quota: Size) -> Fields:
    return {"max_keys": quota.keys, "max_storage_bytes": quota.bytes}


def _flags(quota: Size) -> str:
    return f"--max-storage-bytes {quota.bytes} --max-keys {quota.keys}"
