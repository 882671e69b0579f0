"""The jobs of one queue, for one consumer. A thread claims them as the channel has room."""

from collections.abc import Callable
from typing import NamedTuple, Protocol

from kombu import Message

from .._client import Client
from .._drivers.threads import Threads, finish
from .._errors import Error
from .._operations import ends
from .._operations.claimer import Claimer, Rules
from .._operations.claims import Claim, WorkerLease
from .._operations.outages import Outage
from .._times import LONGEST_SECONDS, steady_clock
from .._transport.messages import POLL_SECONDS_MAX
from . import _envelopes, _redelivery, _revocations
from ._prefetch import UNDELIVERED_MAX, Prefetch
from ._store import Unreachable, queue_name, translate

# How long a job may wait for room, and how soon the loss of a lease is noticed.
_WAIT_SECONDS = 1
_ATTEMPTS = 100
_LATER_FORMAT = "the message has a later format: upgrade the package concord-kv, and retry the job"


class Delivery(NamedTuple):
    message: Message
    # A broadcast has none.
    claim: Claim | None
    # The id of its task, if that is revoked.
    revoked: list[str]


class Sink(Protocol):
    """A consumer. The threads of its feeds call it."""

    def decode(self, value: object) -> Message: ...

    def offer(self, deliveries: list[Delivery]) -> None: ...

    def fail(self, error: Exception) -> None: ...

    def repair_bindings(self) -> None: ...


def claimer_of(client: Client, queue: str, ttl: float) -> Claimer:
    """Retries and time limits are Celery's."""
    return Claimer(client, Rules(queue_name(queue), _ATTEMPTS, (0, 0), LONGEST_SECONDS, ttl))


async def without_crashes(claims: list[Claim]) -> list[Claim]:
    """Returns the claims that can be delivered. The others come again as new jobs, or are dead."""
    deliverable = []
    for claim in claims:
        if _envelopes.is_of_later_release(claim.value):
            await ends.report(Threads(), claim, ends.death(_LATER_FORMAT))
        elif not (_redelivery.has_crashed(claim) and await _redelivery.requeue(claim, keeps_place=True)):
            deliverable.append(claim)
    return deliverable


def message_of(claim: Claim, decode: Callable[[object], Message]) -> Message:
    message = decode(claim.value)
    if message.delivery_info.get("redelivered") or _redelivery.has_crashed(claim):
        message.delivery_info["redelivered"] = True
        message.properties[_redelivery.START_PROPERTY] = _redelivery.start_name(claim)
    return message


class JobFeed:
    def __init__(
        self, client: Client, queue: str, ttl: float, prefetch: Prefetch, is_alone: Callable[[], bool], sink: Sink
    ) -> None:
        """`is_alone` says whether no other feed shares the room."""
        self._client = client
        self._claimer = claimer_of(client, queue, ttl)
        self._prefetch = prefetch
        self._is_alone = is_alone
        self._sink = sink
        # Just below the time for which a claim waits.
        self._repair_seconds = min(ttl / 3, POLL_SECONDS_MAX) * 0.9
        self._repaired_at = steady_clock()
        self.has_ended = False

    def start(self) -> None:
        Threads().spawn(self._run(), "concord-consumer")

    def stop(self) -> None:
        """Takes no further job. The lease lasts until its jobs are settled."""
        self._claimer.scope.end()
        self._prefetch.wake()

    def release(self) -> None:
        """Returns the jobs that are left."""
        self.stop()
        if lease := self._claimer.lease:
            finish(lease.release())

    def _goes_on(self) -> bool:
        return not self._claimer.scope.is_over()

    async def _run(self) -> None:
        try:
            while self._goes_on():
                claims = await self._claim()
                self._check_lease()
                if claims:
                    self._sink.offer(await self._deliveries(claims))
                if steady_clock() >= self._repaired_at + self._repair_seconds and self._goes_on():
                    self._sink.repair_bindings()
                    self._repaired_at = steady_clock()
            # Celery cancels its consumers long before their tasks end.
            while (lease := self._claimer.lease) and lease.claims and not lease.scope.is_over():
                await lease.client.driver.sleep(_WAIT_SECONDS / 10)
        except Exception as error:
            self._sink.fail(translate(self._client, error) if isinstance(error, Error) else error)
        else:
            if lease:
                await lease.release()
            self.has_ended = True

    def _check_lease(self) -> None:
        """Celery drops its prefetched tasks when it reconnects. Other workers may have them now."""
        if (lost := self._lost_lease()) and self._goes_on():
            raise Unreachable(f"the lease of {lost.name} has ended: it has expired, or the store was replaced")

    def _lost_lease(self) -> WorkerLease | None:
        lease = self._claimer.lease
        return lease if lease and lease.scope.is_over() else None

    async def _claim(self) -> list[Claim]:
        """Returns claims for which room is reserved."""
        if self._is_alone():
            count = self._prefetch.wait_for_room(_WAIT_SECONDS, self._goes_on)
        elif claims := await self._claim_in_turn():
            return claims
        else:
            count = 1
        if not count or not self._keeps_turn():
            return []
        # A waiting claim reserves nothing, or else an idle queue would keep the room from a busy one.
        return await self._make_room(await without_crashes(await self._claimer.claim(count)))

    async def _claim_in_turn(self) -> list[Claim]:
        room = self._prefetch.reserve(UNDELIVERED_MAX, None, self._keeps_turn)
        if not room:
            return []
        claims = await without_crashes(await self._claimer.claim(room, waits=False))
        # The retry of an unanswered claim can bring more.
        unused = max(room - len(claims), 0)
        self._prefetch.free(unacknowledged=unused, undelivered=unused)
        return claims[:room] + await self._make_room(claims[room:])

    def _keeps_turn(self) -> bool:
        return self._goes_on() and not self._lost_lease()

    async def _make_room(self, claims: list[Claim]) -> list[Claim]:
        """Returns the jobs to their queue for which another queue has taken the room."""
        room = self._prefetch.reserve(len(claims), _WAIT_SECONDS, self._goes_on) if claims else 0
        for claim in claims[room:]:
            await ends.report(self._client.driver, claim, ends.snooze(0))
        return claims[:room]

    async def _deliveries(self, claims: list[Claim]) -> list[Delivery]:
        messages = [message_of(claim, self._sink.decode) for claim in claims]
        ids = [_envelopes.task_id(message.headers) for message in messages]
        revoked = await self._find_revoked([id for id in ids if id])
        return [
            Delivery(message, claim, [id] if id in revoked else [])
            for message, claim, id in zip(messages, claims, ids, strict=True)
        ]

    async def _find_revoked(self, task_ids: list[str]) -> list[str]:
        if not task_ids or not _revocations.has_worker():
            return []
        outage = Outage(self._claimer.scope.pause, "a worker of Celery")
        try:
            return await outage.outlast(lambda: _revocations.find(self._client, task_ids), self._goes_on)
        except Error:
            if self._goes_on():
                raise
            # A cancelled consumer returns its messages.
            return []
