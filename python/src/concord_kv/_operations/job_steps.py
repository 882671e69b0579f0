"""The jobs that a transaction adds and cancels. Its function gets their ids and outcomes before the commit."""

from typing import Protocol

from .._client import Client
from .._errors import Error
from .._results import Enqueued
from .._times import steady_clock
from .._values import Fields, text
from . import queues

# The store refuses a write id whose position is older than what it remembers.
_WRITE_ID_AGE_SECONDS_MAX = 5

# The queue and the id.
JobName = tuple[str, str]


class Snapshot(Protocol):
    """The store at the revision of the transaction."""

    async def has(self, key: str) -> bool:
        """The commit checks that the answer still holds."""


class JobSteps:
    def __init__(self, client: Client, completed: JobName | None) -> None:
        self._client = client
        self._steps: list[Fields] = []
        # The stored job of these no longer matters.
        self._removed = {completed} if completed else set()
        self._added: set[JobName] = set()
        # The steps whose caller does not know the outcome.
        self._unreported: list[int] = []
        self._chosen_ids: dict[int, str] = {}
        self._write_id: str | None = None
        self._write_id_expires_at = 0.0

    async def enqueue(self, queue: str, job: Fields) -> str:
        if "id" in job:
            self._unreported.append(len(self._steps))
        return await self._add(queue, job)

    async def submit(self, snapshot: Snapshot, queue: str, job: Fields) -> Enqueued:
        if "id" not in job:
            return Enqueued(await self._add(queue, job), is_new=True, is_replaced=False)
        name = (queue, job["id"])
        if name in self._added:
            return Enqueued(await self._add(queue, job), is_new=False, is_replaced="replace" in job)
        is_stored = await self._is_stored(snapshot, name)
        is_replaced = is_stored and ("replace" in job or await _is_dead(snapshot, name))
        return Enqueued(await self._add(queue, job), is_new=not is_stored, is_replaced=is_replaced)

    async def cancel(self, snapshot: Snapshot, queue: str, id: str) -> bool:
        name = (queue, text(id, "the id of a job"))
        if not await self._is_stored(snapshot, name) and name not in self._added:
            return False
        self._steps.append({"cancel": {"queue": queue, "id": id}})
        self._removed.add(name)
        self._added.discard(name)
        return True

    def take(self) -> tuple[list[Fields], str | None]:
        """Returns the first steps of the commit, and the write id that it must have."""
        if steady_clock() < self._write_id_expires_at:
            return self._steps, self._write_id
        for number, id in self._chosen_ids.items():
            self._steps[number]["enqueue"]["id"] = id
        return self._steps, None

    def log_dropped(self, results: list[Fields]) -> None:
        for number in self._unreported:
            job = self._steps[number]["enqueue"]
            queues.log_if_dropped(job["queue"], job, queues.decode_enqueued(results[number]["enqueue"]))

    async def _add(self, queue: str, job: Fields) -> str:
        if "id" not in job and self._write_id is None:
            write_id = await self._client.reserve_write_id()
            # A concurrent task of the transaction may have been faster.
            if self._write_id is None:
                self._write_id = write_id
                self._write_id_expires_at = steady_clock() + _WRITE_ID_AGE_SECONDS_MAX
        id: str = job["id"] if "id" in job else self._choose_id()
        self._steps.append({"enqueue": {"queue": queue, **job}})
        self._added.add((queue, id))
        return id

    def _choose_id(self) -> str:
        """Returns the id that the store gives the next step. To send an id, a token would need the right to read."""
        position, _, digits = str(self._write_id).partition("-")
        number = len(self._steps)
        self._chosen_ids[number] = f"{int(position):010x}{digits}{number:04x}"
        return self._chosen_ids[number]

    async def _is_stored(self, snapshot: Snapshot, name: JobName) -> bool:
        queue, id = name
        return name not in self._removed and await snapshot.has(queues.key(queue, f"job#{id}"))


async def _is_dead(snapshot: Snapshot, name: JobName) -> bool:
    queue, id = name
    try:
        return await snapshot.has(queues.key(queue, f"dead#{id}"))
    except Error as error:
        # For a token that may not read dead jobs, the store keeps them.
        if error.code != "forbidden":
            raise
        return False
