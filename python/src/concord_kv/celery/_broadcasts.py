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
from ._reserve import Pieces
from ._store import translate

_WAIT_SECONDS = 1


class BroadcastFeed:
    """It holds one page. A slow consumer leaves the later ones in the history of the store."""

    def __init__(
        self, client: Client, root: str, exchange: str, after: int, matches: Callable[[str], bool], sink: Sink
    ) -> None:
        self._client = client
        self._exchange = exchange
        self._key = broadcast_key(root, exchange)
        # The range has this key, and those of a full store, which continue with `#`.
        self._query: Fields = {"start": self._key, "end": f"{self._key}$", "events": "put", "after": after}
        self._pieces = Pieces()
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
                if error.code == "compacted" and "restart_revision" in error.details:
                    # A full store keeps little history, so this can happen between two polls.
                    self._query["after"] = error.details["restart_revision"] - 1
            elif is_outage(error):
                await outage.pause(error)
            else:
                raise
            return []
        outage.end()
        return events

    def _offer(self, events: list[Event]) -> None:
        values = (it.value if it.key == self._key else self._pieces.add(it.key, it.value) for it in events)
        messages = (self._sink.decode(value) for value in values if value is not None)
        wanted = [it for it in messages if self._matches(it.delivery_info.get("routing_key", ""))]
        self._sink.offer([Delivery(message, None, []) for message in wanted])
