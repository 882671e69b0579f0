"""Claims the jobs of all queues of a channel, in one thread, while its connection is drained and it has room.

A single queue gets a claim that waits in the store. Several queues share a watch, and get claims that do not wait. So
no job is claimed without room for it. Messages that the connection does not take return to their position.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from .._drivers.threads import Threads, finish
from .._errors import Error
from .._operations.claimer import Claimer
from .._operations.claims import Claim
from .._operations.outages import Outage, is_outage
from .._times import steady_clock
from .._transport.scope import Scope
from . import _envelopes, _jobs, _redelivery
from ._backlogs import Backlog, Backlogs
from ._jobs import Delivery, Sink
from ._prefetch import Prefetch
from ._renewals import Renewals
from ._store import Unreachable, translate

if TYPE_CHECKING:
    from ._transport import Transport

# Half a second after the last `drain_events`, or in a callback that takes longer, a feed starts no further claim.
# Within another second, it returns the undelivered messages, as jobs with new ids that are not marked `redelivered`.

# The longest wait for a job. So a claim ends soon after the connection was last drained.
_WAIT_SECONDS = 1
# How often it looks at the leases, and at messages that are not delivered.
_LOOK_SECONDS = 0.1
_MAINTAIN_SECONDS_MAX = 18
_OUTAGE_RELEASE_SECONDS = 0.05


@dataclass(eq=False)
class _Source:
    sink: Sink
    claimer: Claimer
    backlog: Backlog
    # Its rank among the sources with due jobs, if they take turns.
    claimed_at: float = 0
    has_failed: bool = False

    def is_stopped(self) -> bool:
        return self.claimer.scope.is_over()


class Feed:
    def __init__(self, transport: Transport, prefetch: Prefetch, maintain: Callable[[list[str]], None]) -> None:
        """`maintain` gets the names of the queues, before the first claim and then regularly."""
        self._transport = transport
        self._client = transport.store
        self._inbox = transport.inbox()
        self._prefetch = prefetch
        self._maintain = maintain
        self._scope = Scope(self._client.driver)
        self._outage = Outage(self._scope.pause, "a consumer of Celery")
        self._renewals = Renewals(self._client)
        self._backlogs = Backlogs(self._client, self._scope)
        self._suspects = _redelivery.Suspects()
        # Also the stopped ones, while they hold jobs. The thread runs while there is one.
        self._sources: list[_Source] = []
        self._sources_lock = threading.Lock()
        self._release_lock = threading.Lock()
        self._release_timeout: float | None = None
        # The sources that get claims, as of the last look.
        self._active: list[_Source] = []
        self._next_look = 0.0
        self._next_maintenance = 0.0

    def add(self, sink: Sink) -> None:
        name = self._transport.topology.jobs_of(sink.queue)
        claimer = Claimer(self._client, _jobs.rules(name, self._transport.ttl), self._renewals.add, _WAIT_SECONDS)
        with self._sources_lock:
            self._sources = [*self._sources, _Source(sink, claimer, Backlog.of(name))]
            self._next_look = self._next_maintenance = 0
            if len(self._sources) == 1:
                Threads().spawn(self._run(), "concord-consumer")

    def cancel(self, sink: Sink) -> None:
        """Takes no further job. Celery cancels long before its tasks end, so the lease lasts until they are settled."""
        for source in self._sources:
            if source.sink is sink:
                source.claimer.scope.end()
        self._next_look = 0

    def close(self) -> None:
        """Returns the jobs that are left."""
        self._scope.end()
        for source in self._sources:
            source.claimer.scope.end()
            self._release(source)
        self._renewals.close()

    def is_inherited(self) -> bool:
        return self._scope.is_inherited()

    def are_leases_alive(self) -> bool:
        return self._renewals.are_alive()

    async def _run(self) -> None:
        while not self._scope.is_over():
            try:
                if steady_clock() >= self._next_look and not await self._look():
                    return
                await self._feed()
            except Exception as error:
                for source in self._sources:
                    self._fail(source, error)
                await self._scope.pause(_LOOK_SECONDS)

    async def _look(self) -> bool:
        """Starts and ends the leases. Returns false if no source is left."""
        self._next_look = steady_clock() + _LOOK_SECONDS
        for source in self._sources:
            if not source.is_stopped():
                await self._join(source)
            elif not (source.has_failed or _holds_jobs(source)):
                self._release(source)
                with self._sources_lock:
                    self._sources = [other for other in self._sources if other is not source]
                    if not self._sources:
                        return False
        self._active = [source for source in self._sources if source.claimer.lease and not source.is_stopped()]
        if self._active and steady_clock() >= self._next_maintenance:
            self._next_maintenance = steady_clock() + min(self._transport.ttl / 3, _MAINTAIN_SECONDS_MAX)
            self._maintain([source.sink.queue for source in self._sources if not source.is_stopped()])
        return True

    async def _join(self, source: _Source) -> None:
        try:
            if source.claimer.lease is None:
                await source.claimer.join()
            _check_lease(source)
        except (Error, Unreachable) as error:
            self._fail(source, error)

    def _release(self, source: _Source) -> None:
        # `close` must not return while the thread still releases a lease.
        with self._release_lock:
            if lease := source.claimer.lease:
                finish(lease.release(self._release_timeout))
                # In an outage, each further lease would take as long.
                self._release_timeout = _OUTAGE_RELEASE_SECONDS if self._client.pool().breaker.is_open() else None

    def _fail(self, source: _Source, error: Exception) -> None:
        """Its lease stays until the channel closes."""
        if not source.is_stopped():
            source.has_failed = True
            source.claimer.scope.end()
            source.sink.fail(translate(self._client, error) if isinstance(error, Error) else error)

    async def _feed(self) -> None:
        """Makes at most one claim."""
        is_idle = not self._prefetch.undelivered and len(self._active) == len(self._sources)
        wait = _WAIT_SECONDS if is_idle else _LOOK_SECONDS
        if not self._inbox.wait_until_drained(wait):
            return await self._take_back()
        if not (self._active and self._renewals.are_alive()):
            return await self._scope.pause(_LOOK_SECONDS)
        if not (self._prefetch.wait_for_room(wait) and self._inbox.is_drained()):
            return
        # A consumer was added or cancelled meanwhile.
        if self._next_look == 0:
            return
        if len(self._sources) == 1:
            self._backlogs.forget([self._active[0].backlog])
            return await self._claim(self._active[0], share=1, waits=True)
        due = await self._find_due(wait)
        if due and self._inbox.is_drained():
            shares_room = self._transport.queue_order == "round_robin"
            await self._claim(self._choose(due), share=len(due) if shares_room else 1, waits=False)

    async def _take_back(self) -> None:
        for source in self._active if self._prefetch.undelivered else ():
            if claims := source.sink.take_back():
                self._inbox.note_missed()
                await _redelivery.give_back(claims)
                self._prefetch.free(unacknowledged=len(claims), undelivered=len(claims))
                source.backlog.due = None

    async def _find_due(self, wait: float) -> list[_Source]:
        """Returns the sources that probably have a due job."""
        if unanswered := [source for source in self._active if source.claimer.is_unanswered()]:
            return unanswered
        backlogs = [source.backlog for source in self._active]
        try:
            await self._backlogs.update(backlogs, wait, is_exact=self._transport.queue_order != "round_robin")
        except Error as error:
            if not is_outage(error):
                raise
            await self._outage.pause(error)
            return []
        self._outage.end()
        now = time.time()
        return [source for source in self._active if source.backlog.wait(now) <= 0]

    def _choose(self, due: list[_Source]) -> _Source:
        if self._transport.queue_order == "priority":
            return due[0]
        if self._transport.queue_order == "sorted":
            return min(due, key=lambda source: source.sink.queue)
        return min(due, key=lambda source: source.claimed_at)

    async def _claim(self, source: _Source, share: int, waits: bool) -> None:
        """Takes a share of the room."""
        room = self._prefetch.room()
        # A callback that runs its task, as in the pool solo, would leave the other messages waiting.
        if not room or (self._inbox.is_slow and self._prefetch.undelivered):
            return await self._scope.pause(_LOOK_SECONDS / 10)
        if source.is_stopped():
            self._next_look = 0
            return
        count = 1 if self._inbox.is_slow else max(room // share, 1)
        source.claimed_at = steady_clock()
        try:
            _check_lease(source)
            claims = await source.claimer.claim(count, waits)
            source.backlog.note_claim(count, len(claims))
            _check_lease(source)
            if claims:
                await self._deliver(source, claims)
        except (Error, Unreachable) as error:
            self._fail(source, error)

    async def _deliver(self, source: _Source, claims: list[Claim]) -> None:
        claims = [claim for claim in await _jobs.without_crashes(claims) if await self._suspects.admit(claim)]
        # The room can shrink during a claim, and so can the wish for messages.
        room = self._prefetch.room() if self._inbox.is_drained() else 0
        if claims[room:]:
            if not self._inbox.is_drained():
                self._inbox.note_missed()
            await _redelivery.give_back(claims[room:])
            source.backlog.due = None
        claims = claims[:room]
        messages = [_jobs.message_of(claim, source.sink.decode) for claim in claims]
        ids = [_envelopes.task_id(message.headers) for message in messages]
        revoked = await self._find_revoked(source, [id for id in ids if id])
        self._prefetch.take(len(claims))
        deliveries = zip(messages, claims, ids, strict=True)
        source.sink.offer(
            [Delivery(message, claim, [id] if id in revoked else []) for message, claim, id in deliveries]
        )

    async def _find_revoked(self, source: _Source, task_ids: list[str]) -> list[str]:
        outage = Outage(source.claimer.scope.pause, "a worker of Celery")
        try:
            return await outage.outlast(
                lambda: self._transport.revocations.find(task_ids), lambda: not source.is_stopped()
            )
        except Error:
            if not source.is_stopped():
                raise
            # A cancelled consumer returns its messages.
            return []


def _holds_jobs(source: _Source) -> bool:
    lease = source.claimer.lease
    return bool(lease and lease.claims and not lease.scope.is_over())


def _check_lease(source: _Source) -> None:
    """Celery drops its prefetched tasks when it reconnects. Other workers may have them now."""
    lease = source.claimer.lease
    if lease and lease.scope.is_over():
        raise Unreachable(f"the lease of {lease.name} has ended: it has expired, or the store was replaced")
