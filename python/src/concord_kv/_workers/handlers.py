"""The function of a worker with its options, and how the blocking interface calls it."""

import contextlib
import inspect
from collections.abc import Callable
from typing import NamedTuple, Protocol

from .._drivers.threads import Threads
from .._operations.claimer import Rules
from .._operations.claims import Claim
from .._values import integer
from . import databases

# One job that hangs in each of its ten attempts must not stop a worker.
_STUCK_DEFAULT_MIN = 16


class Handler(Protocol):
    async def call(self, claim: Claim, is_inline: bool) -> BaseException | None:
        """Returns what the function raises, once it no longer runs.

        `is_inline` is for a test, whose database connections must stay open.
        """


class Options(NamedTuple):
    rules: Rules
    concurrency: int
    stuck_max: int


def options(rules: Rules, concurrency: int, stuck_max: int | None) -> Options:
    if integer(concurrency, "concurrency") < 1:
        raise ValueError("concurrency must be at least 1")
    if stuck_max is None:
        stuck_max = max(2 * concurrency, _STUCK_DEFAULT_MIN)
    if integer(stuck_max, "stuck_max") < 0:
        raise ValueError("stuck_max must not be negative")
    return Options(rules, concurrency, stuck_max)


def check_function(function: object) -> None:
    if not callable(function):
        raise TypeError(f"a worker needs a function, not {type(function).__name__}")


class Blocking:
    """Calls a function in the thread of its slot."""

    def __init__(self, function: Callable[..., object], make_job: Callable[[Claim], object]) -> None:
        check_function(function)
        if inspect.iscoroutinefunction(function):
            raise TypeError("an `async def` function needs a handle of concord_kv.aio")
        self._function = function
        self._make_job = make_job

    async def call(self, claim: Claim, is_inline: bool) -> BaseException | None:
        try:
            with contextlib.nullcontext() if is_inline else databases.around_call(ends_thread=False):
                await Threads().call(lambda: self._function(self._make_job(claim)))
        except BaseException as error:
            return error
        return None
