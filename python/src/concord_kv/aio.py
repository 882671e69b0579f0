"""The interface for asyncio. It has the names of `concord_kv`. Await whatever uses the store."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import Any, TypeVar, cast, overload

from . import _settings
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
    Unavailable,
    Wait,
)
from ._operations import keys, limiters, locks, queues, transactions, watches, workers
from ._operations.runner import StopEvent
from ._results import Decision, Event, JobInfo, Record, Records
from ._settings import TIMEOUT_DEFAULT
from ._shared import BaseConcord, BaseGuard, BaseJob, BaseQueue, BaseTransaction
from ._times import Duration, Time
from ._transport.server import Certificates, Path

__all__ = [
    "Busy",
    "Compacted",
    "Concord",
    "ConditionFailed",
    "Decision",
    "Election",
    "Error",
    "Event",
    "GiveUp",
    "Guard",
    "Job",
    "JobInfo",
    "Lock",
    "Lost",
    "NotFound",
    "OpenError",
    "OutcomeUnknown",
    "Queue",
    "RateLimiter",
    "Record",
    "Records",
    "Transaction",
    "Unavailable",
    "Wait",
    "Watch",
    "connect",
    "from_env",
    "open",
]

Handler = TypeVar("Handler", bound=Callable[["Job"], Awaitable[object]])


def open(directory: Path, *, timeout: Duration = TIMEOUT_DEFAULT) -> Concord:
    """Returns a handle for the store in a directory. A call starts the program `concord` if none serves it."""
    return Concord(Client(_settings.of_directory(directory, timeout), Tasks()))


def connect(
    endpoints: str | Iterable[str],
    token: str | None = None,
    timeout: Duration = TIMEOUT_DEFAULT,
    *,
    ca_cert: Path | None = None,
    client_cert: Path | None = None,
    client_key: Path | None = None,
) -> Concord:
    """Returns a handle for the servers of one cluster. The certificates are PEM files, for `https`."""
    certificates = Certificates(ca_cert, client_cert, client_key)
    return Concord(Client(_settings.of_servers(endpoints, token, timeout, certificates), Tasks()))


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

    async def get(self, key: str, default: object = None) -> Any:
        """Returns the value, or `default` if the key is absent."""
        return await keys.get(self._client, key, default)

    async def record(self, key: str) -> Record | None:
        """Returns the value with its revision and its deadline."""
        return await keys.record(self._client, key)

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
        """Stores JSON, text or bytes, and returns the revision. Without `ttl`, the key does not expire.

        It takes one condition, and raises `ConditionFailed` unless that holds.
        """
        return await keys.put(self._client, key, value, ttl, mod_revision, absent, present)

    async def delete(self, key: str, *, mod_revision: int | None = None) -> bool:
        """Deletes a key, and returns whether it existed."""
        return await keys.delete(self._client, key, mod_revision)

    async def increment(self, key: str, delta: int = 1, *, ttl: Duration | None = None) -> int:
        """Adds to an integer, and returns the sum. `ttl` applies only if this creates the key."""
        return await keys.increment(self._client, key, delta, ttl)

    async def scan(self, prefix: str = "", limit: int | None = None) -> Records:
        """Returns the records with a prefix, all at one revision."""
        return await keys.scan(self._client, prefix, limit)

    def watch(self, prefix: str = "", after: int | None = None) -> Watch:
        """Follows the changes after a revision, or those from the start of the `async with` block on."""
        return Watch(watches.Watcher(self._client, prefix, after))

    async def transaction(self, function: Callable[[Transaction], Awaitable[T]]) -> T:
        """Runs a function as a serializable transaction, again after each conflict, and returns its result."""
        result = await transactions.run(self._client, _with_transaction(function))
        return cast(T, result)

    def lock(self, name: str, *, ttl: Duration = 10, wait: Duration | None = None) -> Lock:
        """Holds a lock in an `async with` block. Raises `Busy` after `wait`. A crash frees the lock after `ttl`."""
        return Lock(locks.lock(self._client, name, ttl, wait))

    def election(self, name: str) -> Election:
        """Returns the election of this name."""
        return Election(self._client, name)

    def rate_limiter(self, name: str, rate: int, per: Duration = 1, burst: int | None = None) -> RateLimiter:
        """Returns a token bucket that gains `rate` permits in the time `per`, and holds up to `burst`."""
        return RateLimiter(limiters.Limiter(self._client, name, rate, per, burst))

    def queue(self, name: str) -> Queue:
        """Returns the queue of this name. It needs no setup."""
        return Queue(self._client, self._runner, name)

    async def run(self, until: StopEvent | None = None) -> None:
        """Runs the workers until the event is set, or without one until SIGTERM or SIGINT. Running jobs finish."""
        await self._runner.run(until)


class Watch:
    """Each change once and in order, also across outages. Raises `Compacted` if the history has lost one."""

    def __init__(self, watcher: watches.Watcher) -> None:
        self._watcher = watcher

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


class Transaction(BaseTransaction):
    """Reads see one revision and the transaction's own writes. The writes apply when its function returns."""

    async def get(self, key: str, default: object = None) -> Any:
        """Returns the value, or `default` if the key is absent."""
        return await self._attempt.get(key, default)

    async def scan(self, prefix: str = "", limit: int | None = None) -> Records:
        """Returns the records with a prefix. Any change among them is a conflict, also a new or deleted one."""
        return await self._attempt.scan(prefix, limit)

    async def enqueue(
        self,
        queue: Queue,
        value: object,
        *,
        after: Duration | None = None,
        at: Time | None = None,
        id: str | None = None,
        replace: bool = False,
    ) -> str:
        """Adds a job with the commit, and returns its id. The options are those of `Queue.enqueue`."""
        return self._enqueue(queue, queues.job_fields(value, after, at, id, replace))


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
        """Stores a value as `Concord.put` does, and returns the revision."""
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
        """Takes the permits if the bucket has them."""
        return await self._limiter.try_acquire(permits)

    async def acquire(self, permits: int = 1) -> None:
        """Waits for the permits, and takes them."""
        await self._limiter.acquire(permits)


