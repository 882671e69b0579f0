"""The interface for asyncio. It has the names of `concord_kv`. Await whatever uses the store.

Its results and exceptions, and `escape_name`, are the same objects as in `concord_kv`.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable, Generator, Iterable, Mapping
from typing import Any, Generic, Literal, cast, overload

from . import _settings
from ._aio_registry import Observation, Registration, Registry
from ._client import Client
from ._drivers import T
from ._drivers.tasks import Tasks
from ._errors import (
    Busy,
    Compacted,
    ConditionFailed,
    Error,
    GiveUp,
    Lost,
    NotFound,
    OpenError,
    OutcomeUnknown,
    Snooze,
    Unavailable,
    Wait,
)
from ._names import escape_name
from ._operations import (
    gets,
    joined_gets,
    levels,
    limiters,
    locks,
    mirrors,
    queues,
    schedules,
    transactions,
    watches,
)
from ._operations import keys as key_operations
from ._operations.awaits import must_be_awaited
from ._operations.claimer import Rules
from ._operations.claims import Claim
from ._operations.levels import Consistency
from ._results import (
    Decision,
    DrainMark,
    Enqueued,
    Event,
    Instance,
    InstanceStatus,
    JobInfo,
    Listing,
    QueueStatus,
    Record,
    Records,
    ScheduleInfo,
    ServiceSummary,
    Snapshot,
)
from ._settings import TIMEOUT_DEFAULT
from ._shared import (
    BaseConcord,
    BaseGuard,
    BaseJob,
    BaseMirror,
    BaseQueue,
    BaseTransaction,
    BaseWatch,
    WorkerDecorator,
)
from ._times import Duration, Time
from ._transport.credentials import Path
from ._transport.server import Certificates
from ._typing import V
from ._workers import handlers
from ._workers.async_handlers import InTask, InThread, is_async
from ._workers.runner import GRACE_DEFAULT
from ._workers.stopping import StopEvent

__all__ = [
    "Busy",
    "Compacted",
    "Concord",
    "ConditionFailed",
    "Decision",
    "DrainMark",
    "Election",
    "Enqueued",
    "Error",
    "Event",
    "GiveUp",
    "Guard",
    "Instance",
    "InstanceStatus",
    "Job",
    "JobInfo",
    "Listing",
    "Lock",
    "Lost",
    "Mirror",
    "NotFound",
    "Observation",
    "OpenError",
    "OutcomeUnknown",
    "Queue",
    "QueueStatus",
    "RateLimiter",
    "Record",
    "Records",
    "Registration",
    "Registry",
    "ScheduleInfo",
    "ServiceSummary",
    "Snapshot",
    "Transaction",
    "Unavailable",
    "Snooze",
    "Wait",
    "Watch",
    "connect",
    "escape_name",
    "from_env",
    "open",
]


def open(directory: Path, *, timeout: Duration = TIMEOUT_DEFAULT) -> Concord:
    """Returns a handle for the store in a directory. A call starts the program `concord` if none serves it.

    Args:
        directory: It is created if it is missing. A leading `~` is the home directory.
        timeout: How long each call may take, with all its retries.
    """
    return Concord(Client(_settings.of_directory(directory, timeout), Tasks()))


def connect(
    endpoints: str | Iterable[str],
    token: str | None = None,
    timeout: Duration = TIMEOUT_DEFAULT,
    *,
    ca_cert: Path | None = None,
    client_cert: Path | None = None,
    client_key: Path | None = None,
    token_file: Path | None = None,
) -> Concord:
    """Returns a handle for the servers of one cluster. Each new connection uses the present content of the PEM files.

    Args:
        endpoints: The URLs of nodes or of a proxy, as a list or separated by commas. With a PEM file, `host:port` means
            `https://host:port`, and `http://` is refused.
        token: For a cluster with authentication.
        timeout: How long each call may take, with all its retries.
        ca_cert: A PEM file with the authorities to trust for `https`, instead of those of the system.
        client_cert: A PEM file with a certificate for the servers to check.
        client_key: A PEM file with its key, unless `client_cert` has that too.
        token_file: A file with the token, instead of `token`. It is read again when a server rejects the token.
    """
    certificates = Certificates(ca_cert, client_cert, client_key)
    return Concord(Client(_settings.of_servers(endpoints, token, timeout, certificates, token_file), Tasks()))


def from_env() -> Concord:
    """Returns a handle for `CONCORD_ENDPOINTS` or `CONCORD_DATA_DIR`."""
    return Concord(Client(_settings.of_environment(), Tasks()))


class Concord(BaseConcord):
    """A handle, which connects at its first use. Tasks, event loops and forked children can share it."""

    async def __aenter__(self) -> Concord:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._client.close()

    async def close(self) -> None:
        """Releases the locks and jobs of this process, and closes its connections. Later calls fail."""
        await self._client.close()

    async def get(
        self,
        key: str,
        default: object = None,
        *,
        consistency: Consistency | None = None,
        max_staleness: Duration | None = None,
    ) -> Any:
        """Returns the value, or `default` if the key is absent. `record` also tells the age of an eventual read.

        Args:
            consistency: "eventual" lets one node answer, also without a quorum. The default is linearizable.
            max_staleness: Makes the read eventual, and fails if the answer could be older than this.
        """
        if consistency is None and max_staleness is None:
            return await gets.get(self._client, key, default, joined_gets.fetch_joined)
        return await key_operations.get(self._client, key, default, levels.query_of(consistency, max_staleness))

    async def get_many(self, keys: Iterable[str]) -> dict[str, Any]:
        """Returns the values of those keys that exist, all at one revision."""
        return await key_operations.get_many(self._client, keys)

    async def record(
        self, key: str, *, consistency: Consistency | None = None, max_staleness: Duration | None = None
    ) -> Record | None:
        """Returns the value with its revision and its deadline. The options are those of `get`."""
        return await key_operations.record(self._client, key, levels.query_of(consistency, max_staleness))

    async def put(
        self,
        key: str,
        value: object,
        *,
        ttl: Duration | None = None,
        mod_revision: int | None = None,
        absent: bool = False,
        present: bool = False,
    ) -> int:
        """Stores JSON, text or bytes, and returns the revision.

        It takes one condition, and raises `ConditionFailed` unless that holds.

        Args:
            ttl: The time after which the key expires. Without it, the key does not expire.
            mod_revision: The condition that the last write of the key has this revision.
            absent: The condition that the key does not exist.
            present: The condition that it exists.
        """
        return await key_operations.put(self._client, key, value, ttl, mod_revision, absent, present)

    async def put_many(self, values: Mapping[str, object], *, ttl: Duration | None = None) -> int:
        """Stores up to 10,000 keys in one write, all or none, and returns the revision.

        Args:
            ttl: The time after which each key expires. Without it, they do not expire.
        """
        return await key_operations.put_many(self._client, values, ttl)

    async def delete(self, key: str, *, mod_revision: int | None = None) -> bool:
        """Deletes a key, and returns whether it existed.

        Args:
            mod_revision: Raises `ConditionFailed` unless the last write of the key has this revision.
        """
        return await key_operations.delete(self._client, key, mod_revision)

    async def increment(self, key: str, delta: int = 1, *, ttl: Duration | None = None) -> int:
        """Adds to an integer, or to 0 for an absent key, and returns the sum.

        Args:
            delta: The amount, which can be negative.
            ttl: The time after which the key expires. It applies only if this call creates the key.
        """
        return await key_operations.increment(self._client, key, delta, ttl)

    async def scan(
        self,
        prefix: str = "",
        limit: int | None = None,
        *,
        consistency: Consistency | None = None,
        max_staleness: Duration | None = None,
    ) -> Records:
        """Returns the records with a prefix, all at one revision.

        Args:
            prefix: The start of their keys.
            limit: The most records to return. Without it, all are read into memory.
            consistency: "eventual" lets one node answer, also without a quorum. The default is linearizable.
            max_staleness: Makes the read eventual, and fails if the answer could be older than this.
        """
        level = levels.query_of(consistency, max_staleness)
        return await key_operations.scan(self._client, prefix, limit, level=level)

    def watch(
        self,
        prefix: str = "",
        after: int | None = None,
        *,
        initial: bool = False,
        consistency: Consistency | None = None,
        max_staleness: Duration | None = None,
    ) -> Watch:
        """Follows the changes of keys.

        Args:
            prefix: The start of the keys.
            after: The revision after which it begins. Without it, it begins at the start of the `async with` block.
            initial: Whether it begins with a put for each present value, the oldest first. All are read into memory.
            consistency: "eventual" follows one node, also without a quorum. By default, it leaves such a node.
            max_staleness: Makes the watch eventual, and leaves a node that could be further behind than this.
        """
        level = levels.query_of(consistency, max_staleness)
        return Watch(watches.Watcher(self._client, prefix, after, initial, level))

    def mirror(
        self, prefix: str, *, consistency: Consistency | None = None, max_staleness: Duration | None = None
    ) -> Mirror:
        """Reads all keys with a prefix into memory, and keeps that copy current. Await it, or use it in `async with`.

        Args:
            prefix: The start of the keys. The token must have the right to read all of them.
            consistency: "eventual" lets one node give the first snapshot, also without a quorum.
            max_staleness: Makes that read eventual, and fails if its answer could be older than this.
        """
        return Mirror(mirrors.Follower(self._client, prefix, levels.query_of(consistency, max_staleness)))

    async def transaction(self, function: Callable[[Transaction], Awaitable[T]]) -> T:
        """Runs a function as a serializable transaction, again after each conflict, and returns its result."""
        result = await transactions.run(self._client, _with_transaction(function))
        return cast(T, result)

    def lock(self, name: str, *, ttl: Duration = 10, wait: Duration | None = None) -> Lock:
        """Holds a lock in an `async with` block.

        Args:
            ttl: How long after a crash the lock is free. It is renewed meanwhile.
            wait: The time after which it raises `Busy`. `None` waits without limit, and 0 not at all.
        """
        return Lock(locks.lock(self._client, name, ttl, wait))

    def election(self, name: str) -> Election:
        """Returns the election of this name."""
        return Election(self._client, name)

    def registry(self, *, ttl: Duration = 10) -> Registry:
        """Returns the service registry, which lists each instance of a service while it is alive.

        Args:
            ttl: How long after a crash the instances that it has registered are still listed.
        """
        return Registry(self._client, ttl)

    def rate_limiter(
        self, name: str, rate: int, per: Duration = 1, burst: int | None = None, *, stagger: bool = False
    ) -> RateLimiter:
        """Returns a token bucket.

        Args:
            rate: The permits that it gains in the time `per`.
            per: That time.
            burst: The most permits that it holds. The default is `rate`.
            stagger: Whether each denial gets a `retry_after` of its own, one permit later than the last. Jobs that wait
                for that long do not all wake together.
        """
        return RateLimiter(limiters.Limiter(self._client, name, rate, per, burst, stagger))

    def queue(self, name: str) -> Queue[Any]:
        """Returns the queue of this name. It needs no setup. Annotate it as `Queue[T]` to type its values."""
        return Queue(self._client, self._runner, name)

    async def queues(self, prefix: str = "") -> list[QueueStatus]:
        """Returns the numbers of the first 1,000 queues that have a job, a worker, a schedule or a pause.

        Args:
            prefix: The start of their names. `ID#` selects the queues of a tenant.
        """
        return await queues.statuses(self._client, prefix)

    async def run(self, until: StopEvent | None = None, *, grace: Duration | None = GRACE_DEFAULT) -> None:
        """Runs the workers that are registered. It waits through outages, and raises any error that ends a worker.

        Args:
            until: An event that stops the workers. Without it, SIGTERM and SIGINT do.
            grace: How long running jobs then have to finish. The rest return to the queue, and their attempts do not
                count. `None` waits until their time limits.
        """
        await self._runner.run(until, grace)

    async def run_until_idle(self) -> int:
        """Runs the due jobs of all workers one after another, until none is due. For tests.

        Returns the number of attempts. If a job raises anything but `Snooze`, its attempt fails, and this raises it.
        """
        return await self._runner.run_until_idle()


class Watch(BaseWatch):
    """Each change once and in order, also across outages. Raises `Compacted` if the history has lost one."""

    async def __aenter__(self) -> Watch:
        await self._watcher.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._watcher.close()

    def __aiter__(self) -> Watch:
        return self

    async def __anext__(self) -> Event:
        event = await self._watcher.next()
        if event is None:
            raise StopAsyncIteration
        return event

    async def close(self) -> None:
        """Ends the iteration, also while another thread or task waits in it."""
        self._watcher.close()


class Mirror(BaseMirror):
    """A copy of a prefix that follows whole revisions, also across outages and in a forked child.

    Iteration gives the present snapshot, and the newest one after changes. It raises what `snapshot` raises.
    """

    def __await__(self) -> Generator[Any, None, Mirror]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Mirror:
        await self._follower.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._follower.close()

    def __aiter__(self) -> Mirror:
        return self

    async def __anext__(self) -> Snapshot:
        snapshot = await self._follower.next()
        if snapshot is None:
            raise StopAsyncIteration
        return snapshot

    async def close(self) -> None:
        """Ends the mirror and its iteration, also while another thread or task waits in it."""
        self._follower.close()


class Transaction(BaseTransaction):
    """Reads see one revision and the transaction's own writes. The writes apply when its function returns."""

    async def get(self, key: str, default: object = None) -> Any:
        """Returns the value, or `default` if the key is absent."""
        return await self._attempt.get(key, default)

    async def scan(self, prefix: str = "", limit: int | None = None) -> Records:
        """Returns the records with a prefix. Any change among them is a conflict, also a new or deleted one.

        Args:
            prefix: The start of their keys.
            limit: The most records to return. Changes after the last one are then no conflict.
        """
        return await self._attempt.scan(prefix, limit)

    @must_be_awaited
    async def enqueue(
        self,
        queue: Queue[V],
        value: V,
        *,
        after: Duration | None = None,
        at: Time | None = None,
        id: str | None = None,
        replace: bool = False,
    ) -> str:
        """Adds a job with the commit, and returns its id. The options are those of `Queue.enqueue`."""
        job = queues.job_fields(value, after, at, id, replace)
        return await self._attempt.jobs().enqueue(self._name_of(queue), job)

    @must_be_awaited
    async def submit(
        self,
        queue: Queue[V],
        value: V,
        *,
        after: Duration | None = None,
        at: Time | None = None,
        id: str | None = None,
        replace: bool = False,
    ) -> Enqueued:
        """Does what `enqueue` does, and reads what the commit will do. The options are those of `Queue.submit`."""
        job = queues.job_fields(value, after, at, id, replace)
        return await self._attempt.jobs().submit(self._attempt, self._name_of(queue), job)

    @must_be_awaited
    async def cancel(self, queue: Queue[Any], id: str) -> bool:
        """Deletes a job in any state with the commit, and returns whether it exists."""
        return await self._attempt.jobs().cancel(self._attempt, self._name_of(queue), id)


