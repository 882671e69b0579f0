"""The signals of Celery by which a redelivered task records that it runs. They arrive in the process of the task."""

from typing import Any

from celery import signals

from .._client import Client
from ._redelivery import START_PROPERTY, record_end, record_start
from ._store import client_of


def _start_of(task: Any) -> tuple[Client, str] | None:
    name = (task.request.properties or {}).get(START_PROPERTY)
    if not name:
        return None
    transport = task.app.connection_for_read().transport
    return (client_of(transport.uri()), name) if transport.driver_type == "concord" else None


def _on_start(task: Any, **_: Any) -> None:
    if start := _start_of(task):
        record_start(*start)


def _on_end(task: Any, **_: Any) -> None:
    if start := _start_of(task):
        record_end(*start)


signals.task_prerun.connect(_on_start, weak=False)
signals.task_postrun.connect(_on_end, weak=False)
