"""A circuit breaker. It is open from a call that has failed in an outage until the next answer.

While it is open, a request that must fail quickly is only a probe: it tries each endpoint once.
"""

from .._errors import Error, Unavailable
from .._times import steady_clock

# After this time without a further failure, a failure may as well be a short failover.
_OPEN_SECONDS = 30
# Probes of a silent server take a fifth of the time. Those of a server that refuses connections need no pause.
_PAUSE_PER_PROBE = 4
_PAUSE_SECONDS_MAX = 10
_SLOW_PROBE_SECONDS = 0.25


class Breaker:
    def __init__(self) -> None:
        self._open_until = 0.0
        self._next_probe = 0.0
        self._cause = ""

    def open(self, cause: Error, probe_seconds: float) -> None:
        now = steady_clock()
        self._cause = cause.message
        self._open_until = now + _OPEN_SECONDS
        if probe_seconds >= _SLOW_PROBE_SECONDS:
            self._next_probe = now + min(probe_seconds * _PAUSE_PER_PROBE, _PAUSE_SECONDS_MAX)

    def close(self) -> None:
        self._open_until = self._next_probe = 0.0

    def is_open(self) -> bool:
        return steady_clock() < self._open_until

    def check_may_probe(self) -> None:
        if steady_clock() < self._next_probe:
            raise Unavailable(
                "unreachable", f"nothing was sent, because an earlier call has just failed: {self._cause}"
            )
