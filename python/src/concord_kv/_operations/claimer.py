"""Claims the jobs of one queue, through outages and the end of its lease. It does not know how the jobs run."""

from collections.abc import Callable

from .._client import Client
from .._errors import Error, Unavailable, is_forgotten
from .._log import log
from .._times import Duration, encode_duration, steady_clock
from .._transport.call import Call
from .._transport.messages import POLL_SECONDS_MAX, Request
from .._transport.scope import Scope
from .._values import Fields, integer
from . import queues
from .claims import Claim, WorkerLease, is_exiting
from .outages import Outage, is_outage, last_failure

_CLAIM_JOBS_MAX = 128


class Rules:
    """What the store applies to the jobs of a worker."""

    def __init__(
        self, queue: str, attempts: int, backoff: tuple[Duration, Duration], time_limit: Duration, ttl: Duration
    ) -> None:
        if not isinstance(backoff, tuple | list) or len(backoff) != 2:
            raise TypeError("backoff must be a pair: the first pause and the longest one")
        self.queue = queue
        self.attempts = integer(attempts, "attempts")
        body = {
            "attempts": self.attempts,
            "backoff": encode_duration(backoff[0]),
            "backoff_max": encode_duration(backoff[1]),
            "time_limit": encode_duration(time_limit),
            "ttl": encode_duration(ttl),
        }
        # If the answer is lost, a worker without jobs expires unused.
        self.registration = Request("POST", f"{queues.path(queue)}/workers", body)


class Claimer:
    def __init__(
        self,
        client: Client,
        rules: Rules,
        start: Callable[[WorkerLease], None] = WorkerLease.start,
        wait_max: float = POLL_SECONDS_MAX,
    ) -> None:
        """`start` begins the renewals of a new lease."""
        self.lease: WorkerLease | None = None
        # Its end stops the claims, but not the lease.
        self.scope = Scope(client.driver)
        self._client = client
        self._pool = client.pool()
        self._rules = rules
        self._start = start
        self._wait_max = wait_max
        self._outage = Outage(self.scope.pause, f"the worker of {rules.queue!r}")
        # A claim without an answer. Its retry has the same write id, and so gets the same jobs.
        self._unanswered: Call | None = None
        self._sent_at = 0.0

    async def claim(self, count: int, waits: bool = True) -> list[Claim]:
        """Claims up to `count` jobs, and may wait a while for one. It raises only an error that will not pass."""
        try:
            claims = await self._claim(count, waits)
        except Error as error:
            await self._recover(error)
            return []
        self._outage.end()
        return claims

    async def join(self) -> None:
        """Tries to take a lease, without a claim. It raises only an error that will not pass."""
        try:
            await self._live_lease()
        except Error as error:
            await self._recover(error)

    def is_unanswered(self) -> bool:
        """Whether the last claim may have taken jobs, which the next one then returns."""
        return self._unanswered is not None

    async def claim_due(self, count: int) -> list[Claim]:
        """Claims jobs that are due now. It fails as any call does."""
        return await self._claim(count, waits=False)

    async def _recover(self, error: Error) -> None:
        failure = last_failure(error)
        if failure.code == "closed":
            self.scope.end()
        elif failure.code == "lease_not_found" and self.lease:
            self.lease.scope.end()
        elif is_forgotten(failure):
            self._unanswered = None
        # Before the first lease, anything else probably means a wrong setting.
        elif not (is_outage(error) if self.lease else isinstance(error, Unavailable)):
            raise failure
        await self._outage.pause(error)

    async def _live_lease(self) -> WorkerLease:
        if self._pool.is_closed or (is_exiting() and self.lease):
            raise Error("closed", "the handle is closed")
        if self.lease is None or self.lease.scope.is_over():
            if self.lease and self.lease in self._pool.leases:
                log.warning("the lease of %s has ended, so it takes a new one", self.lease.name)
                await self.lease.release()
            self._unanswered = None
            requested_at = steady_clock()
            worker = await self._client.send(self._rules.registration, self.scope)
            lease = WorkerLease(self._client, self._rules.queue, worker, requested_at)
            self._start(lease)
            self.lease = lease
            # Whoever has stopped the claims meanwhile may have missed this lease.
            if self.scope.is_over():
                await lease.release()
        return self.lease

    async def _claim(self, count: int, waits: bool) -> list[Claim]:
        lease = await self._live_lease()
        if self._unanswered is None:
            # An answer in time then needs no confirmation, and a silent node delays the jobs only briefly.
            wait = min(lease.ttl / 3, self._wait_max) if waits else 0
            body: Fields = {"max": min(count, _CLAIM_JOBS_MAX), "wait": encode_duration(wait)}
            request = Request("POST", f"{lease.path}/claim", body, is_write=True, wait=wait)
            self._unanswered = self._client.call(request, self.scope)
            self._sent_at = steady_clock()
        answer = await self._unanswered.run()
        self._unanswered = None
        claims = [Claim(lease, job) for job in answer["jobs"]]
        if claims and steady_clock() - self._sent_at > min(lease.ttl, *(claim.time_limit for claim in claims)) / 2:
            return await self._confirm(lease, claims)
        return claims

    async def _confirm(self, lease: WorkerLease, claims: list[Claim]) -> list[Claim]:
        """An answer can wait in its socket while the loop is blocked. The store may have taken its jobs back since."""
        confirmed = []
        try:
            await self._outage.outlast(
                lambda: lease.check_claims(self._client.driver, self.scope), lambda: not lease.scope.is_over()
            )
            confirmed = [claim for claim in claims if not claim.is_lost]
        finally:
            for claim in set(claims).difference(confirmed):
                claim.forget()
        return confirmed
