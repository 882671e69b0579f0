"""The broadcasts of one exchange, for one consumer. A thread watches their key."""

import threading
from collections.abc import Callable

from .._client import Client
from .._drivers.threads import Threads
from .._errors import Error
from .._log import log
from .._operations import watches
from .._operations.outages import Outage, is_outage
from .._results import Event
from .._transport.scope import Scope
from .._values import Fields
from ._bindings import broadcast_key
from ._jobs import Delivery, Sink
from ._store import translate

_WAIT_SECONDS = 1


class BroadcastFeed:
    """It holds one page. A slow consumer leaves the later ones in the history of the store."""

    def __init__(self, client: Client, exchange: str, after: int, matches: Callable[[str], bool], sink: Sink) -> None:
        self._client = client
        self._exchange = exchange
        self._query: Fields = {"key": broadcast_key(exchange), "events": "put", "after": after}
        self._matches = matches
        self._sink = sink
        self._scope = Scope(client.driver)

    def start(self, is_delivered: threading.Event) -> None:
        Threads().spawn(self._run(is_delivered), "concord-listener")

    def stop(self) -> None:
        self._scope.end()

    async def _run(self, is_delivered: threading.Event) -> None:
        outage = Outage(self._scope.pause, f"the listener of {self._exchange!r}")
        try:
            while not self._scope.is_over():
                if is_delivered.wait(_WAIT_SECONDS):
                    self._offer(await self._poll(outage))
        except Exception as error:
            if not self._scope.is_over():
                self._sink.fail(translate(self._client, error) if isinstance(error, Error) else error)

    async def _poll(self, outage: Outage) -> list[Event]:
        try:
            events = await watches.poll(self._client, self._query, watches.POLL_SECONDS, self._scope)
        except Error as error:
            if error.code in ("compacted", "future_revision"):
                # As on other brokers, a broadcast reaches only the consumers that keep up.
                log.warning("the listener of %r may have missed broadcasts: %s", self._exchange, error)
                self._query.pop("after", None)
            elif is_outage(error):
                await outage.pause(error)
            else:
                raise
            return []
        outage.end()
        return events

    def _offer(self, events: list[Event]) -> None:
        messages = (self._sink.decode(event.value) for event in events)
        wanted = [it for it in messages if self._matches(it.delivery_info.get("routing_key", ""))]
        self._sink.offer([Delivery(message, None, []) for message in wanted])
