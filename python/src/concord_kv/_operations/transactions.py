"""Serializable transactions. All reads see one revision, and the commit checks that none of them has changed."""

import os
from collections.abc import Callable
from typing import Any, NamedTuple

from .._client import Client
from .._drivers import Operation, T
from .._errors import Compacted
from .._results import Record, Records
from .._times import steady_clock
from .._transport.call import Call
from .._transport.messages import Request
from .._values import Fields, document, text
from . import keys
from .awaits import Calls
from .conflicts import Conflict, until_committed
from .job_steps import JobName, JobSteps
from .writes import Writes


class Changes(NamedTuple):
    compares: list[Fields]
    steps: list[Fields]
    # The ids of new jobs can depend on it.
    write_id: str | None = None

    def request(self) -> Request:
        body = {"compare": self.compares, "success": self.steps}
        return Request("POST", "/txn", body, is_write=True, write_id=self.write_id)


# Sends the changes, and returns the answer.
Commit = Callable[[Changes], Operation[Fields]]
Function = Callable[["Attempt"], Any]


class Attempt:
    """One run of a transaction's function."""

    def __init__(self, client: Client, completed: JobName | None, deadline: float) -> None:
        self.client = client
        # Until then, a read waits for the rate of its tenant.
        self._deadline = deadline
        self.calls = Calls()
        self._revision: int | None = None
        self._reads: dict[str, Fields | None] = {}
        self._ranges: list[Fields] = []
        self._writes = Writes()
        self._jobs = JobSteps(client, completed)
        self._has_ended = False
        # Whether a read could not be made at the revision.
        self._is_stale = False

    def writes(self) -> Writes:
        self._check_running()
        return self._writes

    def jobs(self) -> JobSteps:
        self._check_running()
        return self._jobs

    async def has(self, key: str) -> bool:
        return await self._read(key) is not None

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
            self.calls.check()
        except Exception:
            if not self._is_stale:
                raise
        finally:
            self._has_ended = True
        if os.getpid() != pid:
            raise RuntimeError("the transaction belongs to the parent process")
        if not self._is_stale:
            jobs, write_id = self._jobs.take()
            answer = await commit(Changes(self._compares(), jobs + self._writes.steps(), write_id))
            if answer["succeeded"]:
                self._jobs.log_dropped(answer["results"])
                return result
        raise Conflict(min(self._reads, default=""))

    def _compares(self) -> list[Fields]:
        revisions = {key: found["mod_revision"] if found else 0 for key, found in self._reads.items()}
        return [{"key": key, "mod_revision": revision} for key, revision in revisions.items()] + self._ranges

    async def _read(self, key: str) -> Record | None:
        while key not in self._reads:
            found, revision = await self._note_compaction(keys.find_at(self._call, key, self._revision))
            if self._adopt(revision):
                self._reads[key] = found
        found = self._reads[key]
        # A copy, because the caller may change the value.
        return None if found is None else keys.decode_record(document(found))

    async def _read_range(self, prefix: str, limit: int | None) -> Records:
        while True:
            found = await self._note_compaction(keys.read_records(self._call, prefix, limit, self._revision, ""))
            if self._adopt(found.revision):
                return found

    def _call(self, read: Request) -> Call:
        """Each read counts against the rate. Without the wait, a function with many reads could never commit."""
        read.outlasts_throttling = steady_clock() < self._deadline
        return self.client.call(read)

    async def _note_compaction(self, read: Operation[T]) -> T:
        try:
            return await read
        except Compacted:
            self._is_stale = True
            raise

    def _adopt(self, revision: int) -> bool:
        """The first answer fixes the revision. Returns false for a concurrent read that has seen another one."""
        if self._revision is None:
            self._revision = revision
        return self._revision == revision

    def _check_running(self) -> None:
        if self._has_ended:
            raise RuntimeError("the transaction has ended: use `tx` only inside its function")


async def run_with(client: Client, function: Function, commit: Commit, completed: JobName | None = None) -> Any:
    """`completed` is a job that the commit deletes before its steps."""
    deadline = steady_clock() + client.settings.timeout
    return await until_committed(client, lambda: Attempt(client, completed, deadline).run(function, commit))


async def run(client: Client, function: Function) -> Any:
    async def commit(changes: Changes) -> Fields:
        return await client.send(changes.request()) if changes.steps else {"succeeded": True, "results": []}

    return await run_with(client, function, commit)