class Queue(BaseQueue):
    """Jobs that run at least once, on workers in any process and language."""

    async def enqueue(
        self,
        value: object,
        *,
        after: Duration | None = None,
        at: Time | None = None,
        id: str | None = None,
        replace: bool = False,
    ) -> str:
        """Adds a job, and returns its id. While a job has that `id`, none is added. `replace` changes a waiting one."""
        return await queues.enqueue(self._client, self.name, queues.job_fields(value, after, at, id, replace))

    async def get(self, id: str) -> JobInfo | None:
        """Returns a job, or `None` if it is complete or cancelled."""
        return await queues.get(self._client, self.name, id)

    async def cancel(self, id: str) -> None:
        """Deletes a job in any state, or raises `NotFound`. A running job can no longer complete."""
        await queues.cancel(self._client, self.name, id)

    async def ensure_schedule(
        self,
        name: str,
        value: object,
        *,
        every: Duration | None = None,
        cron: str | None = None,
        zone: str | None = None,
    ) -> None:
        """Creates or updates a schedule, which enqueues a JSON value at each tick. `cron` is in UTC, or in `zone`."""
        await queues.ensure_schedule(self._client, self.name, name, value, every, cron, zone)

    async def delete_schedule(self, name: str) -> None:
        """Deletes a schedule, or raises `NotFound`. Its jobs stay."""
        await queues.delete_schedule(self._client, self.name, name)

    def worker(
        self,
        *,
        concurrency: int = 8,
        attempts: int = 10,
        backoff: tuple[Duration, Duration] = (5, 3600),
        time_limit: Duration = 600,
        ttl: Duration = 10,
    ) -> Callable[[Handler], Handler]:
        """Registers a function that `Concord.run` calls for each job. An exception fails the attempt."""
        options = workers.Options(self.name, concurrency, attempts, backoff, time_limit, ttl)

        def register(handler: Handler) -> Handler:
            self._runner.add(options, lambda claim: handler(Job(claim)))
            return handler

        return register


class Job(BaseJob):
    """One attempt of a job, with its `id`, its `value`, the number `attempt` from 1, and the time `due`."""

    @overload
    async def complete(self) -> None: ...

    @overload
    async def complete(self, function: Callable[[Transaction], Awaitable[T]]) -> T: ...

    async def complete(self, function: Callable[[Transaction], object] | None = None) -> Any:
        """Completes the job together with the writes of a transaction, which so apply once. Can raise `Lost`."""
        return await self._claim.complete(None if function is None else _with_transaction(function))
