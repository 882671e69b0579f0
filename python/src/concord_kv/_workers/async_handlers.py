"""How the interface for asyncio calls the function of a worker."""

import asyncio
import contextlib
import inspect
from collections.abc import Callable
from functools import partial

from .._drivers.tasks import Tasks, start_task, start_thread
from .._operations.claims import Claim
from . import databases
from .handlers import check_function


def is_async(function: Callable[..., object]) -> bool:
    """Also recognizes a decorated function, a `partial`, and an object with `async def __call__`."""
    while isinstance(function, partial):
        function = function.func
    candidates = (function, inspect.unwrap(function), type(function).__call__)
    return any(inspect.iscoroutinefunction(candidate) for candidate in candidates)


class InTask:
    """Calls an `async def` function in a task of its own, and cancels that at the time limit."""

    def __init__(self, function: Callable[..., object], make_job: Callable[[Claim], object]) -> None:
        self._function = function
        self._make_job = make_job

    async def call(self, claim: Claim, is_inline: bool) -> BaseException | None:
        return await _run_task(partial(self._function, self._make_job(claim)), claim, is_inline)


class InThread:
    """Calls a plain function in a thread of its own. If it returns an awaitable, a task continues with that."""

    def __init__(self, function: Callable[..., object], make_job: Callable[[Claim], object]) -> None:
        check_function(function)
        self._function = function
        self._make_job = make_job

    async def call(self, claim: Claim, is_inline: bool) -> BaseException | None:
        result, error = await start_thread(partial(self._call, self._make_job(claim)), "concord-job")
        if error is not None or result is None:
            return error
        return await _run_task(lambda: result, claim, is_inline)

    def _call(self, job: object) -> tuple[object, BaseException | None]:
        try:
            with databases.around_call(ends_thread=True):
                return self._function(job), None
        except BaseException as error:
            return None, error


async def _run_task(function: Callable[[], object], claim: Claim, is_inline: bool) -> BaseException | None:
    task = start_task(_catch(function, claim, is_inline), "concord-job")
    timer = asyncio.get_running_loop().call_later(claim.time_left(), task.cancel)
    try:
        await asyncio.wait([task])
    finally:
        timer.cancel()
        task.cancel()
    return asyncio.CancelledError() if task.cancelled() else task.result()


async def _catch(function: Callable[[], object], claim: Claim, is_inline: bool) -> BaseException | None:
    """A `SystemExit` that leaves a task would end the loop."""
    try:
        async with contextlib.nullcontext() if is_inline else databases.around_task():
            await Tasks().call(function)
            claim.calls.check()
    except (KeyboardInterrupt, GeneratorExit):
        # Ctrl-C arrives in whichever task is running.
        raise
    except BaseException as error:
        if claim.lease.scope.is_inherited():
            # The job has forked, and its child wants to end.
            raise
        return error
    return None
