"""The driver for asyncio. It uses a loop only while it waits, so a connection can serve one loop after another."""

import asyncio
import contextlib
import contextvars
import inspect
import select
import threading
from collections.abc import Callable
from typing import Any

from . import Operation, T, TimedOut, refuse_generator

# A loop has only weak references to its tasks.
_background: set[asyncio.Task[Any]] = set()


def start_task(operation: Operation[T], name: str) -> asyncio.Task[T]:
    task = asyncio.create_task(operation, name=name)
    _background.add(task)
    task.add_done_callback(_background.discard)
    return task


def _resolve(future: asyncio.Future[T], result: T) -> None:
    if not future.done():
        future.set_result(result)


def start_thread(function: Callable[[], T], name: str) -> asyncio.Future[T]:
    """Calls a function that raises nothing. The loop's executor belongs to the application, which can keep it busy."""
    future: asyncio.Future[T] = asyncio.get_running_loop().create_future()

    def call() -> None:
        result = function()
        # The loop may be closed.
        with contextlib.suppress(RuntimeError):
            future.get_loop().call_soon_threadsafe(_resolve, future, result)

    threading.Thread(target=contextvars.copy_context().run, args=(call,), name=name, daemon=True).start()
    return future


async def _within(future: asyncio.Future[bool], timeout: float) -> bool:
    """Unlike `wait_for` before Python 3.12, this never swallows a cancellation."""
    timer = future.get_loop().call_later(timeout, _resolve, future, False)
    try:
        return await future
    finally:
        timer.cancel()


class _Flag:
    def __init__(self) -> None:
        self._is_set = False
        self._waiter: asyncio.Future[bool] | None = None

    def set(self) -> None:
        self._is_set = True
        if waiter := self._waiter:
            # The waiter's loop may be closed.
            with contextlib.suppress(RuntimeError):
                waiter.get_loop().call_soon_threadsafe(_resolve, waiter, True)

    def clear(self) -> None:
        self._is_set = False

    async def wait(self, timeout: float) -> None:
        self._waiter = asyncio.get_running_loop().create_future()
        try:
            if not self._is_set:
                await _within(self._waiter, timeout)
        finally:
            self._waiter = None


class Tasks:
    def flag(self) -> _Flag:
        return _Flag()

    def channel(self) -> asyncio.Queue[Any]:
        return asyncio.Queue()

    def spawn(self, operation: Operation[None], name: str) -> Callable[[], object]:
        return start_task(operation, name).cancel

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def let_others_run(self) -> None:
        # One iteration of the loop finds a timer or a socket ready, and the next one runs its task.
        await asyncio.sleep(0)
        await asyncio.sleep(0)

    async def is_ready(self, descriptor: int, event: int, timeout: float) -> bool:
        loop = asyncio.get_running_loop()
        ready = loop.create_future()
        if event == select.POLLIN:
            loop.add_reader(descriptor, _resolve, ready, True)
            remove = loop.remove_reader
        else:
            loop.add_writer(descriptor, _resolve, ready, True)
            remove = loop.remove_writer
        try:
            return await _within(ready, timeout)
        finally:
            remove(descriptor)

    async def offload(self, function: Callable[[], T], timeout: float) -> T:
        def call() -> T | Exception:
            try:
                return function()
            except Exception as error:
                return error

        future = start_thread(call, "concord-offload")
        await asyncio.wait([future], timeout=timeout)
        outcome = future.result() if future.done() else TimedOut("timed out")
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    async def shield(self, operation: Operation[T]) -> T:
        return await asyncio.shield(start_task(operation, "concord-release"))

    async def call(self, function: Callable[[], Any]) -> Any:
        result = refuse_generator(function())
        return await result if inspect.isawaitable(result) else result
