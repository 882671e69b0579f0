"""Serializable transactions. All reads see one revision, and the commit checks that none of them has changed."""

import os
import time
from collections.abc import Callable
from typing import Any

from .._client import Client
from .._drivers import Operation, T
from .._errors import Compacted
from .._results import Record, Records
from .._values import Fields, document, text
from . import keys
from .conflicts import Conflict, until_committed
from .writes import Writes

# Sends the compares and the steps, and returns whether the compares held.
Commit = Callable[[list[Fields], list[Fields]], Operation[bool]]
Function = Callable[["Attempt"], Any]


class Attempt:
    """One run of a transaction's function."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self._revision: int | None = None
        self._reads: dict[str, Fields | None] = {}
        self._ranges: list[Fields] = []
        self._writes = Writes()
        self._jobs: list[Fields] = []
        self._has_ended = False
        self._is_compacted = False

    def writes(self) -> Writes:
        self._check_running()
        return self._writes

    def enqueue(self, queue: str, job: Fields) -> str:
        self._check_running()
        # The caller gets the id before the commit. Jobs that are due together run in the order of their ids.
        job.setdefault("id", f"{time.time_ns():016x}{len(self._jobs):04x}{os.urandom(8).hex()}")
        self._jobs.append({"enqueue": {"queue": queue, **job}})
        return str(job["id"])

    async def get(self, key: str, default: object) -> Any:
        self._check_running()
        stored = None if self._writes.replaces(text(key, "a key")) else await self._read(key)
        record = self._writes.apply(key, stored)
        return default if record is None else record.value

    async def scan(self, prefix: str, limit: int | None) -> Records:
        self._check_running()
        keys.check_limit(limit)
        written = {key for key in self._writes.by_key if key.startswith(prefix)}
        # Each write can hide a stored record.
        found = await self._read_range(prefix, None if limit is None else limit + len(written))
        stored = {record.key: record for record in found}
        merged = (self._writes.apply(key, stored.get(key)) for key in sorted(written | stored.keys()))
        records = [record for record in merged if record is not None][:limit]
        is_cut = records and len(records) == limit
        bounds = {"start": prefix, "end": records[-1].key + "\0"} if is_cut else {"prefix": prefix}
        compare = {**bounds, "unchanged_since": found.revision}
        if compare not in self._ranges:
            self._ranges.append(compare)
        return Records(records, found.revision)

    async def run(self, function: Function, commit: Commit) -> Any:
        pid = os.getpid()
        try:
            result = await self.client.driver.call(lambda: function(self))
        except Compacted:
            if not self._is_compacted:
                raise
        finally:
            self._has_ended = True
        if os.getpid() != pid:
            raise RuntimeError("the transaction belongs to the parent process")
        if self._is_compacted or not await commit(self._compares(), self._writes.steps() + self._jobs):
            raise Conflict(min(self._reads, default=""))
        return result

    def _compares(self) -> list[Fields]:
        revisions = {key: found["mod_revision"] if found else 0 for key, found in self._reads.items()}
        return [{"key": key, "mod_revision": revision} for key, revision in revisions.items()] + self._ranges

    async def _read(self, key: str) -> Record | None:
        while key not in self._reads:
            found, revision = await self._note_compaction(keys.find_at(self.client, key, self._revision))
            if self._adopt(revision):
                self._reads[key] = found
        found = self._reads[key]
        # A copy, because the caller may change the value.
        return None if found is None else keys.decode_record(document(found))

    async def _read_range(self, prefix: str, limit: int | None) -> Records:
        while True:
            found = await self._note_compaction(keys.scan(self.client, prefix, limit, self._revision))
            if self._adopt(found.revision):
                return found

    async def _note_compaction(self, read: Operation[T]) -> T:
        try:
            return await read
        except Compacted:
            self._is_compacted = True
            raise

    def _adopt(self, revision: int) -> bool:
        """The first answer fixes the revision. Returns false for a concurrent read that has seen another one."""
        if self._revision is None:
            self._revision = revision
        return self._revision == revision

    def _check_running(self) -> None:
        if self._has_ended:
            raise RuntimeError("the transaction has ended: use `tx` only inside its function")


async def run_with(client: Client, function: Function, commit: Commit) -> Any:
    return await until_committed(client, lambda: Attempt(client).run(function, commit))


async def run(client: Client, function: Function) -> Any:
    async def commit(compares: list[Fields], steps: list[Fields]) -> bool:
        if not steps:
            return True
        answer = await client.write("POST", "/txn", {"compare": compares, "success": steps})
        return bool(answer["succeeded"])

    return await run_with(client, function, commit)
