"""A watch, as a series of long polls. It holds one page of events, and continues on any node without a gap."""

from collections import deque
from typing import NamedTuple
from urllib.parse import urlencode

from .._client import Client
from .._errors import Error, Unavailable
from .._results import Event
from .._times import encode_duration
from .._transport.messages import Request
from .._transport.scope import Scope
from .._values import Fields, decode_key, decode_value, integer, text
from . import keys
from .levels import with_level
from .outages import Outage

# This also bounds how long a silent server delays a watch.
POLL_SECONDS = 5


class Watcher:
    def __init__(self, client: Client, prefix: str, after: int | None, initial: bool = False, level: str = "") -> None:
        if initial and after is not None:
            raise ValueError("a watch begins either with the present values or after a revision")
        # That of the last answer.
        self.age: float | None = None
        self._client = client
        self._level = level
        self._is_initial = initial
        self._query: Fields = {"prefix": text(prefix, "a prefix")}
        if after is not None:
            self._query["after"] = integer(after, "after")
        self._events: deque[Event] = deque()
        self._scope = Scope(client.driver)
        self._has_started = False
        self._is_closed = False

    async def start(self) -> None:
        """Fixes the position, so that the watch has every later change."""
        if not self._has_started:
            await (self._read_present() if self._is_initial else self._poll(0))
            self._has_started = True

    async def next(self) -> Event | None:
        """Returns `None` once the watch is closed."""
        try:
            await self.start()
            if not self._events:
                await self._wait_for_events()
        except Error:
            if not self._is_closed:
                raise
        return None if self._is_closed else self._events.popleft()

    def close(self) -> None:
        self._is_closed = True
        self._scope.end()

    async def _wait_for_events(self) -> None:
        outage = Outage(self._scope.pause, f"the watch of {self._query['prefix']!r}")
        while not self._events:
            try:
                await self._poll(POLL_SECONDS)
                outage.end()
            except Unavailable as error:
                await outage.pause(error)

    async def _read_present(self) -> None:
        records = await keys.scan(self._client, self._query["prefix"], None, level=self._level)
        # In this order, a watch that continues after the revision of an event misses no later value.
        records.sort(key=lambda record: record.mod_revision)
        self._events.extend(Event("put", record.key, record.value, record.mod_revision) for record in records)
        self._query["after"] = records.revision
        self.age = records.age

    async def _poll(self, wait: float) -> None:
        page = await read_page(self._client, self._query, wait, self._scope, self._level)
        self._events.extend(page.events)
        self.age = page.age


class Page(NamedTuple):
    events: list[Event]
    age: float | None
    # The last revision whose events are all on this page or an earlier one.
    revision: int


async def read_page(
    client: Client, query: Fields, wait: float, scope: Scope | None, level: str, timeout: float | None = None
) -> Page:
    """Returns the next events, and moves the field `after` of the query past them."""
    return await request_page(lambda request: client.call(request, scope), query, wait, level, timeout)


async def request_page(
    caller: keys.Caller, query: Fields, wait: float, level: str, timeout: float | None = None
) -> Page:
    path = with_level(f"/watch?{urlencode(query)}&wait={encode_duration(wait or 0.001)}", level)
    call = caller(Request("GET", path, wait=wait, timeout=timeout))
    page = await call.run()
    events = [_decode(event) for event in page["events"]]
    query["after"] = page["position"]
    return Page(events, call.response.age(), page["revision"])


async def poll(
    client: Client, query: Fields, wait: float, scope: Scope | None = None, timeout: float | None = None
) -> list[Event]:
    """Does the same at the default level."""
    return (await read_page(client, query, wait, scope, "", timeout)).events


def _decode(fields: Fields) -> Event:
    return Event(fields["event"], decode_key(fields), decode_value(fields), fields["mod_revision"])
