"""A worker's lease, and the jobs that it holds under it. The server decides what follows from an attempt."""

import atexit
import threading
from collections.abc import Callable
from functools import partial
from typing import Any

from .._client import HURRIED_SECONDS, Client
from .._drivers import Driver
from .._drivers.native import native_threads
from .._drivers.threads import Threads, finish
from .._errors import Lost, OutcomeUnknown, is_forgotten
from .._times import steady_clock
from .._transport.messages import Request
from .._transport.scope import Scope
from .._values import Fields, decode_value
from . import queues, transactions
from .awaits import Calls
from .leases import Lease
from .outages import Outage


class WorkerLease(Lease):
    """A thread renews it, also under asyncio and gevent. So a job that blocks the loop keeps its claim."""

    def __init__(self, client: Client, queue: str, worker: Fields, requested_at: float) -> None:
        path = f"{queues.path(queue)}/workers/{worker['worker']}"
        super().__init__(client, native_threads(), f"the worker of {queue!r}", path, worker["ttl_ms"], requested_at)
        self.queue = queue
        # The store returns a job to the queue if renewals omit its claim.
        self.claims: dict[str, Claim] = {}
        self._revision: int | None = worker.get("revision")

    def register(self) -> None:
        _unrevoked.add(self)
        super().register()

    async def renew(self) -> None:
        await self.check_claims(self._keeper, self.scope)

    async def check_claims(self, driver: Driver, scope: Scope) -> None:
        """Renews the lease, and marks the claims that have ended."""
        # Before the list, so that the list is at least as new.
        revision = self._revision
        claims = self.claims.copy()
        body: Fields = {"claims": list(claims)} if revision is None else {"claims": list(claims), "revision": revision}
        answer = await self.client.call(self.renewal(f"{self.path}/renew", body), scope, driver).run()
        self._revision = answer.get("revision")
        for token in claims.keys() & {*answer["cancelled"], *answer["lost"]}:
            claims[token].is_lost = True
            claims[token].is_cancelled = token in answer["cancelled"]

    async def send_end(
        self, driver: Driver, action: str, body: Fields, goes_on: Callable[[], bool], write_id: str | None = None
    ) -> Fields:
        """Repeats the end of an attempt with one write id, through outages and quotas."""
        request = Request("POST", f"{self.path}/{action}", body, is_write=True, is_urgent=True, write_id=write_id)
        outage = Outage(driver.sleep, f"the end of a job in {self.queue!r}")
        call = self.client.call(request, driver=driver)
        return await outage.outlast(call.run, lambda: not self.scope.is_over() and goes_on())

    async def revoke(self, driver: Driver, timeout: float) -> bool:
        had_jobs = await super().revoke(driver, timeout)
        _unrevoked.discard(self)
        return had_jobs


_unrevoked: set[WorkerLease] = set()
_is_exiting = False


def is_exiting() -> bool:
    """Threads run until the very end of the process, but must take no further job."""
    return _is_exiting


@atexit.register
def _return_jobs_at_exit() -> None:
    """For a worker whose thread or loop has had no time to stop, as at a reload of Django's `runserver`."""
    global _is_exiting
    _is_exiting = True
    for lease in _unrevoked.copy():
        if not lease.scope.is_inherited():
            lease.end()
            finish(lease.revoke(Threads(), HURRIED_SECONDS))


class Claim:
    def __init__(self, lease: WorkerLease, job: Fields) -> None:
        self.id: str = job["id"]
        self.value = decode_value(job)
        self.attempt: int = job["attempt"]
        self.due: float = job["due"] / 1000
        self.time_limit: float = job["time_limit_ms"] / 1000
        self.deadline: float = steady_clock() + self.time_limit
        self.is_lost = False
        self.is_cancelled = False
        self.lease = lease
        self.token: str = job["claim"]
        self.calls = Calls()
        self._ended = threading.Lock()
        # The error of a commit that may have applied. After it, a missing claim does not mean that nothing was written.
        self._unknown: OutcomeUnknown | None = None
        lease.claims[self.token] = self

    def __str__(self) -> str:
        return f"attempt {self.attempt} of the job {self.id!r} in {self.lease.queue!r}"

    def time_left(self) -> float:
        return self.deadline - steady_clock()

    def is_open(self) -> bool:
        """Late renewals do not count here: an outage extends the lease, and the server fences the completion."""
        return not (self._ended.locked() or self.is_lost or self.lease.scope.is_over()) and self.time_left() > 0

    def is_held(self) -> bool:
        return self.is_open() and self.lease.is_alive()

    def may_last(self) -> bool:
        """After a change of nodes, the store's time limit ends later than the worker's."""
        return not self.is_lost or self.time_left() > 0

    def take_end(self) -> bool:
        """Returns true only once: to the caller that has to report the end of the attempt."""
        return self._ended.acquire(blocking=False)

    def forget(self) -> None:
        """If the store still has the claim, it then returns the job to the queue."""
        self.lease.claims.pop(self.token, None)

    async def complete(self, function: transactions.Function | None) -> Any:
        """Commits a transaction with the completion. It waits through an outage until the time limit."""
        self._check_open()
        client = self.lease.client
        completed = (self.lease.queue, self.id)
        run = partial(transactions.run_with, client, function or _write_nothing, self._commit, completed)
        return await Outage(client.driver.sleep, str(self)).outlast(run, self.is_open)

    async def _commit(self, changes: transactions.Changes) -> Fields:
        self._check_open()
        body = {"claim": self.token, "compare": changes.compares, "success": changes.steps}
        driver = self.lease.client.driver
        try:
            # It continues although a renewal misses the claim, because this commit may be the reason.
            answer = await self.lease.send_end(driver, "complete", body, lambda: self.time_left() > 0, changes.write_id)
        except Lost as lost:
            self.is_lost = True
            raise self._unknown or lost from None
        except OutcomeUnknown as error:
            self._unknown = error
            if not is_forgotten(error):
                raise
            # The claim is gone if the commit has applied. So the transaction can run again, with a new write id.
            return {"succeeded": False}
        if answer["succeeded"]:
            self.take_end()
        return answer

    def _check_open(self) -> None:
        if not self.is_open():
            lost = Lost("condition_failed", f"{self} is complete, cancelled, lost or past its time limit")
            raise self._unknown or lost


def _write_nothing(_attempt: transactions.Attempt) -> None:
    pass
