"""Runs the workers of a handle until a signal or an event."""

import os
import signal
from collections.abc import Callable
from typing import Any, Protocol

from .._client import Client
from .workers import Handler, Options, Worker

# Asking works for every kind of event, and needs no lock in a signal handler.
_POLL_SECONDS = 0.05


class StopEvent(Protocol):
    """An `Event` of `threading`, `multiprocessing`, `asyncio` or gevent."""

    def is_set(self) -> bool: ...


class _FirstSignal:
    """Catches one SIGTERM or SIGINT. A second one has its usual effect."""

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._is_set = False
        self._handlers: dict[int, Any] = {}
        try:
            for number in (signal.SIGTERM, signal.SIGINT):
                self._handlers[number] = signal.signal(number, self._handle)
        except ValueError:
            raise RuntimeError("only the main thread gets signals: use run(until=event)") from None

    def is_set(self) -> bool:
        return self._is_set

    def restore(self) -> None:
        for number, handler in self._handlers.items():
            signal.signal(number, signal.SIG_DFL if handler is None else handler)

    def _handle(self, number: int, _frame: object) -> None:
        self._is_set = True
        self.restore()
        # A process that a job has forked inherits this handler, and must still be terminable.
        if os.getpid() != self._pid:
            signal.raise_signal(number)


class Runner:
    def __init__(self, client: Client) -> None:
        self._client = client
        self._handlers: list[tuple[Options, Handler]] = []

    def add(self, options: Options, handler: Handler) -> None:
        self._handlers.append((options, handler))

    async def run(self, until: StopEvent | None) -> None:
        if not self._handlers:
            raise RuntimeError("this handle has no worker: decorate a function with @queue.worker() first")
        if until is not None:
            return await self._run_until(until)
        first_signal = _FirstSignal()
        try:
            await self._run_until(first_signal)
        finally:
            first_signal.restore()

    async def _run_until(self, stop: StopEvent) -> None:
        workers = [Worker(self._client, options, handler) for options, handler in self._handlers]
        try:
            for worker in workers:
                worker.start()
            await self._wait(lambda: stop.is_set() or any(worker.has_ended or worker.error for worker in workers))
            for worker in workers:
                worker.stop()
            await self._wait(lambda: all(worker.has_ended for worker in workers))
        except BaseException:
            for worker in workers:
                worker.cancel()
            for worker in workers:
                await worker.release()
            raise
        for worker in workers:
            if worker.error:
                raise worker.error

    async def _wait(self, condition: Callable[[], bool]) -> None:
        while not condition():
            await self._client.driver.sleep(_POLL_SECONDS)
