"""Finds the calls of a transaction or a job that their caller has not awaited, and whose writes would be lost."""

import inspect
from collections.abc import Callable, Coroutine
from functools import wraps
from typing import Any, TypeVar, cast

_Method = TypeVar("_Method", bound=Callable[..., Coroutine[Any, Any, Any]])


class NeverAwaited(RuntimeError):
    """Each repetition would have the same mistake, so it makes a job dead at once."""


class Calls:
    """The calls that must have ended when the function of a transaction or a job returns."""

    def __init__(self) -> None:
        self._calls: list[tuple[str, Coroutine[Any, Any, Any]]] = []

    def add(self, name: str, call: Coroutine[Any, Any, Any]) -> None:
        self._calls.append((name, call))

    def check(self) -> None:
        calls, self._calls = self._calls, []
        unfinished = [name for name, call in calls if inspect.getcoroutinestate(call) != inspect.CORO_CLOSED]
        for _, call in calls:
            # It must not start later, and Python need not warn of it too.
            if inspect.getcoroutinestate(call) == inspect.CORO_CREATED:
                call.close()
        if unfinished:
            raise NeverAwaited(f"`{unfinished[0]}` was not awaited, so its writes would be lost: put `await` before it")


class _Tracked:
    """The class still shows the `async def` function, for mocks and other tools that inspect it."""

    def __init__(self, method: Callable[..., Coroutine[Any, Any, Any]]) -> None:
        self.__func__ = method

    def __get__(self, instance: Any, owner: type | None = None) -> Callable[..., Coroutine[Any, Any, Any]]:
        if instance is None:
            return self.__func__
        method = self.__func__.__get__(instance, owner)

        @wraps(method)
        def tracked(*arguments: object, **options: object) -> Coroutine[Any, Any, Any]:
            call: Coroutine[Any, Any, Any] = method(*arguments, **options)
            # A `complete` without a function has no writes to lose.
            if any(argument is not None for argument in (*arguments, *options.values())):
                instance._calls.add(self.__func__.__qualname__, call)
            return call

        return tracked


def must_be_awaited(method: _Method) -> _Method:
    """Adds each call of an `async def` method to the `_calls` of its object."""
    return cast(_Method, _Tracked(method))
