"""The `get` of an application: from the cache of a directory, or by a request that fills that cache."""

import threading
from collections.abc import Callable
from typing import Any

from .._client import Client
from .._drivers import Operation
from .._times import steady_clock
from .._transport.cache import ABSENT, MISS
from .._transport.messages import Request
from .._transport.pool import Pool
from .._values import decode_value
from .keys import path_of, record_of

# A hit does not wait. A loop of them must still let other tasks and greenlets run.
_YIELD_INTERVAL_SECONDS = 0.001
# A larger answer would let small gets wait for the values of others.
BATCH_BYTES_MAX = 64 << 10

Fetch = Callable[[Client, Pool, str], Operation[Any]]


class _NextYield(threading.local):
    """Each thread has its own, because a yield helps only the loop of that thread."""

    at = 0.0


_next_yield = _NextYield()


async def fetch(client: Client, pool: Pool, key: str, timeout: float | None = None) -> Any:
    """Returns the value, or `ABSENT`."""
    cache = pool.cache if type(key) is str else None
    headers = cache.headers_for(1) if cache else ""
    if not headers and timeout is None:
        found = await record_of(client.read(path_of(key), pool))
        return ABSENT if found is None else decode_value(found)
    sent_at = steady_clock()
    call = client.call(Request("GET", path_of(key), timeout=timeout, headers=headers))
    found = await record_of(call.run())
    value = ABSENT if found is None else decode_value(found)
    if cache and headers:
        cache.keep((key,), (value,), call.response, sent_at)
    return value


async def fetch_many(client: Client, pool: Pool, keys: list[str], timeout: float) -> list[Any]:
    """Does the same for several keys, in one attempt. Raises `AnswerTooLarge` instead of reading large values."""
    headers = pool.cache.headers_for(len(keys)) if pool.cache else ""
    sent_at = steady_clock()
    request = Request(
        "POST",
        "/kv/bulk/get",
        {"keys": keys},
        timeout=timeout,
        headers=headers,
        is_tried_once=True,
        answer_bytes_max=BATCH_BYTES_MAX,
    )
    call = client.call(request)
    records = (await call.run())["results"]
    values = [ABSENT if records[key] is None else decode_value(records[key]) for key in keys]
    if pool.cache and headers:
        pool.cache.keep(keys, values, call.response, sent_at)
    return values


async def get(client: Client, key: str, default: object, on_miss: Fetch = fetch) -> Any:
    pool = client.pool()
    cache = pool.cache
    # A subclass of `str` can make different keys equal.
    if cache is None or pool.is_closed or type(key) is not str or (value := cache.get(key)) is MISS:
        value = await on_miss(client, pool, key)
    elif steady_clock() >= _next_yield.at:
        await client.driver.let_others_run()
        _next_yield.at = steady_clock() + _YIELD_INTERVAL_SECONDS
    return default if value is ABSENT else value
