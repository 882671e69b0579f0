"""The worker of one queue. One task claims as many jobs as there are free slots, and each slot is a task.

A further task completes the jobs that have succeeded, as many in one request as have ended since its last one.
"""

from collections.abc import Callable
from functools import partial

from .._client import Client
from .._drivers import Channel
from .._errors import Error, Unavailable
from .._times import Duration, encode_duration, lease_clock
from .._transport.messages import Request
from .._transport.scope import Scope
from .._values import integer
from . import queues
from .claims import Claim, WorkerLease
from .outages import Outage, log

_POLL_SECONDS = 60
_CLAIM_JOBS_MAX = 128

Handler = Callable[[Claim], object]


class Options:
    def __init__(
        self,
        queue: str,
        concurrency: int,
        attempts: int,
        backoff: tuple[Duration, Duration],
        time_limit: Duration,
        ttl: Duration,
    ) -> None:
        if integer(concurrency, "concurrency") < 1:
            raise ValueError("concurrency must be at least 1")
        if not isinstance(backoff, tuple | list) or len(backoff) != 2:
            raise TypeError("backoff must be a pair: the first pause and the longest one")
        self.queue = queue
        self.concurrency = concurrency
        body = {
            "attempts": integer(attempts, "attempts"),
            "backoff": encode_duration(backoff[0]),
            "backoff_max": encode_duration(backoff[1]),
            "time_limit": encode_duration(time_limit),
            "ttl": encode_duration(ttl),
        }
        # If the answer is lost, a worker without jobs expires unused.
        self.registration = Request("POST", f"{queues.path(queue)}/workers", body)


class Worker:
    def __init__(self, client: Client, options: Options, handler: Handler) -> None:
        self.has_ended = False
        self.error: Exception | None = None
        self._client = client
        self._options = options
        self._handler = handler
        self._claiming = Scope(client.driver)
        self._lease: WorkerLease | None = None
        self._running: set[Claim] = set()
        self._slots = 0
        # `None` ends a slot.
        self._claimed: Channel[Claim | None] = client.driver.channel()
        self._succeeded: Channel[Claim | None] = client.driver.channel()
        self._changed = client.driver.flag()
        self._cancellations: list[Callable[[], object]] = []

    def start(self) -> None:
        self._cancellations.append(self._client.driver.spawn(self._work(), "concord-worker"))
        self._cancellations.append(self._client.driver.spawn(self._complete_jobs(), "concord-completions"))

    def stop(self) -> None:
        """Takes no further job. The worker ends after its running ones."""
        self._claiming.end()
        self._changed.set()

    def cancel(self) -> None:
        self.stop()
        for cancel in self._cancellations:
            cancel()

    async def release(self) -> None:
        """Returns the unfinished jobs to the queue."""
        if self._lease:
            await self._lease.abandon()

    async def _work(self) -> None:
        try:
            try:
                await self._claim_until_stopped()
            except Exception as error:
                # Nobody may look at the result of a `run` in the background.
                log.error("the worker of %r stops: %s", self._options.queue, error)
                self.error = error
            await self._wait_for_running_jobs()
            if self._lease:
                await self._lease.revoke(self._client.settings.timeout)
        finally:
            for _ in range(self._slots):
                self._claimed.put_nowait(None)
            self._succeeded.put_nowait(None)
            self.has_ended = True

    async def _claim_until_stopped(self) -> None:
        outage = Outage(self._claiming, f"the worker of {self._options.queue!r}")
        while free := await self._wait_for_free_slots():
            try:
                await self._claim(free)
                outage.end()
            except Error as error:
                if error.code == "closed":
                    return
                if error.code == "lease_not_found":
                    log.warning("the lease of the worker of %r has ended, so it takes a new one", self._options.queue)
                    await self.release()
                elif not self._is_outage(error):
                    raise
                await outage.pause(error)

    def _is_outage(self, error: Error) -> bool:
        """Once the worker has reached the store, a failed restart or a confused proxy is no reason to end."""
        has_connected = self._lease is not None
        return isinstance(error, Unavailable) or (has_connected and error.code in ("open_failed", "bad_response"))

    async def _wait_for_free_slots(self) -> int:
        """Returns 0 once the worker is stopped."""
        while True:
            self._changed.clear()
            if self._claiming.is_over():
                return 0
            if free := self._options.concurrency - len(self._running):
                return free
            await self._changed.wait(_POLL_SECONDS)

    async def _live_lease(self) -> WorkerLease:
        if self._lease is None or self._lease.scope.is_over():
            await self.release()
            requested_at = lease_clock()
            worker = await self._client.send(self._options.registration, self._claiming)
            self._lease = WorkerLease(self._client, self._options.queue, worker, requested_at)
            self._lease.start()
        return self._lease

    async def _claim(self, free: int) -> None:
        lease = await self._live_lease()
        body = {"max": min(free, _CLAIM_JOBS_MAX), "wait": _POLL_SECONDS}
        request = Request("POST", f"{lease.path}/claim", body, wait=_POLL_SECONDS)
        answer = await self._client.send(request, self._claiming)
        for job in answer["jobs"]:
            if self._slots <= len(self._running):
                self._cancellations.append(self._client.driver.spawn(self._serve_slot(), "concord-slot"))
                self._slots += 1
            claim = Claim(lease, job)
            self._running.add(claim)
            self._claimed.put_nowait(claim)

    async def _serve_slot(self) -> None:
        while not self._claiming.is_inherited():
            claim = await self._claimed.get()
            if claim is None or self._claiming.is_inherited():
                return
            has_succeeded = False
            try:
                error = await self._client.driver.call_job(partial(self._handler, claim), claim.time_left())
                has_succeeded = error is None and claim.end_as_success()
                if has_succeeded:
                    self._succeeded.put_nowait(claim)
                else:
                    await claim.finish(error)
            finally:
                if not has_succeeded:
                    self._free_slots([claim])

    async def _complete_jobs(self) -> None:
        batch: list[Claim | None] = []
        while None not in batch and not self._claiming.is_inherited():
            batch = [await self._succeeded.get()]
            while len(batch) < _CLAIM_JOBS_MAX and not self._succeeded.empty():
                batch.append(await self._succeeded.get())
            claims = [claim for claim in batch if claim]
            for lease in {claim.lease for claim in claims}:
                await lease.complete([claim for claim in claims if claim.lease is lease])
            self._free_slots(claims)

    def _free_slots(self, claims: list[Claim]) -> None:
        self._running.difference_update(claims)
        self._changed.set()

    async def _wait_for_running_jobs(self) -> None:
        """Does not wait beyond their time limits, because a thread may never return."""
        while not self._claiming.is_inherited():
            self._changed.clear()
            running = self._running.copy()
            longest = max((claim.time_left() for claim in running), default=0)
            if longest <= 0:
                for claim in running:
                    await claim.finish(None)
                return
            await self._changed.wait(longest)
