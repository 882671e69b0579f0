"""The three strategies of `limits`, for both drivers. The cost of a hit depends neither on its amount nor on the limit.

The keys of a limit begin with `PREFIX#NAME#`:

    fixed         the count; the key expires with the window
    sliding       the number of the newest window, its count, and that of the one before
    moving        the sum of all hits, and the time of the last one
    moving#TIME   the sum before the hit of that time, so the oldest hit of a window gives the window's count

Moving and sliding windows use the clocks of the clients, as `limits` itself does.
"""

import dataclasses
import hashlib
import math
import time
from urllib.parse import quote, urlencode

from .. import _settings
from .._client import Client
from .._drivers import Driver
from .._errors import Error
from .._operations import keys
from .._operations.conflicts import Conflict, until_committed
from .._times import Duration, seconds
from .._transport.messages import Request
from .._values import Fields

KEY_PREFIX_DEFAULT = "@limits"
_NAME_BYTES_MAX = 512
_MICROSECONDS = 1_000_000


class Windows:
    def __init__(self, uri: str, key_prefix: str, timeout: Duration | None, driver: Driver) -> None:
        settings = _settings.of_uri(uri.removeprefix("async+"))
        if timeout is not None:
            settings = dataclasses.replace(settings, timeout=seconds(timeout))
        # A request of the application waits for each call.
        self._client = Client(settings, driver, fails_fast=True)
        # With `#`, no prefix contains the keys of another one.
        self._prefix = f"{key_prefix}#"

    def _key(self, name: str, part: str) -> str:
        """A name often has text from a request, of any length."""
        escaped = quote(name, errors="surrogatepass")
        if len(escaped) > _NAME_BYTES_MAX:
            escaped = f"sha256={hashlib.sha256(escaped.encode()).hexdigest()}"
        return f"{self._prefix}{escaped}#{part}"

    async def check(self) -> bool:
        try:
            await self._client.send(Request("POST", "/kv/bulk/get", {"keys": [self._prefix]}, is_probe=True))
        except Error:
            return False
        return True

    async def reset(self) -> int:
        return await self._delete(self._prefix)

    async def clear(self, name: str) -> None:
        await self._delete(self._key(name, ""))

    async def add_to_fixed(self, name: str, expiry: int, amount: int) -> int:
        return await keys.increment(self._client, self._key(name, "fixed"), amount, expiry)

    async def fixed_count(self, name: str) -> int:
        return int(await keys.get(self._client, self._key(name, "fixed"), 0))

    async def fixed_end(self, name: str) -> float:
        found = await keys.find(self._client, self._key(name, "fixed"), "?with_ttl")
        left_ms: int = found["ttl_ms"] if found else 0
        return time.time() + left_ms / 1000

    async def acquire_moving(self, name: str, limit: int, expiry: int, amount: int) -> bool:
        key = self._key(name, "moving")

        async def attempt() -> bool:
            now = time.time()
            head = await keys.find(self._client, key)
            _, count = await self._count_moving(key, head, now, expiry)
            if count + amount > limit:
                return False
            last = head["value"] if head else {"sum": 0, "at": 0}
            # The keys stay in the order of the hits, whatever the clocks say.
            at = max(int(now * _MICROSECONDS), last["at"] + 1)
            values = {key: {"sum": last["sum"] + amount, "at": at}, _hit_key(key, at): last["sum"]}
            await self._replace(key, head, values, expiry)
            return True

        return await until_committed(self._client, attempt)

    async def moving(self, name: str, expiry: int) -> tuple[float, int]:
        """Returns the time of the oldest hit, and the count."""
        key = self._key(name, "moving")
        head = await keys.find(self._client, key)
        return await self._count_moving(key, head, time.time(), expiry)

    async def _count_moving(self, key: str, head: Fields | None, now: float, expiry: int) -> tuple[float, int]:
        start = max(int((now - expiry) * _MICROSECONDS), 0)
        if head is None or head["value"]["at"] < start:
            return now, 0
        bounds = {"start": _hit_key(key, start), "end": _hit_key(key, head["value"]["at"] + 1)}
        page = await self._client.read(f"/kv?limit=1&{urlencode(bounds)}")
        if not page["items"]:
            return now, 0
        oldest = page["items"][0]
        at = int(oldest["key"].rpartition("#")[2])
        return at / _MICROSECONDS, head["value"]["sum"] - oldest["value"]

    async def acquire_sliding(self, name: str, limit: int, expiry: int, amount: int) -> bool:
        key = self._key(name, "sliding")

        async def attempt() -> bool:
            found = await keys.find(self._client, key)
            counts, left = _slide(found, expiry)
            counts["current"] += amount
            if math.floor(counts["previous"] * left / expiry) + counts["current"] > limit:
                return False
            await self._replace(key, found, {key: counts}, 2 * expiry)
            return True

        return await until_committed(self._client, attempt)

    async def sliding(self, name: str, expiry: int) -> tuple[int, float, int, float]:
        """Returns the counts of the previous and the current window, each with the seconds for which it matters."""
        counts, left = _slide(await keys.find(self._client, self._key(name, "sliding")), expiry)
        return counts["previous"], left if counts["previous"] else 0.0, counts["current"], left + expiry

    async def _replace(self, key: str, found: Fields | None, values: Fields, lifetime: int) -> None:
        """Writes the values unless the key has changed since it was found."""
        # The TTL only cleans up. It must not end early, although the store's clock can run fast.
        ttl = lifetime * 1.02 + 1
        body = {
            "compare": [{"key": key, "mod_revision": found["mod_revision"] if found else 0}],
            "success": [{"put": {"key": name, **keys.put_fields(value, ttl)}} for name, value in values.items()],
        }
        answer = await self._client.write("POST", "/txn", body)
        if not answer["succeeded"]:
            raise Conflict(key)

    async def _delete(self, prefix: str) -> int:
        answer = await self._client.write("POST", "/txn", {"success": [{"delete": {"prefix": prefix}}]})
        return int(answer["results"][0]["delete"]["count"])


def _hit_key(key: str, microseconds: int) -> str:
    return f"{key}#{microseconds:018}"


def _slide(found: Fields | None, expiry: int) -> tuple[dict[str, int], float]:
    """Returns the counts at present, and the seconds until the current window ends."""
    now = time.time()
    window = int(now // expiry)
    counts = {"window": window, "previous": 0, "current": 0}
    if found and found["value"]["window"] >= window:
        counts = found["value"]
    elif found and found["value"]["window"] == window - 1:
        counts["previous"] = found["value"]["current"]
    return counts, min((counts["window"] + 1) * expiry - now, expiry)
