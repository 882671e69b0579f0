"""How work without a timeout waits for a store that does not answer."""

import random
from collections.abc import Callable

from .._drivers import Operation, T
from .._errors import Error, OutcomeUnknown, Unavailable, is_forgotten, is_outdated, retry_after
from .._log import log

_PAUSE_SECONDS_MAX = 1
# A restart or a failover causes fewer.
_FAILURES_BEFORE_WARNING = 3


class Outage:
    """Pauses for longer after each failure, and warns once."""

    def __init__(self, sleep: Callable[[float], Operation[None]], work: str) -> None:
        self._sleep = sleep
        self._work = work
        self._failures = 0

    async def pause(self, error: Error) -> None:
        self._failures += 1
        if self._failures == _FAILURES_BEFORE_WARNING:
            log.warning("%s waits for the store: %s", self._work, error)
        backoff = min(0.02 * self._failures**2, _PAUSE_SECONDS_MAX) * random.uniform(0.5, 1)
        await self._sleep(max(backoff, retry_after(error)))

    def end(self) -> None:
        if self._failures >= _FAILURES_BEFORE_WARNING:
            log.info("%s has reached the store again", self._work)
        self._failures = 0

    async def outlast(self, run: Callable[[], Operation[T]], goes_on: Callable[[], bool]) -> T:
        """Repeats a call for as long as it fails by an outage, and `goes_on` is true."""
        while True:
            try:
                return await run()
            except Error as error:
                if not is_outage(error) or is_forgotten(error) or not goes_on():
                    raise
                await self.pause(error)


def last_failure(error: Error) -> Error:
    """An unknown outcome can hide why the last attempt of a write has failed, such as a revoked token."""
    cause = error.__cause__
    return cause if isinstance(error, OutcomeUnknown) and isinstance(cause, Error) else error


def is_outage(error: Error) -> bool:
    """For work that has reached the store before. A failed restart or a node that was rolled back can pass too."""
    failure = last_failure(error)
    return isinstance(failure, Unavailable | OutcomeUnknown) or is_outdated(failure) or failure.code == "open_failed"
