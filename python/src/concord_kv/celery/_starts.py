"""Keeps a worker from starting prefetched tasks while its lease may have run out. Another worker may have them.

Celery has no hook between the prefetch of a task and its start, so this wraps the pools. It does not reconnect: an
outage extends the lease, and running tasks and their acknowledgements then keep their claims.
"""

from collections.abc import Callable
from typing import Any

from celery.worker import state

_POOLS_IN_PROCESS = {f"celery.concurrency.{name}" for name in ("solo", "thread", "gevent", "eventlet")}


def guard(consumer: Any) -> None:
    """Takes the consumer of a worker that is ready."""
    pool = consumer.pool
    if any(kind.__module__ in _POOLS_IN_PROCESS for kind in type(pool).__mro__):
        pool.on_apply = _checking(pool.on_apply)
    elif consumer.hub and hasattr(getattr(pool, "_pool", None), "outbound_buffer"):
        consumer.hub.on_tick.add(_Holder(consumer, pool._pool.outbound_buffer))


class _Holder:
    """Runs before each poll of the event loop, and takes away the tasks that wait for a child."""

    def __init__(self, consumer: Any, waiting: Any) -> None:
        self._consumer = consumer
        self._waiting = waiting
        self._held: list[object] = []
        self._connection: object = None

    def __call__(self) -> None:
        connection = self._consumer.connection
        if connection is not self._connection:
            # Celery has dropped the tasks of the last one.
            self._connection, self._held = connection, []
        if connection is None or not (self._waiting or self._held):
            return
        if not connection.transport.are_leases_alive():
            self._held += self._waiting
            self._waiting.clear()
        elif self._held:
            self._waiting.extendleft(reversed(self._held))
            self._held = []
            self._consumer.pool._pool.on_poll_start()


def _checking(on_apply: Callable[..., object]) -> Callable[..., object]:
    """For a pool whose tasks run in this process. It calls `accept_callback`, the task and `callback` in a row."""

    def apply(target: Callable[..., object], *arguments: object, **options: Any) -> object:
        accept, report = options.get("accept_callback"), options.get("callback")
        request = getattr(accept, "__self__", None)
        message: Any = getattr(request, "message", None)
        if not (accept and report and hasattr(getattr(message, "channel", None), "drop_unless_held")):
            return on_apply(target, *arguments, **options)
        is_dropped = False

        def on_start(*details: object) -> None:
            nonlocal is_dropped
            is_dropped = message.channel.drop_unless_held(message)
            if not is_dropped:
                accept(*details)

        def run(*values: object, **named: object) -> object:
            return None if is_dropped else target(*values, **named)

        def on_end(result: object) -> None:
            if is_dropped:
                state.task_ready(request)
            else:
                report(result)

        return on_apply(run, *arguments, **{**options, "accept_callback": on_start, "callback": on_end})

    return apply
