"""The blocking interface. It only gives the operations their names and types, as `aio` does for asyncio."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Generic, Literal, cast, overload

from . import _settings
from ._blocking_registry import Registry
from ._client import Client
from ._drivers import T
from ._drivers.threads import Threads, finish
from ._operations import (
    gets,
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
from ._operations.claimer import Rules
from ._operations.levels import Consistency
from ._results import (
    Decision,
    Enqueued,
    Event,
    JobInfo,
    QueueStatus,
    Record,
    Records,
    ScheduleInfo,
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
from ._workers.runner import GRACE_DEFAULT
from ._workers.stopping import StopEvent


def open(directory: Path, *, timeout: Duration = TIMEOUT_DEFAULT) -> Concord:
    """Returns a handle for the store in a directory. A call starts the program `concord` if none serves it.

    Args:
        directory: It is created if it is missing. A leading `~` is the home directory.
        timeout: How long each call may take, with all its retries.
    """
    return Concord(Client(_settings.of_directory(directory, timeout), Threads()))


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
    return Concord(Client(_settings.of_servers(endpoints, token, timeout, certificates, token_file), Threads()))


def from_env() -> Concord:
    """Returns a handle for `CONCORD_ENDPOINTS` or `CONCORD_DATA_DIR`."""
    return Concord(Client(_settings.of_environment(), Threads()))


class Concord(BaseConcord):
    """A handle, which connects at its first use. Threads, greenlets and forked children can share it."""

    def __enter__(self) -> Concord:
        return self

    def __exit__(self, *_: object) -> None:
        finish(self._client.close())

    def close(self) -> None:
        """Releases the locks and jobs of this process, and closes its connections. Later calls fail."""
        finish(self._client.close())

    def get(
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
            return finish(gets.get(self._client, key, default))
        return finish(key_operations.get(self._client, key, default, levels.query_of(consistency, max_staleness)))

    def get_many(self, keys: Iterable[str]) -> dict[str, Any]:
        """Returns the values of those keys that exist, all at one revision."""
        return finish(key_operations.get_many(self._client, keys))

    def record(
        self, key: str, *, consistency: Consistency | None = None, max_staleness: Duration | None = None
    ) -> Record | None:
        """Returns the value with its revision and its deadline. The options are those of `get`."""
        return finish(key_operations.record(self._client, key, levels.query_of(consistency, max_staleness)))

    def put(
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
        return finish(key_operations.put(self._client, key, value, ttl, mod_revision, absent, present))

    def put_many(self, values: Mapping[str, object], *, ttl: Duration | None = None) -> int:
        """Stores up to 10,000 keys in one write, all or none, and returns the revision.

        Args:
            ttl: The time after which each key expires. Without it, they do not expire.
        """
        return finish(key_operations.put_many(self._client, values, ttl))

    def delete(self, key: str, *, mod_revision: int | None = None) -> bool:
        """Deletes a key, and returns whether it existed.

        Args:
            mod_revision: Raises `ConditionFailed` unless the last write of the key has this revision.
        """
        return finish(key_operations.delete(self._client, key, mod_revision))

    def increment(self, key: str, delta: int = 1, *, ttl: Duration | None = None) -> int:
        """Adds to an integer, or to 0 for an absent key, and returns the sum.

        Args:
            delta: The amount, which can be negative.
            ttl: The time after which the key expires. It applies only if this call creates the key.
        """
        return finish(key_operations.increment(self._client, key, delta, ttl))

    def scan(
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
        return finish(key_operations.scan(self._client, prefix, limit, level=level))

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
            after: The revision after which it begins. Without it, it begins at the start of the `with` block.
            initial: Whether it begins with a put for each present value, the oldest first. All are read into memory.
            consistency: "eventual" follows one node, also without a quorum. By default, it leaves such a node.
            max_staleness: Makes the watch eventual, and leaves a node that could be further behind than this.
        """
        level = levels.query_of(consistency, max_staleness)
        return Watch(watches.Watcher(self._client, prefix, after, initial, level))

    def mirror(
        self, prefix: str, *, consistency: Consistency | None = None, max_staleness: Duration | None = None
    ) -> Mirror:
        """Reads all keys with a prefix into memory, and keeps that copy current.

        Args:
            prefix: The start of the keys. The token must have the right to read all of them.
            consistency: "eventual" lets one node give the first snapshot, also without a quorum.
            max_staleness: Makes that read eventual, and fails if its answer could be older than this.
        """
        follower = mirrors.Follower(self._client, prefix, levels.query_of(consistency, max_staleness))
        finish(follower.start())
        return Mirror(follower)

    def transaction(self, function: Callable[[Transaction], T]) -> T:
        """Runs a function as a serializable transaction, again after each conflict, and returns its result."""
        result = finish(transactions.run(self._client, _with_transaction(function)))
        return cast(T, result)

    def lock(self, name: str, *, ttl: Duration = 10, wait: Duration | None = None) -> Lock:
        """Holds a lock in a `with` block.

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

    def queues(self, prefix: str = "") -> list[QueueStatus]:
        """Returns the numbers of the first 1,000 queues that have a job, a worker, a schedule or a pause.

        Args:
            prefix: The start of their names. `ID#` selects the queues of a tenant.
        """
        return finish(queues.statuses(self._client, prefix))

    def run(self, until: StopEvent | None = None, *, grace: Duration | None = GRACE_DEFAULT) -> None:
        """Runs the workers that are registered. It waits through outages, and raises any error that ends a worker.

        Args:
            until: An event that stops the workers. Without it, SIGTERM and SIGINT do.
            grace: How long running jobs then have to finish. The rest return to the queue, and their attempts do not
                count. `None` waits until their time limits.
        """
        finish(self._runner.run(until, grace))

    def run_until_idle(self) -> int:
        """Runs the due jobs of all workers one after another in this thread, until none is due. For tests.

        Returns the number of attempts. If a job raises anything but `Snooze`, its attempt fails, and this raises it.
        """
        return finish(self._runner.run_until_idle())


class Watch(BaseWatch):
    """Each change once and in order, also across outages. Raises `Compacted` if the history has lost one."""

    def __enter__(self) -> Watch:
        finish(self._watcher.start())
        return self

    def __exit__(self, *_: object) -> None:
        self._watcher.close()

    def __iter__(self) -> Watch:
        return self

    def __next__(self) -> Event:
        event = finish(self._watcher.next())
        if event is None:
            raise StopIteration
        return event

    def close(self) -> None:
        """Ends the iteration, also while another thread or task waits in it."""
        self._watcher.close()


class Mirror(BaseMirror):
    """A copy of a prefix that follows whole revisions, also across outages and in a forked child.

    Iteration gives the present snapshot, and the newest one after changes. It raises what `snapshot` raises.
    """

    def __enter__(self) -> Mirror:
        return self

    def __exit__(self, *_: object) -> None:
        self._follower.close()

    def __iter__(self) -> Mirror:
        return self

    def __next__(self) -> Snapshot:
        snapshot = finish(self._follower.next())
        if snapshot is None:
            raise StopIteration
        return snapshot

    def close(self) -> None:
        """Ends the mirror and its iteration, also while another thread or task waits in it."""
        self._follower.close()


class Transaction(BaseTransaction):
    """Reads see one revision and the transaction's own writes. The writes apply when its function returns."""

    def get(self, key: str, default: object = None) -> Any:
        """Returns the value, or `default` if the key is absent."""
        return finish(self._attempt.get(key, default))

    def scan(self, prefix: str = "", limit: int | None = None) -> Records:
        """Returns the records with a prefix. Any change among them is a conflict, also a new or deleted one.

        Args:
            prefix: The start of their keys.
            limit: The most records to return. Changes after the last one are then no conflict.
        """
        return finish(self._attempt.scan(prefix, limit))

    def enqueue(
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
        return finish(self._attempt.jobs().enqueue(self._name_of(queue), job))

    def submit(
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
        return finish(self._attempt.jobs().submit(self._attempt, self._name_of(queue), job))

    def cancel(self, queue: Queue[Any], id: str) -> bool:
        """Deletes a job in any state with the commit, and returns whether it exists."""
        return finish(self._attempt.jobs().cancel(self._attempt, self._name_of(queue), id))


def _with_transaction(function: Callable[[Transaction], object]) -> transactions.Function:
    return lambda attempt: function(Transaction(attempt))


class Lock:
    """Gives a `Guard` to a `with` block. Leaving a lost one raises `Lost`, unless another exception is under way."""

    def __init__(self, acquisition: locks.Acquisition) -> None:
        self._acquisition = acquisition

    def __enter__(self) -> Guard:
        holder = finish(self._acquisition.enter())
        return Guard(holder)

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        finish(self._acquisition.exit(error))


class Guard(BaseGuard):
    """A held lock or leadership. Its writes are fenced: after the loss they raise `Lost`, and write nothing."""

    def put(self, key: str, value: object, *, ttl: Duration | None = None) -> int:
        """Stores a value, and returns the revision. The options are those of `Concord.put`."""
        return finish(self._holder.put(key, value, ttl))

    def transaction(self, function: Callable[[Transaction], T]) -> T:
        """Runs a function as `Concord.transaction` does."""
        result = finish(self._holder.transaction(_with_transaction(function)))
        return cast(T, result)


class Election:
    """A lock whose holder publishes a value."""

    def __init__(self, client: Client, name: str) -> None:
        self.name = name
        self._client = client

    def campaign(self, value: object, *, ttl: Duration = 10, wait: Duration | None = None) -> Lock:
        """Leads in a `with` block. The options are those of `Concord.lock`."""
        return Lock(locks.campaign(self._client, self.name, value, ttl, wait))

    def leader(self) -> Any:
        """Returns the value of the leader, or `None`."""
        return finish(locks.leader(self._client, self.name))


class RateLimiter:
    """A token bucket that all clients with the same name and rate share."""

    def __init__(self, limiter: limiters.Limiter) -> None:
        self._limiter = limiter

    def try_acquire(self, permits: int = 1) -> Decision:
        """Takes permits if the bucket has them. Once an outage is known, it raises `Unavailable` quickly.

        Args:
            permits: How many to take, all or none.
        """
        return finish(self._limiter.try_acquire(permits))

    def acquire(self, permits: int = 1) -> None:
        """Waits for the permits, and takes them.

        Args:
            permits: How many to take, up to the `burst`.
        """
        finish(self._limiter.acquire(permits))


class Queue(BaseQueue, Generic[V]):
    """Jobs that run at least once, on workers in any process and language.

    `Queue[T]` tells a type checker the type of their values, such as a `TypedDict`. Nothing checks it at run time.
    """

    def enqueue(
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
        return finish(queues.enqueue(self._client, self.name, queues.job_fields(value, after, at, id, replace)))

    def submit(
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
        return finish(queues.submit(self._client, self.name, queues.job_fields(value, after, at, id, replace)))

    def enqueue_many(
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
        return finish(queues.enqueue_many(self._client, self.name, values, after, at, ids, replace))

    def get(self, id: str) -> JobInfo[V] | None:
        """Returns a job, or `None` if it is complete or cancelled."""
        return finish(queues.get(self._client, self.name, id))

    def jobs(
        self, state: Literal["waiting", "running", "dead"] = "waiting", limit: int | None = None
    ) -> list[JobInfo[V]]:
        """Lists jobs. It reads 100 at a time, so a job that moves meanwhile can be missing, or appear twice.

        Args:
            state: The state of the jobs.
            limit: The most jobs to return. Without it, all are read into memory.
        """
        return finish(queues.jobs(self._client, self.name, state, limit))

    def status(self) -> QueueStatus:
        """Counts the jobs, workers and schedules. An unused queue has none."""
        return finish(queues.status(self._client, self.name))

    def cancel(self, id: str) -> None:
        """Deletes a job in any state, or raises `NotFound`. A running job can no longer complete."""
        finish(queues.cancel(self._client, self.name, id))

    def retry(self, id: str) -> None:
        """Makes a dead job due at once, with all of its attempts. Raises `NotFound` for any other job."""
        finish(queues.retry(self._client, self.name, id))

    def clear(self, state: Literal["waiting", "dead"] | None = None) -> int:
        """Deletes the waiting and the dead jobs, and returns their number. Running jobs continue, and schedules stay.

        Args:
            state: Deletes only the jobs in this state.
        """
        return finish(queues.clear(self._client, self.name, state))

    def pause(self) -> bool:
        """Keeps all workers from starting jobs. Returns false if that was so. Raises `NotFound` for an unused queue."""
        return finish(queues.set_paused(self._client, self.name, True))

    def resume(self) -> bool:
        """Ends a pause. Returns false if there was none."""
        return finish(queues.set_paused(self._client, self.name, False))

    def ensure_schedule(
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
        finish(schedules.ensure(self._client, self.name, name, schedule, skip_overlaps))

    def schedules(self) -> list[ScheduleInfo]:
        """Lists the schedules, in the order of their names."""
        return finish(schedules.list_all(self._client, self.name))

    def delete_schedule(self, name: str) -> None:
        """Deletes a schedule, or raises `NotFound`. Its jobs stay."""
        finish(schedules.delete(self._client, self.name, name))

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
            self._runner.handlers.append((options, handlers.Blocking(handler, Job)))
            return handler

        return register


class Job(BaseJob[V]):
    """One attempt of a job, with its `id`, its `value`, the number `attempt` from 1, and the time `due`."""

    @overload
    def complete(self) -> None: ...

    @overload
    def complete(self, function: Callable[[Transaction], T]) -> T: ...

    def complete(self, function: Callable[[Transaction], object] | None = None) -> Any:
        """Completes the job now. It waits through an outage until the time limit, and can raise `Lost`.

        Args:
            function: A transaction whose writes commit with the completion, and so apply once.
        """
        return finish(self._claim.complete(None if function is None else _with_transaction(function)))
