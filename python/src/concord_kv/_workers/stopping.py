"""What tells workers to stop: an event, or a signal."""

import os
import signal
from typing import Any, Protocol


class StopEvent(Protocol):
    """An `Event` of `threading`, `multiprocessing`, `asyncio` or gevent."""

    def is_set(self) -> bool: ...


class FirstSignal:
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
