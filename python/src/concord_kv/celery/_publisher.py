"""Publishes a message with one write: a job for each queue, and one broadcast for all listeners."""

from __future__ import annotations

import functools
from collections.abc import Callable
from contextvars import ContextVar
from typing import TYPE_CHECKING, NamedTuple

from .._client import Client
from .._errors import Error, OutcomeUnknown
from .._log import log
from .._times import encode_time, steady_clock
from .._transport.call import Call
from .._values import Fields
from . import _envelopes, _once, _reserve, _revocations, _work
from ._bindings import broadcast_key
from ._losses import ResultLost, StoreFull
from ._room import BEGUN_WORK, Need, room_of
from ._store import commit, is_full, run, transaction
from ._topology import Topology

if TYPE_CHECKING:
    from ._transport import Transport

# Listeners read broadcasts from the history. A nearer deadline would make an idle cluster write more entries.
_BROADCAST_TTL = "1h"
# The store remembers a write id for two minutes.
_RETRY_SECONDS_MAX = 100
# With the same due time, a successor would come after all siblings of its parent.
_LEAD_SECONDS = 0.001
_HEARTBEATS = ("worker.online", "worker.heartbeat", "worker.offline")


class _Unanswered(NamedTuple):
    envelope: Fields
    call: Call
    since: float


# Celery repeats the publication of a callback after any error. That must continue the call, with its write id.
_unanswered: ContextVar[_Unanswered | None] = ContextVar("concord_unanswered", default=None)


def publish(transport: Transport, message: Fields, exchange: str, routing_key: str) -> None:
    try:
        _publish(transport, message, exchange, routing_key)
    except Error as error:
        # Celery would repeat a heartbeat without end, and could not stop meanwhile. The next one replaces it.
        if not (routing_key in _HEARTBEATS and message["headers"].keys() == {"hostname"}):
            raise
        log.debug("the event %s is dropped: %s", routing_key, error)


def _publish(transport: Transport, message: Fields, exchange: str, routing_key: str) -> None:
    client, topology, headers = transport.store, transport.topology, message["headers"]
    if message["properties"].get("priority"):
        _warn_of_priorities()
    envelope = _envelopes.encode(message, exchange, routing_key)
    task_id = _envelopes.task_id(headers)
    queues, has_listeners = _destinations(topology, exchange, routing_key, task_id)
    transport.revocations.store(_revocations.revoked_by(message, exchange))
    size = len(envelope["message"])
    due = None if task_id is None else _due_time(client, message, size)
    steps = _job_steps(transport, envelope, queues, task_id, due)
    key = broadcast_key(topology.root, exchange) if has_listeners else None
    if key:
        steps.append({"put": {"key": key, "value": envelope, "ttl": _BROADCAST_TTL}})
    if not steps:
        return
    if task_id is not None:
        _send_if_room(client, lambda: _write_task(client, steps, envelope), message, size)
    elif queues and _is_reply(message):
        _work.proceed(client, lambda: run(transaction(client, {"success": steps})), Need(1, size))
    else:
        try:
            run(transaction(client, {"success": steps}))
        except Error as error:
            if not (is_full(error) and key and not queues and _reserve.broadcast(client, key, envelope)):
                raise


def _due_time(client: Client, message: Fields, size: int) -> float | None:
    """Returns `None` for a task that joins the end of its queue. So does a successor, while the store has room."""
    eta = _envelopes.due_time(message["headers"])
    if eta is not None:
        return eta
    parent_due: float | None = message["properties"].get(_envelopes.DUE_PROPERTY)
    if parent_due is None or not room_of(client).is_near_limit(size, _work.holds_chord_open()):
        return None
    return parent_due - _LEAD_SECONDS


def _send_if_room(client: Client, write: Callable[[], None], message: Fields, size: int) -> None:
    """A successor, a retry and a replacement continue accepted work, so they may fill the store."""
    work, headers = _work.current(), message["headers"]
    if work is None:
        # The main process of a worker retries the task of a lost child.
        if not headers.get("retries"):
            _work.admit(client, size, headers.get("group"))
        return write()
    is_successor = _envelopes.DUE_PROPERTY in message["properties"]
    try:
        _work.proceed(client, write, Need(1 if is_successor or headers["id"] == work.request.id else BEGUN_WORK, size))
    except StoreFull as error:
        if not is_successor:
            raise
        raise ResultLost("the task has run, but the store was full, so its next link or callback is lost") from error


def _is_reply(message: Fields) -> bool:
    """Whether the backend `rpc://` sends the result of the running task."""
    work = _work.current()
    return work is not None and message["properties"].get("correlation_id") == work.request.id


def _write_task(client: Client, steps: list[Fields], envelope: Fields) -> None:
    with _once.guarded(client, steps) as body:
        if "compare" in body:
            commit(client, body)
            return
    _send_task(transaction(client, body), envelope)


def _destinations(topology: Topology, exchange: str, routing_key: str, task_id: str | None) -> tuple[set[str], bool]:
    """Returns the queues that get a job, and whether any queue listens for a broadcast."""
    if not exchange:
        return {routing_key}, False
    bindings = topology.route(exchange, routing_key)
    if task_id and not bindings:
        log.warning("the task %r is dropped: no queue is bound to %r with %r", task_id, exchange, routing_key)
    # Only a fanout exchange gives one task to all consumers of a queue.
    listeners = {it for it in bindings if it.is_listener and (task_id is None or it.type == "fanout")}
    return {it.queue for it in bindings if it not in listeners}, bool(listeners)


def _job_steps(
    transport: Transport, envelope: Fields, queues: set[str], task_id: str | None, due: float | None
) -> list[Fields]:
    names = [transport.topology.jobs_of(queue) for queue in sorted(queues)]
    if task_id is None or due is None or not queues:
        return [{"enqueue": {"queue": name, "value": envelope}} for name in names]
    job = {"value": envelope, "at": max(encode_time(due), 0)}
    jobs = [{"enqueue": {"queue": name, **job}} for name in names]
    return jobs + transport.revocations.steps_for_delay(task_id, due)


def _send_task(call: Call, envelope: Fields) -> None:
    earlier = _unanswered.get()
    if earlier:
        _unanswered.set(None)
        if earlier.envelope == envelope and steady_clock() < earlier.since + _RETRY_SECONDS_MAX:
            call = earlier.call
    try:
        run(call)
    except OutcomeUnknown:
        _unanswered.set(_Unanswered(envelope, call, steady_clock()))
        raise


@functools.cache
def _warn_of_priorities() -> None:
    log.warning("a priority reaches its task, but changes no order in Concord: use one queue for each priority")
