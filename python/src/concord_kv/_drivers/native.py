"""The blocking driver for work that must continue while a greenlet of gevent computes."""

import _thread
import sys
from _queue import Empty, SimpleQueue
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

from . import Flag, Operation
from .threads import Threads, finish


class _NativeFlag:
    """gevent replaces the locks of `threading`, but not this queue."""

    def __init__(self) -> None:
        self._is_set = False
        self._wakeups: SimpleQueue[None] = SimpleQueue()

    def set(self) -> None:
        if not self._is_set:
            self._is_set = True
            self._wakeups.put(None)

    def clear(self) -> None:
        self._is_set = False

    async def wait(self, timeout: float) -> None:
        if not self._is_set:
            with suppress(Empty):
                self._wakeups.get(timeout=timeout)


class _NativeThreads(Threads):
    """Its threads wait outside gevent. An interpreter that ends can crash if another thread has switched greenlets."""

    def __init__(self) -> None:
        self._select = SimpleNamespace(poll=_original("select", "poll"))

    def flag(self) -> Flag:
        return _NativeFlag()

    def spawn(self, operation: Operation[None], name: str) -> None:
        _original(_thread.__name__, "start_new_thread")(_finish_and_free_hub, (operation,))

    async def sleep(self, seconds: float) -> None:
        _original("time", "sleep")(seconds)


def _original(module: str, name: str) -> Any:
    return sys.modules["gevent.monkey"].get_original(module, name)


def _finish_and_free_hub(operation: Operation[None]) -> None:
    """A socket of gevent makes a hub for its thread."""
    try:
        finish(operation)
    finally:
        sys.modules["gevent"].get_hub().destroy(destroy_loop=True)


def native_threads() -> Threads:
    """Returns a driver whose background work runs in threads of the operating system."""
    monkey = sys.modules.get("gevent.monkey")
    return _NativeThreads() if monkey and monkey.is_module_patched("threading") else Threads()
