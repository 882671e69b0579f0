"""A watch, as a series of long polls. It holds one page of events, and continues on any node without a gap."""

from collections import deque
from urllib.parse import urlencode

from .._client import Client
from .._errors import Error, Unavailable
from .._results import Event
from .._times import encode_duration
from .._transport.messages import Request
from .._transport.scope import Scope
from .._values import Fields, decode_key, decode_value, integer, text
from .outages import Outage

# This also bounds how long a silent server delays a watch.
POLL_SECONDS = 5


class Watcher:
    def __init__(self, client: Client, prefix: str, after: int | None) -> None:
        self._client = client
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
            await self._poll(0)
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
        outage = Outage(self._scope.pause, "a watch")
        while not self._events:
            try:
                await self._poll(POLL_SECONDS)
                outage.end()
            except Unavailable as error:
                await outage.pause(error)

    async def _poll(self, wait: float) -> None:
        self._events.extend(await poll(self._client, self._query, wait, self._scope))


async def poll(
    client: Client, query: Fields, wait: float, scope: Scope | None = None, timeout: float | None = None
) -> list[Event]:
    """Returns the next page of events, and moves the field `after` of the query past it."""
    path = f"/watch?{urlencode(query)}&wait={encode_duration(wait or 0.001)}"
    page = await client.send(Request("GET", path, wait=wait, timeout=timeout), scope)
    events = [_decode(event) for event in page["events"]]
    query["after"] = page["position"]
    return events


def _decode(fields: Fields) -> Event:
    return Event(fields["event"], decode_key(fields), decode_value(fields), fields["mod_revision"])
