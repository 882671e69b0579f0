"""Compares the cache for Django with Django's own cache for Redis, which syncs each write and uses hiredis.

The stores alternate. A ratio is the median of the ratios of the rounds, and above 1 Concord is faster.
"""

import argparse
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial

import redis.utils
from compare import compare, redis_server
from concord_kv.django.cache import Cache
from django.core.cache.backends.base import BaseCache
from django.core.cache.backends.redis import RedisCache

ENTRIES = {f"product:{number:024}": f"{number:0100}" for number in range(100)}
KEYS = list(ENTRIES)


def get(cache: BaseCache, number: int) -> None:
    key = KEYS[number % len(KEYS)]
    assert cache.get(key) == ENTRIES[key]


def get_many(cache: BaseCache, _: int) -> None:
    assert cache.get_many(KEYS) == ENTRIES


# The calls of one measurement, and what each does. On a directory, nearly each `get` is a hit.
ROWS = {"get": (5000, get), "get_many of 100": (500, get_many)}


def calls_per_second(cache: BaseCache, count: int, call: Callable[[BaseCache, int], None]) -> float:
    started = time.monotonic()
    for number in range(count):
        call(cache, number)
    return count / (time.monotonic() - started)


def compare_caches(concord_uri: str, redis_uri: str, rounds: int) -> None:
    """Prints a line for each row. The caller runs Redis."""
    if not redis.utils.HIREDIS_AVAILABLE:
        sys.exit("install hiredis")
    caches = {"Concord": Cache(concord_uri, {}), "Redis": RedisCache(redis_uri, {})}
    for cache in caches.values():
        assert cache.set_many(ENTRIES, timeout=3600) == []
    for row, (count, call) in ROWS.items():
        measurements = {store: partial(calls_per_second, cache, count, call) for store, cache in caches.items()}
        compare(f"cache: {row:15}", rounds, measurements)
    for cache in caches.values():
        cache.delete_many(KEYS)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    if shutil.which("redis-server") is None:
        sys.exit("install redis-server")
    with (
        tempfile.TemporaryDirectory(dir=os.environ.get("CONCORD_BENCH_DIR")) as directory,
        redis_server(directory) as port,
    ):
        compare_caches(f"concord://{os.path.abspath(directory)}/concord", f"redis://127.0.0.1:{port}", options.rounds)


if __name__ == "__main__":
    main()
