"""The two rules by which accepted tasks end in a store that lacks room.

- Near the limit, a next link or a callback gets the position of its parent. So large arguments do not accumulate.
- Each write of a task waits for a bounded time, and then raises `StoreFull`. The task fails, and does not run again.
"""

import contextlib
import time
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from typing import Any, NamedTuple

from .._client import Client
from .._drivers import T
from .._errors import Error, Lost, is_forgotten
from .._times import steady_clock
from .._transport.messages import Request
from .._values import Fields
from . import _share
from ._envelopes import CLAIM_PROPERTY, DUE_PROPERTY
from ._losses import StoreFull
from ._room import BEGUN_WORK, NEW_WORK, Need, room_of
from ._store import is_full, run, running_task

WAIT_SECONDS = 20
# For the main process of a worker. Acknowledgements free room, but can arrive after the next write.
BRIEF_SECONDS = 2
_PAUSE_SECONDS = 0.05


class Run(NamedTuple):
    """A task in a worker."""

    app: Any
    request: Any
    # `None` in the main process of a worker, which reports revocations and lost children.
    task: Any

    def complete(self, store: Client, body: Fields) -> Fields | None:
        """Commits a transaction in exchange for the job. Returns `None` if the task has no job in this store."""
        path, _, token = ((self.request.properties or {}).get(CLAIM_PROPERTY) or "").partition(" ")
        if not token or (self.task is not None and not self.task.acks_late):
            return None
        client = self.app.connection_for_read().transport.open_store()
        if not store.settings.shares_endpoint(client.settings):
            return None
        request = Request("POST", f"{path}/complete", {"claim": token, **body}, is_write=True, fails_fast=True)
        try:
            return run(client.call(request), waits=True)
        except Error as error:
            if not (isinstance(error, Lost) or is_forgotten(error)):
                raise
            return None


_reported: ContextVar[Run | None] = ContextVar("concord_reported", default=None)
_admitted_group: ContextVar[object] = ContextVar("concord_admitted_group", default=None)


def current() -> Run | None:
    task = running_task()
    return _reported.get() if task is None else Run(task.app, task.request, task)


@contextlib.contextmanager
def reporting(app: Any, request: Any, task_id: str) -> Iterator[None]:
    """Makes the writes of a block belong to a request, if this thread runs no task."""
    if request is None or getattr(request, "is_eager", False) or current() is not None:
        yield
        return
    # Only the backend calls this, so Celery is installed.
    from celery.app.task import Context

    # For an unknown task, Celery passes another object.
    token = _reported.set(Run(app, request if isinstance(request, Context) else Context(id=task_id), None))
    try:
        yield
    finally:
        _reported.reset(token)


def pass_on_position(task: Any, **_: Any) -> None:
    """Runs before a task. Only the signatures in its message get its due time, and they are finite in number."""
    request = task.request
    # Before 5.7, Celery removes the next link from the request when it sends that link.
    request.concord_chain = list(request.chain or ())
    if (due := (request.properties or {}).get(DUE_PROPERTY)) is None:
        return
    request.concord_holds_chord = _has_chord_member([*request.concord_chain, request.chord])
    successors = [*request.concord_chain[-1:], *(request.callbacks or ()), *(request.errbacks or ()), request.chord]
    for signature in filter(None, successors):
        signature["options"] = {**(signature.get("options") or {}), DUE_PROPERTY: due}


def _has_chord_member(part: object) -> bool:
    """Whether a chord waits for one of these signatures, or for one that is nested in them."""
    if isinstance(part, list | tuple):
        return any(map(_has_chord_member, part))
    if not isinstance(part, dict):
        return False
    options = part.get("options") or {}
    # The keyword arguments of a plain task belong to the application.
    nested = part["kwargs"] if part.get("subtask_type") else {}
    inner = [options.get("chain"), *(nested.get(name) for name in ("tasks", "header", "body"))]
    return bool(options.get("chord")) or _has_chord_member(inner)


def holds_chord_open() -> bool:
    """Whether a chord keeps its stored parts until the successors of the running task have ended."""
    work = current()
    return work is not None and bool(work.request.get("concord_holds_chord"))


def admit(client: Client, size: int, group: object) -> None:
    """Refuses a new task, or a new chord, before the store is full. The other members of a group get more room."""
    need = Need(BEGUN_WORK if group and group == _admitted_group.get() else NEW_WORK, size)
    room = room_of(client)
    if not (room.has(need) or (_share.trim_all(client, need) and room.has(need))):
        raise room.refusal()
    if group:
        _admitted_group.set(group)


def proceed(client: Client, write: Callable[[], T], need: Need, is_brief: bool = False) -> T:
    """Repeats a write of a task while it lacks room, and evicts results for it. Other callers do not wait."""
    work = current()
    if work is None:
        return write()
    room = room_of(client)
    seconds = WAIT_SECONDS if work.task and not is_brief else BRIEF_SECONDS
    full_since: float | None = None
    waited = -1.0
    while True:
        try:
            if need.part < 1 and not room.has(need):
                raise room.refusal()
            answer = write()
        except Error as error:
            if not is_full(error):
                raise
            if waited >= seconds:
                work.request.concord_lacks_room = True
                raise StoreFull(f"the task has waited in vain for room in Concord: {error}") from error
            full_since = full_since or room.note_full(WAIT_SECONDS)
            waited = steady_clock() - full_since
            if not _share.trim_all(client, need, error) and waited < seconds:
                time.sleep(_PAUSE_SECONDS * (1 + waited))
        else:
            # The small failure of a task can fit where the writes of the next tasks do not.
            if not work.request.get("concord_lacks_room"):
                room.full_since = None
            return answer
