"""Repeats an optimistic change after conflicts."""

import random
from collections.abc import Callable

from .._client import Client
from .._drivers import Operation, T
from .._errors import Unavailable
from .._times import steady_clock

_PAUSE_SECONDS_MAX = 0.1
# Processes whose application seeds `random` must still pause for different times.
_random = random.SystemRandom()


class Conflict(Exception):
    """Another client has changed what an attempt has read. Attempts with the same key probably conflict again."""

    def __init__(self, key: str) -> None:
        self.key = key


async def until_committed(client: Client, attempt: Callable[[], Operation[T]]) -> T:
    """After a conflict, the callers of one handle go one by one. Otherwise n of them would need n * n attempts."""
    started = steady_clock()
    try:
        return await attempt()
    except Conflict as conflict:
        queues = client.pool().conflicts
        queue = queues[hash(conflict.key) % len(queues)]
    # The queue only saves work, so a slow or nested transaction in it must not make this one fail.
    holder, deadline = object(), started + client.settings.timeout
    try:
        await queue.acquire(holder, client.settings.timeout / 2, deadline)
        return await _repeat(client, attempt, deadline)
    finally:
        queue.release(holder)


async def _repeat(client: Client, attempt: Callable[[], Operation[T]], deadline: float) -> T:
    attempts = 1
    while True:
        try:
            return await attempt()
        except Conflict:
            attempts += 1
        if steady_clock() >= deadline:
            message = f"the transaction had a conflict in each of its {attempts} attempts"
            raise Unavailable("timeout", message, {"attempts": attempts})
        await client.driver.sleep(_random.uniform(0, min(0.001 * attempts**2, _PAUSE_SECONDS_MAX)))
