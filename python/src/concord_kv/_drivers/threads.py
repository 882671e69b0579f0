"""The blocking driver. It looks up `select`, `threading` and `time` at each use, so gevent can patch them late."""

import inspect
import queue
import select
import threading
import time
from collections.abc import Callable
from typing import Any, Generic

from . import Operation, T, TimedOut, refuse_generator

_POLL_MS_MAX = 2**31 - 1


def finish(operation: Operation[T]) -> T:
    """Runs an operation that uses this driver."""
    try:
        operation.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("the blocking driver never suspends")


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
        self._items: queue.SimpleQueue[T] = queue.SimpleQueue()

    def empty(self) -> bool:
        return self._items.empty()

    def put_nowait(self, item: T) -> None:
        self._items.put(item)

    async def get(self) -> T:
        return self._items.get()


class Threads:
    def flag(self) -> _Flag:
        return _Flag()

    def channel(self) -> _Channel[Any]:
        return _Channel()

    def spawn(self, operation: Operation[None], name: str) -> Callable[[], object]:
        threading.Thread(target=finish, args=(operation,), name=name, daemon=True).start()
        return lambda: None

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    async def is_ready(self, descriptor: int, event: int, timeout: float) -> bool:
        poll = select.poll()
        poll.register(descriptor, event)
        return bool(poll.poll(min(timeout * 1000, _POLL_MS_MAX)))

    async def offload(self, function: Callable[[], T], timeout: float) -> T:
        outcomes: queue.SimpleQueue[T | Exception] = queue.SimpleQueue()

        async def call() -> None:
            try:
                outcomes.put(function())
            except Exception as error:
                outcomes.put(error)

        self.spawn(call(), "concord-offload")
        try:
            outcome = outcomes.get(timeout=timeout)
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

    async def call_job(self, function: Callable[[], Any], time_limit: float) -> BaseException | None:
        try:
            await self.call(function)
        except BaseException as error:
            return error
        return None