def _with_transaction(function: Callable[[Transaction], object]) -> transactions.Function:
    return lambda attempt: function(Transaction(attempt))


class Lock:
    """Gives a `Guard` to `async with`. Leaving a lost one raises `Lost`, unless another exception is under way."""

    def __init__(self, acquisition: locks.Acquisition) -> None:
        self._acquisition = acquisition

    async def __aenter__(self) -> Guard:
        holder = await self._acquisition.enter()
        return Guard(holder)

    async def __aexit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        await self._acquisition.exit(error)


class Guard(BaseGuard):
    """A held lock or leadership. Its writes are fenced: after the loss they raise `Lost`, and write nothing."""

    async def put(self, key: str, value: object, *, ttl: Duration | None = None) -> int:
        """Stores a value, and returns the revision. The options are those of `Concord.put`."""
        return await self._holder.put(key, value, ttl)

    async def transaction(self, function: Callable[[Transaction], Awaitable[T]]) -> T:
        """Runs a function as `Concord.transaction` does."""
        result = await self._holder.transaction(_with_transaction(function))
        return cast(T, result)


class Election:
    """A lock whose holder publishes a value."""

    def __init__(self, client: Client, name: str) -> None:
        self.name = name
        self._client = client

    def campaign(self, value: object, *, ttl: Duration = 10, wait: Duration | None = None) -> Lock:
        """Leads in an `async with` block. The options are those of `Concord.lock`."""
        return Lock(locks.campaign(self._client, self.name, value, ttl, wait))

    async def leader(self) -> Any:
        """Returns the value of the leader, or `None`."""
        return await locks.leader(self._client, self.name)


