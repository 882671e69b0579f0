"""Measures reads that are no hits, what the cache of a directory costs, and what joined gets gain.

`compare.py` has the rate of hits. The two sides of a row alternate. A ratio is the median of the ratios of the rounds.
For another release, put its `python/src` into PYTHONPATH, and run its program.
"""

import argparse
import asyncio
import itertools
import os
import statistics
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import concord_kv
import redis
import redis.asyncio
from compare import PATIENCE, compare, concord_server, redis_server
from concord_kv import aio

ROWS = ["first-get-cpu", "first-get", "put-after-get", "asyncio-get"]
VALUE = "v" * 100
CALLS = 3200
WRITES = 1000
TASKS = 32
NUMBERS = itertools.count()


def new_keys(db: concord_kv.Concord, count: int) -> list[str]:
    keys = [f"{next(NUMBERS):032}" for _ in range(count)]
    db.put_many(dict.fromkeys(keys, VALUE))
    return keys


def first_gets_per_second(writer: concord_kv.Concord, reader: concord_kv.Concord) -> float:
    keys = new_keys(writer, CALLS)
    started = time.monotonic()
    for key in keys:
        assert reader.get(key) == VALUE
    return CALLS / (time.monotonic() - started)


def gets_per_processor_second(server: int, fill: Callable[[], list[str]], read: Callable[[list[str]], None]) -> float:
    """Counts the processor time of this process and of the server. It needs Linux."""
    keys = fill()
    # What `clock_getcpuclockid` returns. Python lacks that function.
    clock = ~server << 3 | 2
    started = time.process_time() + time.clock_gettime(clock)
    read(keys)
    return len(keys) / (time.process_time() + time.clock_gettime(clock) - started)


def read_each(get: Callable[[str], Any], value: object, keys: list[str]) -> None:
    for key in keys:
        assert get(key) == value


def await_each(loop: asyncio.AbstractEventLoop, get: Callable[[str], Any], value: object, keys: list[str]) -> None:
    async def read() -> None:
        for key in keys:
            assert await get(key) == value

    loop.run_until_complete(read())


def new_keys_of_redis(client: redis.Redis) -> list[str]:
    keys = [f"{next(NUMBERS):032}" for _ in range(CALLS)]
    client.mset(dict.fromkeys(keys, VALUE))
    return keys


def compare_with_redis(directory: str, rounds: int) -> None:
    """Both use a Unix socket, and read each key once. Above 1, Concord and its client need less processor time."""
    print(f"first gets for each second of processor time, with {Path(concord_kv.__file__).parent}")
    path = Path(directory, "first-get-cpu")
    socket = f"{directory}/redis.sock"
    with redis_server(directory), concord_kv.open(path, timeout=PATIENCE) as db:
        db.get("start the program")
        client = redis.Redis(unix_socket_path=socket)
        ours = partial(gets_per_processor_second, int((path / "http.pid").read_text()), partial(new_keys, db, CALLS))
        theirs = partial(gets_per_processor_second, client.info()["process_id"], partial(new_keys_of_redis, client))
        sides = {
            "Concord": partial(ours, partial(read_each, db.get, VALUE)),
            "redis-py": partial(theirs, partial(read_each, client.get, VALUE.encode())),
        }
        compare("blocking", rounds, sides)

        loop = asyncio.new_event_loop()
        async_db = aio.open(path, timeout=PATIENCE)
        async_client = redis.asyncio.Redis(unix_socket_path=socket)
        sides = {
            "Concord": partial(ours, partial(await_each, loop, async_db.get, VALUE)),
            "redis.asyncio": partial(theirs, partial(await_each, loop, async_client.get, VALUE.encode())),
        }
        compare("asyncio", rounds, sides)
        loop.run_until_complete(async_client.aclose())
        loop.run_until_complete(async_db.close())
        loop.close()


def puts_per_second(writer: concord_kv.Concord, reader: concord_kv.Concord) -> float:
    """Another handle has read each key, so each put has a stamp to clear if that handle has a cache."""
    keys = new_keys(writer, WRITES)
    assert all(reader.get(key) == VALUE for key in keys)
    started = time.monotonic()
    for key in keys:
        writer.put(key, key.zfill(100))
    seconds = time.monotonic() - started
    assert all(reader.get(key) == key.zfill(100) for key in keys)
    return WRITES / seconds


def compare_with_no_cache(row: str, directory: str, rounds: int) -> None:
    measure = first_gets_per_second if row == "first-get" else puts_per_second
    opened = partial(concord_kv.open, f"{directory}/{row}", timeout=PATIENCE)
    with opened() as writer, opened() as cached, opened() as plain:
        # It then asks for no stamps, like the package of release 0.8.
        plain._client.pool().cache = None
        readers = {"Concord": cached, "without the cache": plain}
        compare(row, rounds, {name: partial(measure, writer, reader) for name, reader in readers.items()})


async def microseconds_per_get(db: aio.Concord, keys: list[str], tasks: int) -> float:
    """Returns the processor time of this process."""

    async def read(own: list[str]) -> None:
        for key in own:
            assert await db.get(key) == VALUE

    started = time.process_time()
    await asyncio.gather(*(read(keys[number::tasks]) for number in range(tasks)))
    return (time.process_time() - started) * 1e6 / len(keys)


async def compare_tasks(url: str, rounds: int) -> None:
    """It uses TCP, where no get is a hit."""
    with concord_kv.connect(url, timeout=PATIENCE) as writer:
        keys = new_keys(writer, CALLS)
    async with aio.connect(url, timeout=PATIENCE) as db:
        times = [[await microseconds_per_get(db, keys, tasks) for tasks in (TASKS, 1)] for _ in range(rounds)]
    ratios = sorted(joined / lone for joined, lone in times)
    joined, lone = map(statistics.median, zip(*times, strict=True))
    medians = f"among {TASKS} tasks {joined:.1f} us  alone {lone:.1f} us of processor time"
    print(f"asyncio-get {medians}  ratio {statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", choices=ROWS)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=os.environ.get("CONCORD_BENCH_DIR")) as directory:
        for row in [options.only] if options.only else ROWS:
            if row == "asyncio-get":
                with concord_server(directory) as url:
                    asyncio.run(compare_tasks(url, options.rounds))
            elif row == "first-get-cpu":
                compare_with_redis(directory, options.rounds)
            else:
                compare_with_no_cache(row, directory, options.rounds)


if __name__ == "__main__":
    main()
