"""The blocking driver. It looks up `select`, `threading` and `time` at each use, for gevent and eventlet."""

from __future__ import annotations

import inspect
import queue
import select
import threading
import time
from collections.abc import Callable
from typing import Any, Generic

from . import Flag, Operation, T, TimedOut, refuse_generator

# `poll` takes milliseconds in 31 bits.
_POLL_SECONDS_MAX = 2**31 // 1000
# After a sleep of 0, gevent can continue without a look at its timers and sockets.
_SHORTEST_SLEEP_SECONDS = 1e-9


def finish(operation: Operation[T]) -> T:
    """Runs an operation that uses this driver."""
    try:
        operation.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("the blocking driver never suspends")


def _is_eventlet() -> bool:
    """Its patches remove `poll`, and leave `SimpleQueue` as one that blocks all greenlets."""
    return not hasattr(select, "poll")


def _queue() -> queue.Queue[Any] | queue.SimpleQueue[Any]:
    return queue.Queue() if _is_eventlet() else queue.SimpleQueue()


class _Flag:
    def __init__(self) -> None:
        self._event = threading.Event()

    def set(self) -> None:
        self._event.set()

    def clear(self) -> None:
        self._event.clear()

    async def wait(self, timeout: float) -> None:
        self._event.wait(timeout)


class _Channel(Generic[T]):
    def __init__(self) -> None:
        self._items = _queue()

    def empty(self) -> bool:
        return self._items.empty()

    def put_nowait(self, item: T) -> None:
        self._items.put(item)

    async def get(self) -> T:
        item: T = self._items.get()
        return item


class Threads:
    # What has the function `poll`.
    _select: object = select

    def flag(self) -> Flag:
        return _Flag()

    def channel(self) -> _Channel[Any]:
        return _Channel()

    def spawn(self, operation: Operation[None], name: str) -> None:
        threading.Thread(target=finish, args=(operation,), name=name, daemon=True).start()

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    async def let_others_run(self) -> None:
        # Only greenlets need it, for which gevent and eventlet replace this function. Threads take turns anyway.
        if not inspect.isbuiltin(time.sleep):
            time.sleep(_SHORTEST_SLEEP_SECONDS)

    async def is_ready(self, descriptor: int, event: int, timeout: float) -> bool:
        new_poll = getattr(self._select, "poll", None)
        # eventlet removes it.
        if new_poll is None:
            reading, writing = ([descriptor], []) if event == select.POLLIN else ([], [descriptor])
            return any(select.select(reading, writing, [], timeout))
        poll = new_poll()
        poll.register(descriptor, event)
        return bool(poll.poll(timeout * 1000 if timeout < _POLL_SECONDS_MAX else _POLL_SECONDS_MAX * 1000))

    async def offload(self, function: Callable[[], T], timeout: float) -> T:
        outcomes = _queue()

        async def call() -> None:
            try:
                outcomes.put(function())
            except Exception as error:
                outcomes.put(error)

        lookup = call()
        try:
            self.spawn(lookup, "concord-offload")
        except RuntimeError:
            # No thread starts while the interpreter ends.
            finish(lookup)
        try:
            outcome: T | Exception = outcomes.get(timeout=timeout)
        except queue.Empty:
            raise TimedOut("timed out") from None
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    async def shield(self, operation: Operation[T]) -> T:
        return await operation

    async def call(self, function: Callable[[], Any]) -> Any:
        result = refuse_generator(function())
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError("an `async def` function needs a handle of concord_kv.aio")
        return result
