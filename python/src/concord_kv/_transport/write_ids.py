"""Write ids: a recent position of the store's log, and a unique number. The store applies a write once for its id."""

import itertools
import os
import time

from .._errors import Error, NotFound
from .connection import Connection, Endpoint, Timeouts
from .messages import Request

_POSITION_AGE_SECONDS_MAX = 2
_READ_POSITION = Request("GET", "/write-position")


class WriteIds:
    def __init__(self) -> None:
        self._random = os.urandom(8).hex()
        self._numbers = itertools.count()
        self._position = 0
        self._fresh_until = 0.0

    async def next(self, endpoint: Endpoint, connection: Connection, timeouts: Timeouts) -> str:
        now = time.monotonic()
        if now >= self._fresh_until:
            self._position = await _read_position(endpoint, connection, timeouts)
            self._fresh_until = now + _POSITION_AGE_SECONDS_MAX
        return f"{self._position}-{self._random}{next(self._numbers):016x}"

    def forget_position(self) -> None:
        self._fresh_until = 0.0


async def _read_position(endpoint: Endpoint, connection: Connection, timeouts: Timeouts) -> int:
    response = await connection.exchange(_READ_POSITION.encode(endpoint.base_path, endpoint.headers), timeouts)
    try:
        position = response.data()["position"]
    except NotFound:
        position = None
    if position is None:
        raise Error("unsupported", f"{endpoint.name} is too old for this package: upgrade all nodes to 0.7 or newer")
    return int(position)
