"""A mirror: a copy of a prefix, which a background thread replaces after each whole revision.

Both interfaces use a thread, because a mirror can outlive the event loop and the process that have opened it.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from .._client import Client
from .._drivers import Driver, Flag
from .._drivers.threads import Threads, finish
from .._errors import Error
from .._log import log
from .._results import Event, Snapshot
from .._times import steady_clock
from .._transport.call import Call
from .._transport.messages import Request
from .._transport.pool import Pool
from .._transport.scope import Scope
from .._values import Fields, text
from . import keys, watches
from .outages import Outage

# How long the first use in a forked child waits for the present values, before it accepts those of the parent.
_CATCH_UP_SECONDS = 2
_REST_OF_REVISION_SECONDS = 0.05
# Each refusal is a line in the audit log, so the pause after one doubles up to this.
_REFUSAL_PAUSE_SECONDS_MAX = 5
_REFUSAL_PAUSE_SECONDS_MIN = 0.1
_REFUSED = ("unauthorized", "forbidden")
# The history does not continue a position after compaction or a restore, or in another cluster.
_HISTORY_LOST = ("compacted", "future_revision")


class _Reader:
    """Reads a prefix, and then its changes. `values` is always that of `revision`, and is replaced, never changed."""

    def __init__(self, prefix: str, level: str = "") -> None:
        self.values: dict[str, Any] = {}
        self.revision = 0
        self._prefix = prefix
        self._level = level
        # Without `whole`, a key that the token may not read would be missing, or keep its old value.
        self._query: Fields = {"prefix": prefix, "whole": "true"}
        # The first events of a revision that continues on the next page.
        self._incomplete: list[Event] = []

    async def load(self, call: keys.Caller) -> None:
        # A scan omits hidden keys in silence, so a watch checks the rights both before and after it.
        await watches.request_page(call, self._query, 0, self._level)
        records = await keys.read_records(call, self._prefix, None, None, self._level)
        self.values = {record.key.removeprefix(self._prefix): record.value for record in records}
        self.revision = self._query["after"] = records.revision
        await self.poll(call, 0)

    async def poll(self, call: keys.Caller, wait: float) -> bool:
        """Returns whether a key has changed."""
        if self._incomplete:
            # The rest of the revision may have no event for this prefix, so that only the timeout ends the poll.
            wait = min(wait, _REST_OF_REVISION_SECONDS)
        page = await watches.request_page(call, self._query, wait, self._level)
        events = self._incomplete + page.events
        complete = [event for event in events if event.revision <= page.revision]
        self._incomplete = events[len(complete) :]
        self.revision = page.revision
        if not complete:
            return False
        values = self.values.copy()
        for event in complete:
            name = event.key.removeprefix(self._prefix)
            if event.kind == "put":
                values[name] = event.value
            else:
                values.pop(name, None)
        self.values = values
        return True


class _State(NamedTuple):
    """What the thread publishes. It is replaced in one step, so that neither a reader nor a fork needs a lock."""

    values: dict[str, Any]
    revision: int
    # Grows whenever the values have changed.
    changes: int = 0
    # Why the values must not be used.
    failure: Error | None = None


class _Run:
    """The thread of one process, and those who wait for it."""

    def __init__(self, client: Client, is_inherited: bool) -> None:
        self.pool = client.pool()
        self._client = client
        self.driver = Threads()
        self.scope = Scope(self.driver)
        # Threads change this only by single operations, which are atomic.
        self._waiters: set[Flag] = set()
        # Until then, the state is that of the parent process, and a newer one is expected.
        self.catches_up_until = steady_clock() + _CATCH_UP_SECONDS if is_inherited else 0

    def is_over(self) -> bool:
        return self.scope.is_over() or self._client.pool() is not self.pool

    def end(self) -> None:
        # A fork can copy a lock while it is held, so a child leaves its parent's flags alone.
        if not self.scope.is_inherited():
            self.scope.end()
            self.notify()

    def notify(self) -> None:
        self.catches_up_until = 0
        for waiter in self._waiters.copy():
            waiter.set()

    async def wait(self, driver: Driver, is_met: Callable[[], bool], timeout: float) -> None:
        """Waits for the next notification, unless the condition is met already."""
        flag = driver.flag()
        self._waiters.add(flag)
        try:
            if not is_met():
                await flag.wait(timeout)
        finally:
            self._waiters.discard(flag)

    async def catch_up(self, driver: Driver) -> None:
        await self.wait(driver, lambda: not self.catches_up_until, max(self.catches_up_until - steady_clock(), 0))
        self.catches_up_until = 0


class Follower:
    def __init__(self, client: Client, prefix: str, level: str) -> None:
        self.prefix = text(prefix, "a prefix")
        self._client = client
        self._level = level
        self._work = f"the mirror of {prefix!r}"
        self._state: _State | None = None
        # A handle has a new pool after a fork, and after a test has redirected it to another store.
        self._runs: dict[Pool, _Run] = {}
        # The `changes` of the last snapshot of the iteration.
        self._delivered = -1
        self._is_closed = False

    async def start(self) -> None:
        """Reads the first snapshot. Unlike later reads, this one fails in an outage."""
        deadline = steady_clock() + self._client.settings.timeout
        while self._state is None and not self._is_closed:
            reader = _Reader(self.prefix, self._level)
            try:
                await reader.load(self._call)
            except Error as error:
                if error.code not in _HISTORY_LOST or steady_clock() >= deadline:
                    raise
                continue
            # Another task may have started the mirror meanwhile.
            if self._state is None:
                self._state = _State(reader.values, reader.revision)
                # The level applies only to the start. A later eventual read could lead back to older values.
                self._spawn(None if self._level else reader, is_inherited=False)

    def snapshot(self) -> Snapshot:
        if self._is_closed:
            raise Error("closed", "the mirror is closed")
        run = self._run()
        if run.catches_up_until:
            finish(run.catch_up(run.driver))
        state = self._usable_state()
        return Snapshot(state.values, state.revision)

    async def next(self) -> Snapshot | None:
        """Returns the newest snapshot once it differs from the last one, or `None` once the mirror is closed."""
        await self.start()
        while not self._is_closed:
            run = self._run()
            if run.catches_up_until:
                await run.catch_up(self._client.driver)
                continue
            state = self._usable_state()
            if state.changes != self._delivered:
                self._delivered = state.changes
                return Snapshot(state.values, state.revision)
            await self._wait_for_next(run, state)
        return None

    def close(self) -> None:
        self._is_closed = True
        for run in self._runs.copy().values():
            run.end()

    def abandon(self) -> None:
        """Lets the thread end after its request. It takes no lock, because the garbage collector calls it."""
        self._is_closed = True

    def _call(self, request: Request, scope: Scope | None = None, driver: Driver | None = None) -> Call:
        # The last token can stay valid without its rights, while the file has one that works.
        request.reloads_token_if_forbidden = True
        # A read of the prefix takes several requests. If a refusal repeated all of them, a fleet would use up its rate.
        request.outlasts_throttling = True
        return self._client.call(request, scope, driver)

    def _usable_state(self) -> _State:
        state = self._state
        assert state is not None
        if self._client.pool().is_closed:
            raise Error("closed", "the handle is closed")
        if failure := state.failure:
            # A new one, because each `raise` makes the traceback of an exception longer.
            raise Error(failure.code, failure.message, failure.details)
        return state

    async def _wait_for_next(self, run: _Run, seen: _State) -> None:
        await run.wait(self._client.driver, lambda: self._state is not seen or self._is_closed, watches.POLL_SECONDS)

    def _run(self) -> _Run:
        """Starts the thread of a forked child at its first use. A child that never reads makes no connection."""
        if self._state is None:
            raise RuntimeError("the mirror has not started: await it, or use it in `async with`")
        return self._runs.get(self._client.pool()) or self._spawn(None, is_inherited=True)

    def _spawn(self, reader: _Reader | None, is_inherited: bool) -> _Run:
        run = _Run(self._client, is_inherited)
        if (other := self._runs.setdefault(run.pool, run)) is not run:
            return other
        self._runs = {run.pool: run}
        work = self._work_until_closed(run, reader)
        try:
            run.driver.spawn(work, "concord-mirror")
        except RuntimeError:
            # The system has no further thread. The next use tries again.
            work.close()
            self._runs = {}
            raise
        return run

    async def _work_until_closed(self, run: _Run, reader: _Reader | None) -> None:
        try:
            await self._follow(run, reader)
        finally:
            # Also after an unexpected exception, nobody may take the last values for the present ones.
            self._fail(run, Error("closed", "the mirror has stopped"))

    async def _follow(self, run: _Run, reader: _Reader | None) -> None:
        def call(request: Request) -> Call:
            request.is_urgent = True
            return self._call(request, run.scope, run.driver)

        outage = Outage(run.scope.pause, self._work)
        refusal_pause = _REFUSAL_PAUSE_SECONDS_MIN
        while not (self._is_closed or run.is_over()):
            try:
                is_poll = reader is not None
                reader = await self._advance(run, reader, call)
                # If only the polls fail, the pauses between the reads of the whole prefix must still grow.
                if is_poll:
                    outage.end()
                refusal_pause = _REFUSAL_PAUSE_SECONDS_MIN
            except Error as error:
                # After any other failure, another store may answer and have this position too. So it reads all again.
                if error.code != "rate_limited":
                    reader = None
                if error.code == "closed":
                    return
                if error.code not in _REFUSED:
                    run.notify()
                    await outage.pause(error)
                    continue
                if refusal_pause == _REFUSAL_PAUSE_SECONDS_MIN:
                    log.warning("%s is refused, and keeps trying: %s", self._work, error)
                self._fail(run, error)
                await run.scope.pause(refusal_pause)
                refusal_pause = min(refusal_pause * 2, _REFUSAL_PAUSE_SECONDS_MAX)

    async def _advance(self, run: _Run, reader: _Reader | None, call: keys.Caller) -> _Reader:
        """Publishes the next changes. Without a reader, it reads the whole prefix."""
        last = self._state
        assert last is not None
        if reader is None:
            reader = _Reader(self.prefix)
            await reader.load(call)
            # After a failure, an iteration begins with the present values again.
            has_changed = last.failure is not None or not _is_same(last.values, reader.values)
        else:
            has_changed = await reader.poll(call, watches.POLL_SECONDS)
        self._publish(run, _State(reader.values, reader.revision, last.changes + has_changed))
        return reader

    def _fail(self, run: _Run, error: Error) -> None:
        assert self._state is not None
        self._publish(run, self._state._replace(failure=error))

    def _publish(self, run: _Run, state: _State) -> None:
        # A greenlet survives a fork, but the child has a run of its own.
        if not run.is_over():
            self._state = state
            run.notify()


def _is_same(one: dict[str, Any], other: dict[str, Any]) -> bool:
    """Compares texts, because Python counts 1 and True as equal."""
    return one.keys() == other.keys() and all(repr(value) == repr(other[name]) for name, value in one.items())
