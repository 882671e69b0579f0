"""What the broker does at the signals of Celery."""

from typing import Any

from celery import VERSION, signals
from celery.concurrency.thread import TaskPool as ThreadPool
from celery.exceptions import Reject

from .._client import Client
from .._redis_options import report
from ._envelopes import START_PROPERTY
from ._losses import StoreFull
from ._redelivery import record_end, record_start
from ._work import pass_on_position


def _start_of(task: Any) -> tuple[Client, str] | None:
    name = (task.request.properties or {}).get(START_PROPERTY)
    if not name:
        return None
    transport = task.app.connection_for_read().transport
    return (transport.open_store(), name) if transport.driver_type == "concord" else None


def _on_start(task: Any, **_: Any) -> None:
    """A redelivered task records that it runs. This signal arrives in the process of the task."""
    if start := _start_of(task):
        record_start(*start)


def _on_end(task: Any, **_: Any) -> None:
    if start := _start_of(task):
        record_end(*start)


def _fail_refused_retry(task: Any, retval: object, **_: Any) -> None:
    """Celery rejects a task whose retry cannot be sent. Before 5.7, it stores no state for that."""
    if isinstance(retval, Reject) and isinstance(retval.reason, StoreFull):
        store_result = not task.ignore_result or task.store_errors_even_if_ignored
        task.backend.mark_as_failure(task.request.id, retval.reason, request=task.request, store_result=store_result)


def _include_in_children(sender: Any, **_: Any) -> None:
    """A spawned child creates no transport, so nothing else would import this module there."""
    conf = sender.app.conf
    if __name__ not in conf.include:
        conf.include = (*conf.include, __name__)


def _on_ready(sender: Any, **_: Any) -> None:
    if sender.conninfo.transport.driver_type == "concord":
        # Its import makes `has_worker` true.
        from . import _starts

        _starts.guard(sender)
        report("settings", [name for name in ["worker_disable_prefetch"] if sender.app.conf.get(name)])


def _send_events_singly(sender: Any, **_: Any) -> None:
    """Before 5.7, Celery drops the events that a thread buffers while the buffer is being published."""
    if isinstance(sender.pool, ThreadPool) and sender.conninfo.transport.driver_type == "concord":
        sender.event_dispatcher.buffer_group = frozenset()


if VERSION < (5, 7):
    signals.task_received.connect(_send_events_singly, weak=False)
    signals.task_postrun.connect(_fail_refused_retry, weak=False)
signals.worker_init.connect(_include_in_children, weak=False)
signals.worker_ready.connect(_on_ready, weak=False)
signals.task_prerun.connect(_on_start, weak=False)
signals.task_prerun.connect(pass_on_position, weak=False)
signals.task_postrun.connect(_on_end, weak=False)
