"""The worker of one queue. One task claims as many jobs as there are free slots, and each slot is a task.

claimed ──▶ executing ──▶ reporting ──▶ the slot is free
                │ at the time limit
                └───────▶ reporting ──▶ a new slot replaces it, and the old one is stuck until its function returns
"""

import threading
from collections.abc import Callable

from .._client import Client
from .._drivers import Channel, Driver, Operation
from .._drivers.threads import Threads
from .._errors import Error
from .._log import log
from .._operations import ends
from .._operations.claimer import Claimer
from .._operations.claims import Claim
from .._operations.ends import Completions, End
from .._times import steady_clock
from . import attempts
from .handlers import Handler, Options

# A task that was cancelled at its time limit has this long to end, before it counts as stuck.
_CLEANUP_SECONDS = 1
_IDLE_SECONDS = 60


class Worker:
    def __init__(self, client: Client, options: Options, handler: Handler) -> None:
        self.claimer = Claimer(client, options.rules)
        self.error: Exception | None = None
        self.is_claiming = True
        self._driver = client.driver
        self._options = options
        self._handler = handler
        self._completions = Completions(self._free_slots)
        # `None` ends a slot.
        self._claimed: Channel[Claim | None] = client.driver.channel()
        self._changed = client.driver.flag()
        self._cancellations: dict[object, Callable[[], object]] = {}
        self._is_closed = False
        # It guards the following fields.
        self._lock = threading.Lock()
        self._slots = 0
        # Each takes a slot, from its claim until its end is reported.
        self._active: set[Claim] = set()
        self._executing: set[Claim] = set()
        self._stuck: set[Claim] = set()

    def start(self) -> None:
        self._spawn(self._completions.driver, self._completions.run, "concord-completions")
        self._spawn(self._driver, self._claim_until_stopped, "concord-worker")

    def stop(self) -> None:
        """Takes no further job."""
        self.claimer.scope.end()
        self._changed.set()

    def is_drained(self) -> bool:
        """An end that cannot be reported counts only until its time limit."""
        now = steady_clock()
        reporting = (claim for claim in self._active.copy() if now < claim.deadline + _CLEANUP_SECONDS)
        return not (self.is_claiming or self._executing or any(reporting))

    def is_reporting(self) -> bool:
        return len(self._active) > len(self._executing)

    def close(self) -> None:
        """Ends the tasks, and the threads that are idle. The caller releases the lease."""
        self._is_closed = True
        self.stop()
        if self.claimer.scope.is_inherited():
            return
        for claim in self._executing.copy():
            log.warning("%s returns to the queue, because its worker stops", claim)
        for cancel in self._cancellations.copy().values():
            cancel()
        for _ in range(self._slots):
            self._claimed.put_nowait(None)
        self._completions.close()

    def check_time_limits(self) -> None:
        """Runs in a thread, so it works while a job blocks the loop."""
        now = steady_clock()
        with self._lock:
            overdue = [claim for claim in self._executing if claim.deadline <= now]
            self._executing.difference_update(overdue)
            self._stuck.update(overdue)
            self._slots -= len(overdue)
            stuck = sum(claim.deadline + _CLEANUP_SECONDS <= now for claim in self._stuck)
        for claim in overdue:
            end = attempts.overrun(claim, self._options.rules.attempts)
            threads = Threads()
            threads.spawn(self._report(threads, claim, end), "concord-overrun")
        if stuck > self._options.stuck_max:
            cause = f"{stuck} attempts are still running after their time limit, and stuck_max is"
            self.fail(Error("jobs_stuck", f"{cause} {self._options.stuck_max}: restart the process"))

    def fail(self, error: Exception) -> None:
        if self.error is None:
            # Nobody may look at the result of a `run` in the background.
            details = None if isinstance(error, Error) else error
            log.error("the worker of %r stops: %s", self._options.rules.queue, error, exc_info=details)
            self.error = error
            self.stop()

    def _spawn(self, driver: Driver, work: Callable[[], Operation[None]], name: str) -> None:
        async def supervise() -> None:
            try:
                await work()
            except Exception as error:
                self.fail(error)
            finally:
                self._cancellations.pop(supervise, None)

        cancel = driver.spawn(supervise(), name)
        if cancel:
            self._cancellations[supervise] = cancel

    async def _claim_until_stopped(self) -> None:
        try:
            while free := await self._wait_for_free_slots():
                self._begin(await self.claimer.claim(free))
        finally:
            self.is_claiming = False

    async def _wait_for_free_slots(self) -> int:
        """Returns 0 once the worker is stopped."""
        while True:
            self._changed.clear()
            if self.claimer.scope.is_over():
                return 0
            free = self._options.concurrency - len(self._active)
            if free and len(self._stuck) <= self._options.stuck_max:
                return free
            await self._changed.wait(_IDLE_SECONDS)

    def _begin(self, claims: list[Claim]) -> None:
        for claim in claims:
            if self._is_closed:
                return
            with self._lock:
                self._active.add(claim)
                self._executing.add(claim)
                needs_slot = self._slots < len(self._active)
                self._slots += needs_slot
            if needs_slot:
                self._spawn(self._driver, self._serve_slot, "concord-slot")
            self._claimed.put_nowait(claim)

    async def _serve_slot(self) -> None:
        # An idle slot holds no variable of its last attempt.
        while await self._run(await self._claimed.get()):
            pass

    async def _run(self, claim: Claim | None) -> bool:
        """Returns whether the slot continues."""
        scope = self.claimer.scope
        if claim is None or scope.is_inherited():
            return False
        # A claim can end before its start while another job blocks the loop.
        has_started = claim.is_open()
        error = await self._handler.call(claim, is_inline=False) if has_started else None
        if scope.is_inherited():
            return False
        with self._lock:
            is_replaced = claim in self._stuck
            self._stuck.discard(claim)
            self._executing.discard(claim)
        end = None
        if is_replaced or self._is_closed:
            log.info("%s has ended too late", claim, exc_info=error)
        elif has_started or claim.time_left() <= 0:
            end = attempts.conclude(claim, error, self._options.rules.attempts)
        attempts.free_variables(error)
        del error
        if is_replaced:
            self._changed.set()
        elif end is ends.SUCCESS:
            self._completions.add(claim)
        else:
            await self._report(self._driver, claim, end)
        return not (is_replaced or self._is_closed)

    async def _report(self, driver: Driver, claim: Claim, end: End | None) -> None:
        try:
            if end:
                await ends.report(driver, claim, end)
        finally:
            claim.forget()
            self._free_slots([claim])

    def _free_slots(self, claims: list[Claim]) -> None:
        if self.claimer.scope.is_inherited():
            return
        with self._lock:
            self._active.difference_update(claims)
        self._changed.set()
