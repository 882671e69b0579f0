"""How work without a timeout waits for a store that does not answer."""

import logging

from .._errors import Error
from .._transport.scope import Scope

log = logging.getLogger("concord_kv")

_PAUSE_SECONDS_MAX = 1
# A restart or a failover causes fewer.
_FAILURES_BEFORE_WARNING = 3


class Outage:
    """Pauses for longer after each failure, and warns once."""

    def __init__(self, scope: Scope, work: str) -> None:
        self._scope = scope
        self._work = work
        self._failures = 0

    async def pause(self, error: Error) -> None:
        self._failures += 1
        if self._failures == _FAILURES_BEFORE_WARNING:
            log.warning("%s waits for the store: %s", self._work, error)
        await self._scope.pause(min(0.02 * self._failures**2, _PAUSE_SECONDS_MAX))

    def end(self) -> None:
        self._failures = 0
