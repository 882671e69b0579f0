"""The ways to wait.

Each operation is one coroutine, which waits only through a `Driver`. The driver for asyncio suspends the coroutine. The
blocking driver blocks the thread instead, so the coroutine runs to its end in one step, without an event loop.
"""

from collections.abc import Callable, Coroutine
from types import AsyncGeneratorType, GeneratorType
from typing import Any, Protocol, TypeVar

T = TypeVar("T")
Operation = Coroutine[Any, Any, T]


class TimedOut(TimeoutError):
    """A wait of this package has taken too long."""


def refuse_generator(result: T) -> T:
    """The code of a generator has not run yet, so its job or transaction would end without its work."""
    if isinstance(result, GeneratorType | AsyncGeneratorType):
        raise TypeError("the function of a transaction or a job must not yield, or return a generator")
    return result


class Flag(Protocol):
    """An event that one task waits for, and that any thread can set."""

    def set(self) -> None: ...

    def clear(self) -> None: ...

    async def wait(self, timeout: float) -> None: ...


class Channel(Protocol[T]):
    """A queue between tasks. Its user bounds it."""

    def empty(self) -> bool: ...

    def put_nowait(self, item: T, /) -> None: ...

    async def get(self) -> T: ...


class Driver(Protocol):
    def flag(self) -> Flag: ...

    def channel(self) -> Channel[Any]: ...

    def spawn(self, operation: Operation[None], name: str) -> Callable[[], object] | None:
        """Runs an operation in the background. Returns a function that cancels it, if the driver can."""

    async def sleep(self, seconds: float) -> None: ...

    async def let_others_run(self) -> None:
        """Lets the other tasks or greenlets run, also those whose timer or socket is ready."""

    async def is_ready(self, descriptor: int, event: int, timeout: float) -> bool:
        """Waits for `select.POLLIN` or `select.POLLOUT`."""

    async def offload(self, function: Callable[[], T], timeout: float) -> T:
        """Calls a function that blocks, in a thread of its own. Raises `TimedOut` if it takes too long."""

    async def shield(self, operation: Operation[T]) -> T:
        """Runs an operation that a cancellation of the caller must not end."""

    async def call(self, function: Callable[[], Any]) -> Any:
        """Calls a function of the application."""
