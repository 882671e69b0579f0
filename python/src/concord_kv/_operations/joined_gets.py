"""Joins the concurrent gets of an event loop into bulk requests (ADR 125).

I6: a get joins only a batch that has not been sent. A batch never reports an error: each of its gets then runs alone.
"""

import asyncio
import contextlib
import marshal
from typing import Any

from .._client import Client
from .._drivers.tasks import start_task
from .._times import steady_clock
from .._transport.connection import AnswerTooLarge
from .._transport.pool import Pool
from .gets import fetch, fetch_many

# A line of the audit log names at most this many keys.
BATCH_KEYS_MAX = 16
# A batch with large values costs its connection. So none follows for this long.
_PAUSE_SECONDS = 1
# A timeout of 0 would select that of the handle.
_TIMEOUT_SECONDS_MIN = 1e-9
# Tells a get to send its own request.
_ALONE = object()


class _Batch:
    """The gets that begin before the next iteration of the loop."""

    def __init__(self, client: Client, pool: Pool, loop: asyncio.AbstractEventLoop) -> None:
        self.is_open = True
        self._client = client
        self._pool = pool
        self._loop = loop
        self._waiters: dict[str, list[asyncio.Future[Any]]] = {}
        self._waiting = 0
        self._deadline = steady_clock() + client.settings.timeout
        self._request: asyncio.Task[None] | None = None
        loop.call_soon(self._send)

    def join(self, key: str) -> asyncio.Future[Any]:
        """Returns the future of the value, or of `_ALONE`."""
        waiter = self._loop.create_future()
        self._waiters.setdefault(key, []).append(waiter)
        self._waiting += 1
        if len(self._waiters) == BATCH_KEYS_MAX:
            self.is_open = False
        return waiter

    def leave(self) -> None:
        """Notes a cancelled get. The last one ends the request."""
        self._waiting -= 1
        if self._waiting == 0 and self._request:
            self._request.cancel()

    def _send(self) -> None:
        self.is_open = False
        if self._waiting < 2:
            self._release()
            return
        self._request = start_task(self._read(), "concord-gets")
        # It also runs for a task that is cancelled before its start.
        self._request.add_done_callback(self._release)

    async def _read(self) -> None:
        with contextlib.suppress(Exception):
            try:
                values = await fetch_many(self._client, self._pool, list(self._waiters), _time_until(self._deadline))
            except AnswerTooLarge:
                self._pool.joins_gets_from = steady_clock() + _PAUSE_SECONDS
                return
            for waiters, value in zip(self._waiters.values(), values, strict=True):
                for number, waiter in enumerate(waiters):
                    if not waiter.done():
                        # Each caller may change its value.
                        waiter.set_result(marshal.loads(marshal.dumps(value)) if number else value)
            self._waiters.clear()

    def _release(self, _: object = None) -> None:
        for waiters in self._waiters.values():
            for waiter in waiters:
                if not waiter.done():
                    waiter.set_result(_ALONE)


class _Running:
    """The gets of one handle in one loop."""

    count = 0
    batch: _Batch | None = None


# Only the thread of a loop uses its entry, which ends with its last get. A forked child has another pool.
_running: dict[tuple[Pool, asyncio.AbstractEventLoop], _Running] = {}


def _time_until(deadline: float) -> float:
    return max(deadline - steady_clock(), _TIMEOUT_SECONDS_MIN)


async def fetch_joined(client: Client, pool: Pool, key: str) -> Any:
    """Returns the same as `fetch`. A get that finds no other one under way is sent at once."""
    # JSON would turn a pair of surrogates into another key, which is valid.
    if type(key) is not str or not key.isprintable():
        return await fetch(client, pool, key)
    loop = asyncio.get_running_loop()
    running = _running.get((pool, loop))
    if running is None:
        running = _running[pool, loop] = _Running()
    running.count += 1
    try:
        if running.count == 1 or steady_clock() < pool.joins_gets_from:
            return await fetch(client, pool, key)
        batch = running.batch
        if batch is None or not batch.is_open:
            batch = running.batch = _Batch(client, pool, loop)
        deadline = steady_clock() + client.settings.timeout
        try:
            value = await batch.join(key)
        except asyncio.CancelledError:
            batch.leave()
            raise
        return await fetch(client, pool, key, _time_until(deadline)) if value is _ALONE else value
    finally:
        running.count -= 1
        if running.count == 0:
            del _running[pool, loop]