class RateLimiter:
    """A token bucket that all clients with the same name and rate share."""

    def __init__(self, limiter: limiters.Limiter) -> None:
        self._limiter = limiter

    async def try_acquire(self, permits: int = 1) -> Decision:
        """Takes permits if the bucket has them. Once an outage is known, it raises `Unavailable` quickly.

        Args:
            permits: How many to take, all or none.
        """
        return await self._limiter.try_acquire(permits)

    async def acquire(self, permits: int = 1) -> None:
        """Waits for the permits, and takes them.

        Args:
            permits: How many to take, up to the `burst`.
        """
        await self._limiter.acquire(permits)


class Queue(BaseQueue, Generic[V]):
    """Jobs that run at least once, on workers in any process and language.

    `Queue[T]` tells a type checker the type of their values, such as a `TypedDict`. Nothing checks it at run time.
    """

    async def enqueue(
        self,
        value: V,
        *,
        after: Duration | None = None,
        at: Time | None = None,
        id: str | None = None,
        replace: bool = False,
    ) -> str:
        """Adds a job, and returns its id. `submit` also tells whether the job was dropped.

        Args:
            after: The delay until the job is due. A negative one counts as 0.
            at: The time at which it is due, instead of `after`. A `datetime` needs a time zone.
            id: Its id, of 1 to 255 bytes. It replaces a dead job, and is dropped beside a waiting or running one.
            replace: Whether it replaces any job with this `id`. A running one is cancelled, and ends first.
        """
        return await queues.enqueue(self._client, self.name, queues.job_fields(value, after, at, id, replace))

    async def submit(
        self,
        value: V,
        *,
        after: Duration | None = None,
        at: Time | None = None,
        id: str | None = None,
        replace: bool = False,
    ) -> Enqueued:
        """Does what `enqueue` does, and returns whether the job was added, has replaced another one, or was dropped.

        Args:
            after: The delay until the job is due. A negative one counts as 0.
            at: The time at which it is due, instead of `after`. A `datetime` needs a time zone.
            id: Its id, of 1 to 255 bytes. It replaces a dead job, and is dropped beside a waiting or running one.
            replace: Whether it replaces any job with this `id`. A running one is cancelled, and ends first.
        """
        return await queues.submit(self._client, self.name, queues.job_fields(value, after, at, id, replace))

    async def enqueue_many(
        self,
        values: Iterable[V],
        *,
        after: Duration | None = None,
        at: Time | None = None,
        ids: Iterable[str] | None = None,
        replace: bool = False,
    ) -> list[Enqueued]:
        """Adds up to 3,333 jobs in one write, all or none. Returns the outcome of each, as `submit` does.

        Args:
            after: The delay until all of them are due.
            at: The time at which they are due, instead of `after`.
            ids: One id for each value. The limit is then 1,999 jobs, and lower with `replace`. The id of a dead job
                counts as 1.6, so 1,249 always fit without `replace`.
            replace: Whether each replaces any job with its id.
        """
        return await queues.enqueue_many(self._client, self.name, values, after, at, ids, replace)

    async def get(self, id: str) -> JobInfo[V] | None:
        """Returns a job, or `None` if it is complete or cancelled."""
        return await queues.get(self._client, self.name, id)

    async def jobs(
        self, state: Literal["waiting", "running", "dead"] = "waiting", limit: int | None = None
    ) -> list[JobInfo[V]]:
        """Lists jobs. It reads 100 at a time, so a job that moves meanwhile can be missing, or appear twice.

        Args:
            state: The state of the jobs.
            limit: The most jobs to return. Without it, all are read into memory.
        """
        return await queues.jobs(self._client, self.name, state, limit)

    async def status(self) -> QueueStatus:
        """Counts the jobs, workers and schedules. An unused queue has none."""
        return await queues.status(self._client, self.name)

    async def cancel(self, id: str) -> None:
        """Deletes a job in any state, or raises `NotFound`. A running job can no longer complete."""
        await queues.cancel(self._client, self.name, id)

    async def retry(self, id: str) -> None:
        """Makes a dead job due at once, with all of its attempts. Raises `NotFound` for any other job."""
        await queues.retry(self._client, self.name, id)

    async def clear(self, state: Literal["waiting", "dead"] | None = None) -> int:
        """Deletes the waiting and the dead jobs, and returns their number. Running jobs continue, and schedules stay.

        Args:
            state: Deletes only the jobs in this state.
        """
        return await queues.clear(self._client, self.name, state)

    async def pause(self) -> bool:
        """Keeps all workers from starting jobs. Returns false if that was so. Raises `NotFound` for an unused queue."""
        return await queues.set_paused(self._client, self.name, True)

    async def resume(self) -> bool:
        """Ends a pause. Returns false if there was none."""
        return await queues.set_paused(self._client, self.name, False)

    async def ensure_schedule(
        self,
        name: str,
        value: V,
        *,
        every: Duration | None = None,
        cron: str | None = None,
        zone: str | None = None,
        skip_overlaps: bool | None = None,
    ) -> None:
        """Creates or updates a schedule, which enqueues a JSON value at each tick while the queue has a worker.

        Args:
            every: The interval, of at least 0.1 seconds. It ticks at the multiples since 1970.
            cron: An expression of crontab, instead of `every`.
            zone: The time zone of `cron`, such as "Europe/Berlin". The default is UTC.
            skip_overlaps: Whether a tick adds no job while the last one is waiting or running. `None` keeps what the
                schedule has, which is false for a new one.
        """
        schedule = schedules.fields(value, every, cron, zone)
        await schedules.ensure(self._client, self.name, name, schedule, skip_overlaps)

    async def schedules(self) -> list[ScheduleInfo]:
        """Lists the schedules, in the order of their names."""
        return await schedules.list_all(self._client, self.name)

    async def delete_schedule(self, name: str) -> None:
        """Deletes a schedule, or raises `NotFound`. Its jobs stay."""
        await schedules.delete(self._client, self.name, name)

    def worker(
        self,
        *,
        concurrency: int = 8,
        attempts: int = 10,
        backoff: tuple[Duration, Duration] = (5, 3600),
        time_limit: Duration = 600,
        ttl: Duration = 10,
        stuck_max: int | None = None,
    ) -> WorkerDecorator[Job[V]]:
        """Registers a function that `Concord.run` calls for each job. An exception fails the attempt.

        An `async def` function runs in a task, and a plain one in a thread.

        Args:
            concurrency: How many jobs run at a time.
            attempts: The attempts after which a job is dead, 1 to 100.
            backoff: The pause after the first failure, and the longest pause. It doubles with each attempt.
            time_limit: The time after which an attempt has failed, and another job gets its slot.
            ttl: How long after a crash other workers take over the jobs.
            stuck_max: How many functions may still be running after their time limit. With more, `run` fails. The
                default is twice the `concurrency`, and at least 16.
        """
        options = handlers.options(Rules(self.name, attempts, backoff, time_limit, ttl), concurrency, stuck_max)

        def register(handler: Any) -> Any:
            if is_async(handler):
                self._runner.handlers.append((options, InTask(handler, Job)))
            else:
                self._runner.handlers.append((options, InThread(handler, _JobOfThread)))
            return handler

        return register


class Job(BaseJob[V]):
    """One attempt of a job, with its `id`, its `value`, the number `attempt` from 1, and the time `due`."""

    @overload
    async def complete(self) -> None: ...

    @overload
    async def complete(self, function: Callable[[Transaction], Awaitable[T]]) -> T: ...

    @must_be_awaited
    async def complete(self, function: Callable[[Transaction], object] | None = None) -> Any:
        """Completes the job now. It waits through an outage until the time limit, and can raise `Lost`.

        Args:
            function: A transaction whose writes commit with the completion, and so apply once.
        """
        return await self._claim.complete(None if function is None else _with_transaction(function))


class _JobOfThread(Job[Any]):
    """The job of a plain function, which cannot await. A `complete` that it did not await would lose its writes."""

    def __init__(self, claim: Claim) -> None:
        super().__init__(claim)
        self._loop = asyncio.get_running_loop()
        self._loop_thread = threading.get_ident()

    def complete(self, function: Any = None) -> Any:
        completion = super().complete(function)
        if threading.get_ident() == self._loop_thread:
            return completion
        return asyncio.run_coroutine_threadsafe(completion, self._loop).result()
