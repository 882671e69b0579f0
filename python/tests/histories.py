"""The history of a key with one writer and many readers. All processes of a machine share the clock.

As a program, it is the readers: with threads, with asyncio, and in a forked child, until its input ends.
"""

import asyncio
import contextlib
import json
import math
import os
import select
import sys
from time import monotonic

import concord_kv
from concord_kv import aio

# The Rust processes of the system test can read only keys that are numbers.
KEY = "1"
READERS = ("parent", "child", "tasks")
# The pause between the reads of a process, which keeps the history short.
_PACE_SECONDS = 0.002


class Writes(list):
    """Each has its call, its return and its value. They take effect in this order."""

    def __init__(self):
        super().__init__([(0, 0, None)])

    @contextlib.contextmanager
    def of(self, value):
        called = monotonic()
        yield
        self.append((called, monotonic(), value))


def stale_read(writes, reads):
    """Returns a read that no order explains, if there is one. Each read gets the earliest write that it can have."""
    events = [(returned, "written", number) for number, (_, returned, _) in enumerate(writes)]
    for number, read in enumerate(reads):
        events += [(read["called"], "called", number), (read["returned"], "returned", number)]
    newest_known = 0
    sources = {}
    for _, kind, number in sorted(events):
        if kind == "called":
            read = reads[number]
            fitting = (at for at in range(newest_known, len(writes)) if writes[at][2] == read["value"])
            source = sources[number] = next(fitting, math.inf)
            if source == math.inf or writes[source][0] > read["returned"]:
                return read
        else:
            newest_known = max(newest_known, number if kind == "written" else sources[number])
    return None


def _note(log, reader, db, called, value):
    read = {"called": called, "returned": monotonic(), "value": value}
    log.write(json.dumps({**read, "reader": reader, "hits": db._client.pool().cache.hits}).encode() + b"\n")


def _goes_on():
    return not select.select([sys.stdin], [], [], _PACE_SECONDS)[0]


def _read_from_owner(db):
    """It is never a hit, so it can see a write before the stamps do."""
    record = db.record(KEY)
    return None if record is None else record.value


async def _read_in_tasks(log, db):
    async def read():
        while _goes_on():
            _note(log, "tasks", db, monotonic(), await db.get(KEY))
            await asyncio.sleep(0)

    await asyncio.gather(*(read() for _ in range(4)))


def _main(directory, path, timeout):
    db = concord_kv.open(directory, timeout=float(timeout))
    # The children inherit this entry.
    db.get(KEY)
    reader = next((name for name in READERS[1:] if os.fork() == 0), "parent")
    with open(path, "ab", buffering=0) as log:
        if reader == "tasks":
            asyncio.run(_read_in_tasks(log, aio.open(directory, timeout=float(timeout))))
        while _goes_on():
            if reader == "parent":
                _note(log, reader, db, monotonic(), _read_from_owner(db))
            _note(log, reader, db, monotonic(), db.get(KEY))
    if reader == "parent":
        assert [os.wait()[1] for _ in READERS[1:]] == [0, 0]


if __name__ == "__main__":
    _main(*sys.argv[1:])
