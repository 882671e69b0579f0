"""The transport of kombu. It is also its connection."""

import contextlib
import itertools
import os
import sys
from typing import Any

from kombu.transport import base

from .._client import Client
from .._times import seconds
from . import _options, _uris
from ._bindings import EXCHANGE_TYPES
from ._channel import Channel
from ._inbox import Inbox
from ._revocations import Revocations
from ._store import Unreachable, check_access, kombu_errors
from ._topology import Topology

_TTL_SECONDS_DEFAULT = 60


class Transport(base.Transport):
    """Uses Concord as a broker.

    Its own option is `ttl`: the seconds after which the tasks of a lost worker return. Of the options for Redis, it
    obeys `global_keyprefix` and `queue_order_strategy`. It logs the names of those that have no effect.
    """

    can_parse_url = True
    driver_type = driver_name = "concord"
    connection_errors = recoverable_connection_errors = (Unreachable,)
    recoverable_channel_errors = ()
    implements = base.Transport.implements.extend(asynchronous=True, exchange_type=EXCHANGE_TYPES)

    store: Client
    topology: Topology
    revocations: Revocations
    ttl: float
    queue_order: str

    def __init__(self, client: Any, **options: Any) -> None:
        """`client` is kombu's `Connection`."""
        super().__init__(client, **options)
        # `inspect stats` shows all fields of a connection but its password.
        client.hostname, token = _uris.split_token(client.hostname or "")
        client.password = token or client.password
        self._channels: list[Channel] = []
        self._channel_ids = itertools.count(1)
        self._inbox: Inbox | None = None
        self._hub: Any = None
        self._pid = os.getpid()
        _options.report_transport(client)
        if "celery" in sys.modules:
            from . import _signals  # noqa: F401

    def uri(self) -> str:
        return _uris.with_token(_uris.restore(self.client.hostname), self.client.password)

    def open_store(self) -> Client:
        """Sends no request."""
        return _options.open_store(self.uri(), "broker_use_ssl", self.client.ssl)

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        return self.uri() if include_password else _uris.masked(self.uri(), mask)

    def driver_version(self) -> str:
        # Its import would slow down each start.
        from importlib import metadata

        with contextlib.suppress(metadata.PackageNotFoundError):
            return metadata.version("concord-kv")
        return "N/A"

    def establish_connection(self) -> "Transport":
        self.ttl = seconds(self.client.transport_options.get("ttl", _TTL_SECONDS_DEFAULT))
        if self.ttl <= 0:
            raise ValueError("the transport option ttl must be positive")
        if len(set(self.client.alt)) > 1:
            raise ValueError("name all nodes in one URI, such as concord://a:4000,b:4000")
        prefix = _options.key_prefix(self.client)
        self.queue_order = _options.queue_order(self.client)
        self.store = self.open_store()
        with kombu_errors(self.store):
            check_access(self.store)
        self.topology = Topology(self.store, prefix, self.ttl)
        self.revocations = Revocations(self.store, self.topology.root)
        return self

    def close_connection(self, connection: object) -> None:
        for channel in self._channels.copy():
            channel.close()
        self.topology.close()
        if self._inbox and self._pid == os.getpid():
            self.unregister_from_event_loop(connection, self._hub)
            self._inbox.close()
        self._inbox = None

    def create_channel(self, connection: object) -> Channel:
        channel = Channel(self, next(self._channel_ids))
        self._channels.append(channel)
        return channel

    def close_channel(self, channel: Channel) -> None:
        with contextlib.suppress(ValueError):
            self._channels.remove(channel)

    def are_leases_alive(self) -> bool:
        """Whether no other worker can have the messages of its consumers."""
        return all(channel.are_leases_alive() for channel in self._channels)

    def inbox(self) -> Inbox:
        """A connection that only publishes needs none. A forked child gets its own."""
        if self._inbox is None or self._pid != os.getpid():
            self._inbox, self._hub, self._pid = Inbox(), None, os.getpid()
        return self._inbox

    def drain_events(self, connection: object, timeout: float | None = None) -> None:
        if not self.inbox().deliver_one(timeout):
            raise TimeoutError("timed out")

    def register_with_event_loop(self, connection: object, loop: Any) -> None:
        inbox = self.inbox()
        self._hub = loop
        inbox.has_event_loop = True
        loop.add_reader(inbox.descriptor, inbox.deliver_some)

    def unregister_from_event_loop(self, connection: object, loop: Any) -> None:
        if self._inbox and loop and self._inbox.descriptor in loop.readers:
            loop.remove(self._inbox.descriptor)
        if self._inbox:
            self._inbox.has_event_loop = False
        self._hub = None
