"""Runs the workers of a handle until a signal or an event."""

import math
import os
import sys
import threading
from collections.abc import Callable

from .._client import HURRIED_SECONDS, Client
from .._drivers.threads import Threads
from .._log import log
from .._times import Duration, seconds, steady_clock
from .._transport.scope import Scope
from . import inline
from .handlers import Handler, Options
from .stopping import FirstSignal, StopEvent
from .worker import Worker

# With the reports and the release, this stays below the 30 seconds of gunicorn and Kubernetes.
GRACE_DEFAULT = 25
# Asking works for every kind of event, and needs no lock in a signal handler.
_POLL_SECONDS = 0.05
_TIME_LIMIT_POLL_SECONDS = 0.1


class Runner:
    def __init__(self, client: Client) -> None:
        self.handlers: list[tuple[Options, Handler]] = []
        self._client = client

    async def run(self, until: StopEvent | None, grace: Duration | None) -> None:
        grace_seconds = math.inf if grace is None else seconds(grace)
        if grace_seconds < 0:
            raise ValueError("grace must not be negative: None waits until the time limits")
        if until is not None and not hasattr(until, "is_set"):
            raise TypeError(f"until must be an Event, not {type(until).__name__}")
        self._check_has_worker()
        _check_threads_run()
        if until is not None:
            return await self._run_until(until, grace_seconds)
        first_signal = FirstSignal()
        try:
            await self._run_until(first_signal, grace_seconds)
        finally:
            first_signal.restore()

    async def run_until_idle(self) -> int:
        self._check_has_worker()
        return await inline.run_until_idle(self._client, self.handlers)

    def _check_has_worker(self) -> None:
        if not self.handlers:
            raise RuntimeError("this handle has no worker: decorate a function with @queue.worker() first")

    async def _run_until(self, stop: StopEvent, grace: float) -> None:
        workers = [Worker(self._client, options, handler) for options, handler in self.handlers]
        threads = Threads()
        running = Scope(threads)
        is_drained = False
        try:
            threads.spawn(_check_time_limits(workers, running), "concord-time-limits")
            for worker in workers:
                worker.start()
            await self._wait(lambda: stop.is_set() or any(one.error or not one.is_claiming for one in workers))
            is_drained = await self._drain(workers, grace)
        finally:
            # Nothing waits before the release has begun, because anyio cancels each `await`.
            running.end()
            for worker in workers:
                worker.close()
            leases = [worker.claimer.lease for worker in workers if worker.claimer.lease]
            await self._client.release(leases, self._client.settings.timeout if is_drained else None)
        for worker in workers:
            if worker.error:
                raise worker.error

    async def _drain(self, workers: list[Worker], grace: float) -> bool:
        """Returns whether all jobs have ended."""
        for worker in workers:
            worker.stop()
        if await self._wait(lambda: all(worker.is_drained() for worker in workers), grace):
            return True
        # Work that is finished must not return to the queue.
        await self._wait(lambda: not any(worker.is_reporting() for worker in workers), HURRIED_SECONDS)
        return False

    async def _wait(self, condition: Callable[[], bool], timeout: float = math.inf) -> bool:
        pid, deadline = os.getpid(), steady_clock() + timeout
        while not condition():
            # A greenlet survives a fork, but its jobs stay with the parent.
            if steady_clock() >= deadline or os.getpid() != pid:
                return False
            await self._client.driver.sleep(_POLL_SECONDS)
        return True


async def _check_time_limits(workers: list[Worker], running: Scope) -> None:
    while not running.is_over():
        for worker in workers:
            try:
                worker.check_time_limits()
            except Exception as error:
                worker.fail(error)
        await running.pause(_TIME_LIMIT_POLL_SECONDS)


def _check_threads_run() -> None:
    """Without its option, uWSGI runs other threads only during a request. A worker would claim jobs, and stall."""
    has_threads = getattr(sys.modules.get("uwsgi"), "has_threads", True)
    # With gevent's patches, threads are greenlets of the main thread.
    if not has_threads and threading.get_native_id() != os.getpid():
        message = "uWSGI does not run this thread between requests: start it with --enable-threads"
        # The exception may end only its thread.
        log.error("%s", message)
        raise RuntimeError(message)
