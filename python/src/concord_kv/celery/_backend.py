"""The result backend of Celery."""

import contextlib
import functools
import math
import threading
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Any

from celery import signals, states
from celery.backends.base import KeyValueStoreBackend
from celery.canvas import maybe_signature
from celery.exceptions import ChordError, ImproperlyConfigured, Reject, WorkerShutdown
from celery.exceptions import TimeoutError as ResultTimeout
from celery.result import GroupResult, allow_join_result, result_from_tuple
from kombu.exceptions import EncodeError
from kombu.utils.functional import maybe_list

from .._client import Client
from .._errors import Error
from .._log import log
from .._names import escape_name
from .._values import Fields, decode_value, encode_value
from . import _losses, _options, _results, _uris, _work
from ._chords import Chord, Members
from ._losses import ResultLost, StoreFull
from ._room import BEGUN_WORK, Need, room_of
from ._share import Share, shares
from ._store import (
    PREFIX,
    Unreachable,
    check_access,
    commit,
    encode_ttl,
    is_full,
    is_too_large,
    kombu_errors,
    translate,
)

# How often a worker looks whether other data needs the room of results.
_TRIM_SECONDS = 5
# A chord with more than this part of the limit must leave room for other tasks.
_LARGE_CHORD = 1 / 32
# The field of a result that a next link or a chord has received.
_IS_PASSED_ON = "concord_is_passed_on"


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

    def __init__(self, url: str | None = None, **options: Any) -> None:
        super().__init__(url=_uris.restore(url or "concord://"), **options)
        try:
            _options.check_backend(self.app.conf)
            tls = self.app.conf.get("redis_backend_use_ssl")
            self._client: Client = _options.open_store(self.url, "redis_backend_use_ssl", tls)
        except (ValueError, Error) as error:
            raise ImproperlyConfigured(f"result_backend: {error}") from None
        starts = [PREFIX + kind for kind in (self.task_keyprefix, self.group_keyprefix, self.chord_keyprefix)]
        self._share = shares.get((self._client, starts[0])) or Share(self._client, *starts)
        self._share.lifetimes = [it for it in (self.expires, self._expires_of(states.FAILURE)) if it]
        self._share.mark_of = self._mark_of
        shares[self._client, starts[0]] = self._share

    def __reduce__(self, args: tuple[Any, ...] = (), kwargs: Fields | None = None) -> Any:
        return super().__reduce__(args, {**(kwargs or {}), "url": self.url, "expires": self.expires})

    def as_uri(self, include_password: bool = False) -> str:
        return str(self.url) if include_password else _uris.masked(self.url)

    def prepare_expires(self, value: object, type: type | None = None) -> Any:
        """As for Redis, the seconds can be text, such as that of a variable."""
        expires = super().prepare_expires(value, type)
        try:
            return float(expires) if isinstance(expires, str | bytes) else expires
        except ValueError:
            raise ImproperlyConfigured(f"the expiry of results must be a number of seconds, not {expires!r}") from None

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
        with kombu_errors(self._client):
            self._proceed({"success": [_put(key, value, self.expires)]})

    def delete(self, key: str) -> None:
        with kombu_errors(self._client):
            self._commit({"success": [{"delete": {"key": it}} for it in (key, _losses.mark_key(key))]})

    def expire(self, key: str, value: float | str) -> None:
        if (seconds := self.prepare_expires(value)) <= 0:
            return self.delete(key)
        with kombu_errors(self._client):
            self._commit({"success": [{"touch": {"key": key, "ttl": encode_ttl(seconds)}}]})

    def mark_as_failure(
        self, task_id: str, exc: object, traceback: object = None, request: Any = None, *others: Any, **options: Any
    ) -> None:
        # Celery rejects a task whose retry cannot be sent.
        if isinstance(exc, Reject) and isinstance(exc.reason, StoreFull):
            exc = exc.reason
        if isinstance(exc, StoreFull) and hasattr(request, "concord_chain"):
            request.chain = request.concord_chain
        with _work.reporting(self.app, request, task_id):
            try:
                super().mark_as_failure(task_id, exc, traceback, request, *others, **options)
            except StoreFull as error:
                log.error("the errbacks of the task %r are dropped: %s", task_id, error.__cause__ or error)
            if isinstance(exc, StoreFull) and options.get("store_result", True):
                self._fail_all(getattr(request, "chain", None), exc)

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
        with kombu_errors(self._client):
            if _work.current() is None:
                _work.admit(self._client, len(shape or ""), group_id)
            self._chord(group_id).begin(shape)

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        with kombu_errors(self._client):
            self._chord(group_id).set_size(chord_size)

    def add_to_chord(self, chord_id: str, result: Any) -> None:
        with kombu_errors(self._client):
            self._chord(chord_id).add_member(result.id)

    def on_chord_part_return(self, request: Any, state: str, result: object, **_: Any) -> None:
        if not request.group or not request.id:
            return
        chord = self._chord(request.group)
        with _work.reporting(self.app, request, request.id), kombu_errors(self._client):
            try:
                if self._record(chord, request, state, result) and (members := chord.members()):
                    with chord.sending():
                        self._send_body(request, members)
                    chord.end()
                    self._share.note_write(0)
            except StoreFull as error:
                # Its parts go first, which makes room for the failure.
                with contextlib.suppress(StoreFull):
                    if chord.end():
                        self._fail_chord(request, error)

    def _key(self, kind: str, id: object) -> str:
        if not id:
            raise ValueError("the id of a task or a group must not be empty")
        return f"{PREFIX}{kind}{escape_name(id.decode() if isinstance(id, bytes) else str(id))}"

    def _commit(self, body: Fields) -> Fields:
        """A worker waits through an outage."""
        try:
            return commit(self._client, body, waits=_work.current() is not None)
        except Error as error:
            if is_too_large(error):
                raise EncodeError(f"the result is too large for Concord: {error}") from error
            raise

    def _proceed(self, body: Fields) -> Fields:
        return _work.proceed(self._client, lambda: self._commit(body), Need(1, len(repr(body))))

    def _store_result(
        self, task_id: str, result: object, state: str, traceback: str | None = None, request: Any = None, **_: Any
    ) -> object:
        meta = self._get_result_meta(result=result, state=state, traceback=traceback, request=request)
        meta["task_id"] = task_id
        if state == states.SUCCESS and (getattr(request, "chord", None) or getattr(request, "concord_chain", None)):
            meta[_IS_PASSED_ON] = True
        with _work.reporting(self.app, request, task_id), kombu_errors(self._client):
            try:
                self._store_meta(meta)
            except EncodeError as error:
                # Celery turns a result that it cannot store into a failure. That failure must fit.
                if state not in states.EXCEPTION_STATES:
                    raise
                self._store_small(meta, self.prepare_exception(error))
            except StoreFull as error:
                loss = ResultLost(f"the task has ended with {state}, but the store was full, so its result is lost")
                if state == states.SUCCESS and _IS_PASSED_ON not in meta:
                    # Celery then logs and stores a failure.
                    raise loss from error
                if state not in states.PROPAGATE_STATES:
                    self._drop(meta, error)
                else:
                    is_own = isinstance(self.exception_to_python(result), StoreFull)
                    self._store_small(meta, result if is_own else self.prepare_exception(loss))
        return result

    def _small_meta(self, task_id: str, state: str, exception: object) -> Fields:
        meta: Fields = self._get_result_meta(exception, state, None, None) | {"task_id": task_id, "children": []}
        return meta

    def _store_small(self, meta: Fields, exception: object) -> None:
        """Stores a failure without its traceback."""
        try:
            self._store_meta(self._small_meta(meta["task_id"], meta["status"], exception))
        except StoreFull as error:
            self._drop(meta, error)

    def _drop(self, meta: Fields, error: StoreFull) -> None:
        log.error("the state %s of the task %r is dropped: %s", meta["status"], meta["task_id"], error)
        if meta["status"] in states.READY_STATES:
            _losses.note_dropped(self._client, self.get_key_for_task(meta["task_id"]))

    def _commit_state(self, meta: Fields, body: Fields) -> Fields:
        """A full store takes the last state of a task in exchange for its job, unless a chord still needs that."""
        try:
            return self._commit(body)
        except Error as error:
            work = _work.current()
            if not (work and is_full(error) and meta["status"] in states.READY_STATES):
                raise
            is_last = meta["task_id"] == work.request.id and not work.request.chord
            if is_last and (answer := work.complete(self._client, body)):
                return answer
            raise

    def _store_meta(self, meta: Fields) -> None:
        """As on other backends, a repeated task does not replace a success."""
        key, value = self.get_key_for_task(meta["task_id"]), self.encode(meta)
        put = _put(key, value, self._expires_of(meta["status"]))
        revision = 0
        while True:
            compare = {"key": key, "mod_revision": revision}
            body = {"compare": [compare], "success": [put], "failure": [{"get": {"key": key}}]}
            answer = _work.proceed(self._client, functools.partial(self._commit_state, meta, body), Need(1, len(value)))
            if answer["succeeded"]:
                return self._share.note_write(len(value))
            found = answer["results"][0]["get"]["records"]
            if found and self.decode(decode_value(found[0]))["status"] == states.SUCCESS:
                return
            revision = found[0]["mod_revision"] if found else 0

    def _get_task_meta_for(self, task_id: str) -> Any:
        key = self.get_key_for_task(task_id)
        value, mark = self.mget([key, _losses.mark_key(key)])
        if value:
            return self.decode_result(value)
        # `get` raises the failure of a parent, although the chain or the chord goes on.
        if mark in (None, _losses.PASSED_ON):
            return {"status": states.PENDING, "result": None}
        return self._small_meta(task_id, states.FAILURE, _losses.expired(mark))

    def _mark_of(self, record: Fields) -> str | None:
        """Only the last state of a task leaves a mark when it expires early."""
        if not record["key"].startswith(PREFIX + self.task_keyprefix):
            return None
        try:
            meta = self.decode(decode_value(record))
            state = meta["status"] if meta["status"] in states.READY_STATES else None
        # Another application may use another serializer, or have classes that pickle cannot import here.
        except Exception:
            return "an unknown state"
        return _losses.PASSED_ON if _IS_PASSED_ON in meta else state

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
                is_lost = isinstance(value, ResultLost)
                meta = self._small_meta(ids[key], states.FAILURE, value) if is_lost else self.decode_result(value)
                if on_message:
                    on_message(meta)
                if is_current and meta["status"] in states.READY_STATES:
                    waiter.pending.discard(key)
                    if not is_lost:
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

    def _chord(self, group_id: str) -> Chord:
        expires = getattr(self, "chord_expires", self.expires)
        prefix = self.get_key_for_chord(group_id, ":")
        return Chord(self._client, prefix, expires, self._proceed)

    def _record(self, chord: Chord, request: Any, state: str, result: object) -> bool:
        index = getattr(request, "group_index", None)

        def record(state: str, result: object) -> bool:
            member = [index, request.id, state, self.encode_result(result, state)]
            part = self.encode(member)
            if chord.record(f"{request.id}:{index}", part):
                return True
            # Without room for its parts, the chord fails while other tasks still have some.
            size = room_of(self._client).size
            if size and chord.returned * len(part) > size.limit * _LARGE_CHORD:
                _work.proceed(self._client, lambda: None, Need(BEGUN_WORK, len(part)), is_brief=True)
            return False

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
            self._fail_chord(request, error, stage)

    def _fail_chord(self, request: Any, error: Exception, stage: str = "Join") -> None:
        log.exception("the chord %r has failed", request.group)
        failure = error if isinstance(error, ChordError) else ChordError(f"{stage} error: {error!r}")
        self.chord_error_from_stack(maybe_signature(request.chord, app=self.app), failure)
        if isinstance(error, StoreFull):
            self._fail_all(request.chord, failure)

    def _fail_all(self, signatures: Any, error: Exception) -> None:
        """Ends the tasks that will never be sent. Celery leaves those of groups, and before 5.7 of chords, pending."""
        for signature in maybe_list(signatures) or ():
            options = signature.get("options") or {}
            self._fail_all(options.get("chain"), error)
            if signature.get("subtask_type"):
                for part in ("tasks", "header", "body"):
                    self._fail_all(signature["kwargs"].get(part), error)
            elif options.get("task_id"):
                self.store_result(options["task_id"], error, states.FAILURE)

    def _join(self, members: Members) -> list[Any]:
        if len(members.results) < members.expected:
            raise ChordError("results of the chord have expired: raise result_expires")
        returned = sorted(map(self.decode, members.results), key=lambda it: math.inf if it[0] is None else it[0])
        results = [self._result_of(*member[1:]) for member in returned]
        if members.shape is None:
            return results
        # The results of the members may have expired early, but not their copies in the chord.
        by_id = {member[1]: result for member, result in zip(returned, results, strict=True)}

        def resolve(part: Any) -> Any:
            if isinstance(part, GroupResult):
                return [resolve(child) for child in part.results]
            return by_id[part.id] if part.id in by_id else part.get(timeout=self.app.conf.result_chord_join_timeout)

        with allow_join_result():
            return list(resolve(result_from_tuple(self.decode(members.shape), self.app)))

    def _result_of(self, task_id: str, state: str, result: Any) -> Any:
        if state in states.EXCEPTION_STATES:
            result = self.exception_to_python(result)
        if state in states.PROPAGATE_STATES:
            raise ChordError(f"Dependency {task_id} raised {result!r}") from result
        return result


def _put(key: str, value: str | bytes, expires: float | None) -> Fields:
    return {"put": {"key": key, **encode_value(value), **({"ttl": encode_ttl(expires)} if expires else {})}}


def _trim_regularly(backend: Backend, is_stopped: threading.Event) -> None:
    """Other data can need the room of results while no task runs."""
    while not is_stopped.is_set():
        backend._share.trim()
        is_stopped.wait(_TRIM_SECONDS)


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
    is_stopped = threading.Event()
    signals.worker_shutdown.connect(lambda **_: is_stopped.set(), sender=sender.controller, weak=False)
    threading.Thread(target=_trim_regularly, args=(backend, is_stopped), name="concord-results", daemon=True).start()


signals.worker_ready.connect(_check_at_start, weak=False)
signals.task_prerun.connect(_work.pass_on_position, weak=False)
