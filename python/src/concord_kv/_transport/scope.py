"""The lifetime of work that continues between calls, such as a watch or the renewals of a lease."""

import os

from .._drivers import Driver
from .connection import Connection


class Scope:
    """Any thread can end it, which interrupts its request or its pause. It is also over in a forked child."""

    def __init__(self, driver: Driver) -> None:
        self.connection: Connection | None = None
        self._pid = os.getpid()
        self._has_ended = False
        self._ended = driver.flag()

    def is_inherited(self) -> bool:
        return os.getpid() != self._pid

    def is_over(self) -> bool:
        return self._has_ended or self.is_inherited()

    def end(self) -> None:
        if self.is_over():
            return
        self._has_ended = True
        self._ended.set()
        if connection := self.connection:
            connection.interrupt()

    async def pause(self, seconds: float) -> None:
        if not self.is_over():
            await self._ended.wait(max(seconds, 0))
