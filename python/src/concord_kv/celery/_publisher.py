"""Publishes a message with one write: a job for each queue, and one broadcast for all listeners."""

import functools
from contextvars import ContextVar
from typing import NamedTuple

from .._client import Client
from .._errors import Error, OutcomeUnknown
from .._log import log
from .._times import encode_time, steady_clock
from .._transport.call import Call
from .._values import Fields
from . import _envelopes, _once, _revocations
from ._bindings import broadcast_key
from ._store import commit, queue_name, run, transaction
from ._topology import Topology

# Listeners read broadcasts from the history. A nearer deadline would make an idle cluster write more entries.
_BROADCAST_TTL = "1h"
# The store remembers a write id for two minutes.
_RETRY_SECONDS_MAX = 100
_HEARTBEATS = ("worker.online", "worker.heartbeat", "worker.offline")


class _Unanswered(NamedTuple):
    envelope: Fields
    call: Call
    since: float


# Celery repeats the publication of a callback after any error. That must continue the call, with its write id.
_unanswered: ContextVar[_Unanswered | None] = ContextVar("concord_unanswered", default=None)


def publish(client: Client, topology: Topology, message: Fields, exchange: str, routing_key: str) -> None:
    try:
        _publish(client, topology, message, exchange, routing_key)
    except Error as error:
        # Celery would repeat a heartbeat without end, and could not stop meanwhile. The next one replaces it.
        if not (routing_key in _HEARTBEATS and message["headers"].keys() == {"hostname"}):
            raise
        log.debug("the event %s is dropped: %s", routing_key, error)


def _publish(client: Client, topology: Topology, message: Fields, exchange: str, routing_key: str) -> None:
    if message["properties"].get("priority"):
        _warn_of_priorities()
    envelope = _envelopes.encode(message, exchange, routing_key)
    task_id = _envelopes.task_id(message["headers"])
    queues, has_listeners = _destinations(topology, exchange, routing_key, task_id)
    _revocations.store(client, _revocations.revoked_by(message, exchange))
    steps = _job_steps(envelope, queues, task_id, _envelopes.due_time(message["headers"]))
    if has_listeners:
        steps.append({"put": {"key": broadcast_key(exchange), "value": envelope, "ttl": _BROADCAST_TTL}})
    if not steps:
        return
    if task_id is None:
        run(transaction(client, {"success": steps}))
        return
    with _once.guarded(client, steps) as body:
        if "compare" in body:
            commit(client, body)
        else:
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


def _job_steps(envelope: Fields, queues: set[str], task_id: str | None, due: float | None) -> list[Fields]:
    if task_id is None or due is None or not queues:
        return [{"enqueue": {"queue": queue_name(queue), "value": envelope}} for queue in sorted(queues)]
    job = {"value": envelope, "at": max(encode_time(due), 0)}
    jobs = [{"enqueue": {"queue": queue_name(queue), **job}} for queue in sorted(queues)]
    return jobs + _revocations.steps_for_delay(task_id, due)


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
