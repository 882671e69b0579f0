"""The result backend of Celery."""

import math
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Any

from celery import signals, states
from celery.backends.base import KeyValueStoreBackend
from celery.canvas import maybe_signature
from celery.exceptions import ChordError, ImproperlyConfigured, WorkerShutdown
from celery.exceptions import TimeoutError as ResultTimeout
from celery.result import GroupResult, allow_join_result, result_from_tuple
from kombu.exceptions import EncodeError, OperationalError

from .._client import Client
from .._errors import Error
from .._log import log
from .._names import escape_name
from .._times import steady_clock
from .._values import Fields, decode_value, encode_value
from . import _results, _uris
from ._chords import Chord, Members
from ._store import (
    PREFIX,
    Unreachable,
    check_access,
    client_of,
    commit,
    encode_ttl,
    is_in_task,
    is_too_large,
    kombu_errors,
    translate,
)

# The acknowledgement of a task frees room, but can arrive after its result.
_FULL_WAIT_SECONDS = 2
_FULL_PAUSE_SECONDS = 0.05


class _StoreFull(OperationalError):
    pass


class Backend(KeyValueStoreBackend):
    """Stores results and chords in Concord."""

    key_t = str
    task_keyprefix = "result:"
    group_keyprefix = "group:"
    chord_keyprefix = "chord:"
    supports_autoexpire = True
    supports_failure_expires = True
    supports_native_join = True
    supports_result_compression = True

    # When this process has first found the store full, unless it has written since.
    _full_since: float | None = None

    def __init__(self, url: str | None = None, **options: Any) -> None:
        super().__init__(url=_uris.restore(url or "concord://"), **options)
        try:
            self._client: Client = client_of(self.url)
        except (ValueError, Error) as error:
            raise ImproperlyConfigured(f"result_backend: {error}") from None

    def __reduce__(self, args: tuple[Any, ...] = (), kwargs: Fields | None = None) -> Any:
        return super().__reduce__(args, {**(kwargs or {}), "url": self.url, "expires": self.expires})

    def as_uri(self, include_password: bool = False) -> str:
        return str(self.url) if include_password else _uris.masked(self.url)

    def get_key_for_task(self, task_id: object, key: str = "") -> str:
        return self._key(self.task_keyprefix, task_id) + key

    def get_key_for_group(self, group_id: object, key: str = "") -> str:
        return self._key(self.group_keyprefix, group_id) + key

    def get_key_for_chord(self, group_id: object, key: str = "") -> str:
        return self._key(self.chord_keyprefix, group_id) + key

    def get(self, key: str) -> Any:
        return self.mget([key])[0]

    def mget(self, keys: Iterable[str]) -> list[Any]:
        wanted = list(keys)
        with kombu_errors(self._client):
            found, _ = _results.read(self._client, wanted)
        return [decode_value(found[key]) if key in found else None for key in wanted]

    def set(self, key: str, value: str | bytes) -> None:
        self._write({"success": [_put(key, value, self.expires)]})

    def delete(self, key: str) -> None:
        self._write({"success": [{"delete": {"key": key}}]})

    def wait_for_pending(
        self, result: Any, callback: object = None, propagate: bool = True, on_interval: Any = None, **options: Any
    ) -> Any:
        self._ensure_not_eager()
        for _, meta in self._wait([result.id], on_interval=on_interval, **options):
            # It raises the error of a parent, which comes before that of the task.
            if on_interval:
                on_interval()
            result._maybe_set_cache(meta)
        return result.maybe_throw(propagate=propagate, callback=callback)

    def wait_for(self, task_id: str, timeout: float | None = None, interval: float = 0.5, **options: Any) -> Fields:
        return next(self._wait([task_id], timeout, interval, **options))[1]

    def get_many(
        self, task_ids: Iterable[str], timeout: float | None = None, interval: float | None = 0.5, **options: Any
    ) -> Iterator[tuple[str, Fields]]:
        return self._wait(list(task_ids), timeout, interval, **options)

    def apply_chord(self, header_result_args: tuple[str, Any], body: object, **_: Any) -> None:
        group_id, results = header_result_args
        # The results of a generator must stay lazy.
        is_nested = type(results) in (list, tuple) and any(isinstance(result, GroupResult) for result in results)
        shape = self.encode(self.app.GroupResult(group_id, results).as_tuple()) if is_nested else None
        self._chord(group_id).begin(shape)

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        self._chord(group_id).set_size(chord_size)

    def add_to_chord(self, chord_id: str, result: Any) -> None:
        self._chord(chord_id).add_member(result.id)

    def on_chord_part_return(self, request: Any, state: str, result: object, **_: Any) -> None:
        if not request.group or not request.id:
            return
        chord = self._chord(request.group, is_worker=True)
        try:
            if not self._record(chord, request, state, result):
                return
        except _StoreFull as error:
            log.error("the chord %r cannot end, because its member %r is dropped: %s", request.group, request.id, error)
            return
        with kombu_errors(self._client):
            members = chord.members()
        if members:
            with chord.sending():
                self._send_body(request, members)
            chord.end()

    def _key(self, kind: str, id: object) -> str:
        if not id:
            raise ValueError("the id of a task or a group must not be empty")
        return f"{PREFIX}{kind}{escape_name(id.decode() if isinstance(id, bytes) else str(id))}"

    def _write(self, body: Fields, is_worker: bool = False) -> Fields:
        """A worker waits through an outage, and briefly for room in a full store."""
        while True:
            try:
                answer = commit(self._client, body, waits=is_worker)
            except Error as error:
                if is_too_large(error):
                    raise EncodeError(f"the result is too large for Concord: {error}") from error
                if error.code != "quota_exceeded":
                    raise translate(self._client, error) from error
                since = Backend._full_since = Backend._full_since or steady_clock()
                if not is_worker or steady_clock() > since + _FULL_WAIT_SECONDS:
                    raise _StoreFull(*translate(self._client, error).args) from error
                time.sleep(_FULL_PAUSE_SECONDS)
            else:
                Backend._full_since = None
                return answer

    def _store_result(
        self, task_id: str, result: object, state: str, traceback: str | None = None, request: Any = None, **_: Any
    ) -> object:
        is_worker = is_in_task() or (request is not None and not getattr(request, "is_eager", False))
        meta = self._get_result_meta(result=result, state=state, traceback=traceback, request=request)
        meta["task_id"] = task_id
        try:
            try:
                self._store_meta(meta, is_worker)
            except EncodeError as error:
                # Celery turns a result that it cannot store into a failure. That failure must fit.
                if state not in states.EXCEPTION_STATES:
                    raise
                small = {"task_id": task_id, "result": self.prepare_exception(error), "children": []}
                self._store_meta(self._get_result_meta(None, state, None, None) | small, is_worker)
        except _StoreFull as error:
            if not is_worker:
                raise
            # Only workers can empty the queues of a full store.
            log.error("the state %s of the task %r is dropped: %s", state, task_id, error)
        return result

    def _store_meta(self, meta: Fields, is_worker: bool) -> None:
        """As on other backends, a repeated task does not replace a success."""
        key = self.get_key_for_task(meta["task_id"])
        put = _put(key, self.encode(meta), self._expires_of(meta["status"]))
        revision = 0
        while True:
            compare = {"key": key, "mod_revision": revision}
            answer = self._write(
                {"compare": [compare], "success": [put], "failure": [{"get": {"key": key}}]}, is_worker
            )
            if answer["succeeded"]:
                return
            found = answer["results"][0]["get"]["records"]
            if found and self.decode(decode_value(found[0]))["status"] == states.SUCCESS:
                return
            revision = found[0]["mod_revision"] if found else 0

    def _expires_of(self, state: str) -> float | None:
        special = self.app.conf.get("result_failure_expires") if state == states.FAILURE else None
        expires: float | None = self.expires if special is None else self.prepare_expires(special)
        return expires

    def _wait(
        self,
        task_ids: Collection[str],
        timeout: float | None = None,
        interval: float | None = 0.5,
        on_message: Callable[[Fields], object] | None = None,
        on_interval: Callable[[], object] | None = None,
        max_iterations: int | None = None,
        **_: Any,
    ) -> Iterator[tuple[str, Fields]]:
        """Gives each task with its last state, as soon as that is ready."""
        ids = {self.get_key_for_task(id): id for id in task_ids}
        waiter = _results.Waiter(self._client, ids, timeout, with_history=on_message is not None)
        iterations = 0
        while waiter.pending:
            with kombu_errors(self._client):
                changes = list(waiter.next_changes(interval or 0.5))
            for key, value, is_current in changes:
                if key not in waiter.pending:
                    continue
                meta = self.decode_result(value)
                if on_message:
                    on_message(meta)
                if is_current and meta["status"] in states.READY_STATES:
                    waiter.pending.discard(key)
                    self._cache[ids[key]] = meta
                    yield ids[key], meta
            iterations += 1
            if not waiter.pending or iterations == max_iterations:
                return
            if on_interval:
                on_interval()
            if waiter.is_overdue():
                cause = f" The store did not answer: {waiter.last_error}" if waiter.last_error else ""
                raise ResultTimeout(f"The operation timed out.{cause}") from waiter.last_error

    def _chord(self, group_id: str, is_worker: bool = False) -> Chord:
        expires = getattr(self, "chord_expires", self.expires)
        prefix = self.get_key_for_chord(group_id, ":")
        return Chord(self._client, prefix, expires, lambda body: self._write(body, is_worker))

    def _record(self, chord: Chord, request: Any, state: str, result: object) -> bool:
        index = getattr(request, "group_index", None)

        def record(state: str, result: object) -> bool:
            member = [index, request.id, state, self.encode_result(result, state)]
            return chord.record(f"{request.id}:{index}", self.encode(member))

        try:
            return record(state, result)
        except EncodeError as error:
            return record(states.FAILURE, error)

    def _send_body(self, request: Any, members: Members) -> None:
        body = maybe_signature(request.chord, app=self.app)
        stage = "Join"
        try:
            results = self._join(members)
            stage = "Callback"
            body.delay(results)
        except Exception as error:
            log.exception("the chord %r has failed", request.group)
            failure = error if isinstance(error, ChordError) else ChordError(f"{stage} error: {error!r}")
            self.chord_error_from_stack(body, failure)

    def _join(self, members: Members) -> list[Any]:
        if len(members.results) < members.expected:
            raise ChordError("results of the chord have expired: raise result_expires")
        returned = sorted(map(self.decode, members.results), key=lambda it: math.inf if it[0] is None else it[0])
        results = [self._result_of(*member[1:]) for member in returned]
        if members.shape is None:
            return results
        header = result_from_tuple(self.decode(members.shape), self.app)
        with allow_join_result():
            return list(header.join_native(timeout=self.app.conf.result_chord_join_timeout, propagate=True))

    def _result_of(self, task_id: str, state: str, result: Any) -> Any:
        if state in states.EXCEPTION_STATES:
            result = self.exception_to_python(result)
        if state in states.PROPAGATE_STATES:
            raise ChordError(f"Dependency {task_id} raised {result!r}") from result
        return result


def _put(key: str, value: str | bytes, expires: float | None) -> Fields:
    return {"put": {"key": key, **encode_value(value), **({"ttl": encode_ttl(expires)} if expires else {})}}


def _check_at_start(sender: Any, **_: Any) -> None:
    """A worker that could store no result must not take a task. It waits through an outage later."""
    backend = sender.app.backend
    if not isinstance(backend, Backend):
        return
    try:
        check_access(backend._client, is_probe=True)
    except Error as error:
        failure = translate(backend._client, error)
        if not isinstance(failure, Unreachable):
            log.critical("the worker cannot use its result backend: %s", failure)
            raise WorkerShutdown(1) from None


signals.worker_ready.connect(_check_at_start, weak=False)
