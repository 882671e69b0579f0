"""Write ids: a recent position of the store's log, and a unique number. The store applies a write once for its id."""

import itertools
import os

from .._errors import outdated
from .._times import steady_clock
from .._values import Fields
from .connection import Endpoint
from .messages import Request

_POSITION_AGE_SECONDS_MAX = 2
READ_POSITION = Request("GET", "/write-position")


class WriteIds:
    def __init__(self) -> None:
        self._random = os.urandom(8).hex()
        self._numbers = itertools.count()
        self._position = 0
        self._fresh_until: dict[Endpoint, float] = {}

    def needs_position(self, endpoint: Endpoint) -> bool:
        """A position also shows that this node knows write ids. An older one would apply a retry again."""
        return steady_clock() >= self._fresh_until.get(endpoint, 0)

    def note_position(self, endpoint: Endpoint, answer: Fields) -> None:
        if answer["position"] is None:
            raise outdated("the cluster is too old for this package: upgrade all nodes to 0.7 or newer")
        self._position = int(answer["position"])
        self._fresh_until[endpoint] = steady_clock() + _POSITION_AGE_SECONDS_MAX

    def forget_position(self) -> None:
        self._fresh_until.clear()

    def next(self) -> str:
        return f"{self._position}-{self._random}{next(self._numbers):016x}"
