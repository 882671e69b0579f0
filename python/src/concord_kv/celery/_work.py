"""What happens to a write for which the store has no room. That depends on the work that it belongs to.

    a new task                           is refused before the store is full
    a task that the code of a task sends waits briefly, and then raises an error there
    a retry, a next link, a chord        is never dropped: its task returns to its queue, or waits for room

Celery would turn any error of the last kind into a failure. So the process of the task ends the claim itself, and
skips all further writes of that run. The acknowledgement of the worker then finds no claim, and changes nothing.
"""

import contextlib
import inspect
import time
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from typing import Any, NamedTuple

from .._client import Client
from .._drivers import T
from .._errors import Error, Lost, is_forgotten
from .._log import log
from .._times import steady_clock
from .._transport.messages import Request
from .._values import Fields
from . import _share
from ._envelopes import CLAIM_PROPERTY
from ._room import BEGUN_WORK, NEW_WORK, room_of
from ._store import is_full, run, running_task

# Acknowledgements free room, but can arrive after the next write.
BRIEF_SECONDS = 2
_BRIEF_PAUSE_SECONDS = 0.05
_PAUSE_SECONDS = 1
_RETURN_PAUSE = "5s"
# The methods of a task that send its own continuation.
_CONTINUATIONS = ("retry", "replace", "add_to_chord")


class Returned(Exception):
    """The task is back in its queue, so this run of it writes nothing more."""


class Run(NamedTuple):
    """A task in a worker. Its request also has the state of this module."""

    app: Any
    request: Any
    # `None` in the main process of a worker, which reports revocations and lost children.
    task: Any

    def is_returned(self) -> bool:
        return bool(self.request.get("concord_is_returned"))

    def note_sent(self) -> None:
        """Another run would send that message again, so this one must go on."""
        self.request.concord_has_sent = True

    def is_in_own_code(self) -> bool:
        """Whether an error would reach the code of the task. Celery has no state for that, so it reads the stack."""
        if self.task is None or self.task.name.startswith("celery."):
            return False
        code = getattr(inspect.unwrap(self.task.run), "__code__", None)
        frame = inspect.currentframe()
        while frame and frame.f_code is not code:
            if frame.f_code.co_name in _CONTINUATIONS and frame.f_globals.get("__name__") == "celery.app.task":
                return False
            frame = frame.f_back
        return frame is not None

    def end_claim(self, action: str, body: Fields, store: Client | None = None) -> Fields | None:
        """Returns `None` if the task has no job any more, or none in this store."""
        path, _, token = ((self.request.properties or {}).get(CLAIM_PROPERTY) or "").partition(" ")
        if not token or (self.task is not None and not self.task.acks_late):
            return None
        transport = self.app.connection_for_read().transport
        client = transport.open_store() if transport.driver_type == "concord" else None
        if client is None or (store and not store.settings.shares_endpoint(client.settings)):
            return None
        request = Request("POST", f"{path}/{action}", {"claim": token, **body}, is_write=True, fails_fast=True)
        try:
            return run(client.call(request), waits=True)
        except Error as error:
            if not (isinstance(error, Lost) or is_forgotten(error)):
                raise
            return None


class FullStore:
    """When this process has first found the store full, unless it has written since. So only one task waits briefly."""

    _full_since: float | None = None

    @classmethod
    def note_written(cls) -> None:
        cls._full_since = None

    @classmethod
    def pause(cls, seconds_max: float) -> bool:
        """Pauses before another attempt. Returns false instead if the store has been full for this long."""
        since = cls._full_since = cls._full_since or steady_clock()
        waited = steady_clock() - since
        if waited < seconds_max:
            time.sleep(_BRIEF_PAUSE_SECONDS if waited < BRIEF_SECONDS else _PAUSE_SECONDS)
        return waited < seconds_max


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


def begin(client: Client, write: Callable[[], T], size: int, group: object, is_retry: bool = False) -> T:
    """Writes a task, or the start of a chord. The other members of an accepted group get more room."""
    work = current()
    room = room_of(client)
    if work is None and is_retry:
        # The main process of a worker retries the task of a lost child.
        return write()
    if work is None:
        part = BEGUN_WORK if group and group == _admitted_group.get() else NEW_WORK
        if not (room.is_below(part, size) or (_share.trim_all(client, None) and room.is_below(part, size))):
            raise room.refusal()
        if group:
            _admitted_group.set(group)
        return write()

    def write_leaving_room() -> T:
        if not room.is_below(BEGUN_WORK, size) and work.is_in_own_code():
            raise room.refusal()
        return write()

    return proceed(client, write_leaving_room)


def proceed(client: Client, write: Callable[[], T]) -> T:
    """Writes what accepted work needs. It raises `Returned` if that work runs again later."""
    work = current()
    if work is None:
        return write()
    try:
        return repeat_while_full(client, write, BRIEF_SECONDS)
    except Error as error:
        if not is_full(error) or work.is_in_own_code():
            raise
        refusal = error
    name = f"{work.request.task}[{work.request.id}]"
    if not work.request.get("concord_has_sent") and work.end_claim("wait", {"after": _RETURN_PAUSE}):
        work.request.concord_is_returned = True
        log.warning("the task %r returns to its queue and runs again, because the store is full: %s", name, refusal)
        raise Returned
    log.warning("the task %r waits for room for its result, retry, next link or chord: %s", name, refusal)
    return repeat_while_full(client, write, float("inf"))


def repeat_while_full(client: Client, write: Callable[[], T], seconds: float) -> T:
    """Repeats a write while the store is full, after evicting the results that exceed their share."""
    work = current()
    if work and work.is_returned():
        raise Returned
    while True:
        try:
            answer = write()
        except Error as error:
            if not (is_full(error) and (_share.trim_all(client, error) or FullStore.pause(seconds))):
                raise
        else:
            FullStore.note_written()
            return answer
