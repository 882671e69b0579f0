"""The exchanges, queues and bindings that one connection has declared."""

import contextlib
import os
import threading
from collections.abc import Collection, Iterator
from typing import NamedTuple

from kombu.exceptions import ChannelError

from .._client import Client
from .._drivers import Driver
from .._drivers.native import native_threads
from .._drivers.threads import finish
from .._errors import Error, NotFound
from .._log import log
from .._operations import keys
from .._operations.leases import Lease
from .._times import encode_duration, steady_clock
from .._transport.messages import Request
from .._values import Fields
from . import _bindings
from ._bindings import EXCHANGE_TYPES, Binding
from ._reserve import LEASE_SECONDS_MAX
from ._store import PREFIX, commit, is_full, queue_name, run


class QueueOptions(NamedTuple):
    is_durable: bool = True
    auto_deletes: bool = False
    # Whether it is exclusive, or expires when it is unused.
    is_private: bool = False

    def listens_to(self, exchange_type: str) -> bool:
        """True for Celery's commands, replies, events and `Broadcast`. Consumers that share a queue need jobs."""
        return self.auto_deletes and (exchange_type == "fanout" or (self.is_private and not self.is_durable))


class _BindingLease(Lease):
    """Keeps the bindings that end with their connection. If the lease has ended, it writes them with a new one."""

    def __init__(self, client: Client, root: str, ttl: float) -> None:
        super().__init__(client, native_threads(), "the bindings of a connection", "", round(ttl * 1000), 0)
        self._root = root
        self.bindings: set[Binding] = set()
        self._id = 0
        self._is_complete = True
        self._grant(client.driver)
        self._renewed_at = steady_clock()

    def add(self, binding: Binding) -> int:
        """Returns the revision from which publishers see it."""
        self.bindings.add(binding)
        try:
            return int(commit(self.client, self._puts())["revision"])
        except NotFound:
            self._grant(self.client.driver)
            return int(commit(self.client, self._puts())["revision"])

    def remove(self, binding: Binding) -> None:
        self.bindings.discard(binding)
        commit(self.client, {"success": [{"delete": {"key": self._key(binding)}}]})

    async def renew(self) -> None:
        try:
            await self._send(self.renewal(f"{self.path}/keep_alive", {}))
        except NotFound:
            self._is_complete = False
            self._grant(self._keeper)
        if not self._is_complete:
            await self._send(self.renewal("/txn", self._puts()))
            self._is_complete = True

    async def _send(self, request: Request) -> None:
        await self.client.call(request, self.scope, self._keeper).run()

    def _grant(self, driver: Driver) -> None:
        # If the answer is lost, a lease without keys expires unused.
        request = Request("POST", "/leases", {"ttl": encode_duration(self.ttl)}, is_urgent=True, fails_fast=True)
        self._id = run(self.client.call(request, driver=driver))["id"]
        self.path = f"/leases/{self._id}"

    def _key(self, binding: Binding) -> str:
        """A full store takes a key that ends with its lease, as it does for locks."""
        return f"{binding.key(self._root)}#{self._id:016x}"

    def _puts(self) -> Fields:
        puts = [{"key": self._key(it), "value": it.value(), "lease": self._id} for it in self.bindings.copy()]
        return {"success": [{"put": put} for put in puts]}


class Topology:
    def __init__(self, client: Client, prefix: str, ttl: float) -> None:
        """`prefix` separates applications that share a store."""
        self.prefix = prefix
        # The start of the keys of bindings, broadcasts and revocations.
        self.root = PREFIX + prefix
        self._client = client
        self._ttl = min(ttl, LEASE_SECONDS_MAX)
        self._exchanges: dict[str, str] = {}
        self._queues: dict[str, QueueOptions] = {}
        self._bindings: set[Binding] = set()
        self._lease: _BindingLease | None = None
        # For each queue and exchange, the revision after which broadcasts are new. Replies can precede their consumer.
        self._positions: dict[tuple[str, str], int] = {}
        self._locks: dict[int, threading.RLock] = {}

    def jobs_of(self, queue: str) -> str:
        """Returns the name that a queue has in the store."""
        return queue_name(self.prefix + queue)

    def declare_exchange(self, exchange: str, type: str) -> None:
        if type not in EXCHANGE_TYPES:
            raise ChannelError(f"the exchange {exchange!r} has the type {type!r}: use direct, topic or fanout")
        self._exchanges[exchange] = type

    def declare_queue(self, queue: str, options: QueueOptions) -> None:
        self._queues[queue] = options

    def bind(self, queue: str, exchange: str, routing_key: str) -> None:
        type = self._exchanges.get(exchange, "direct")
        options = self._queues.get(queue, QueueOptions())
        binding = Binding(exchange, type, queue, routing_key, options.listens_to(type))
        if options.auto_deletes or not self._store(binding):
            self._lease_binding(binding)
        self._bindings.add(binding)

    def unbind(self, queue: str, exchange: str | None = None, routing_key: str | None = None) -> None:
        """Deletes the bindings of a queue: all of them, or those with this exchange and routing key."""

        def is_meant(binding: Binding) -> bool:
            is_of_exchange = exchange is None or (binding.exchange, binding.routing_key) == (exchange, routing_key)
            return binding.queue == queue and is_of_exchange

        own = set(filter(is_meant, self._bindings.copy()))
        self._bindings -= own
        self._end_leased(own)
        if not self._queues.get(queue, QueueOptions()).auto_deletes:
            self._delete([key for key, binding in self._stored(exchange) if is_meant(binding)])
        if exchange is None:
            self._queues.pop(queue, None)

    def delete_exchange(self, exchange: str) -> None:
        own = {binding for binding in self._bindings.copy() if binding.exchange == exchange}
        self._bindings -= own
        self._end_leased(own)
        self._delete([key for key, _ in self._stored(exchange)])

    def route(self, exchange: str, routing_key: str) -> list[Binding]:
        """If a restore has removed a binding, a task still goes to the queue that this connection has declared."""
        found = [binding for _, binding in self._stored(exchange) if binding.matches(routing_key)]
        own = (binding for binding in self._bindings.copy() if binding.exchange == exchange)
        return found or [binding for binding in own if not binding.is_listener and binding.matches(routing_key)]

    def repair(self, queues: Collection[str]) -> None:
        """Stores the bindings of queues again that a restore has removed. After an error, the next call does that."""
        lasting = {queue for queue in queues if not self._queues.get(queue, QueueOptions()).auto_deletes}
        own = {binding.key(self.root): binding for binding in self._bindings.copy() if binding.queue in lasting}
        with contextlib.suppress(Error):
            for key in own.keys() - finish(keys.get_many(self._client, list(own))).keys():
                commit(self._client, {"success": [{"put": {"key": key, "value": own[key].value()}}]})

    def listeners(self, queue: str) -> list[Binding]:
        return [binding for binding in self._bindings.copy() if binding.queue == queue and binding.is_listener]

    def listen(self, queue: str) -> dict[str, int]:
        """Returns the exchanges whose broadcasts a queue gets, each with the revision after which they are new."""
        listeners = self.listeners(queue)
        for binding in listeners:
            self._lease_binding(binding)
        return {binding.exchange: self._positions[queue, binding.exchange] for binding in listeners}

    def stop_listening(self, queue: str) -> None:
        self._end_leased(set(self.listeners(queue)))

    def close(self) -> None:
        lease, self._lease = self._lease, None
        if lease:
            finish(lease.release())

    def _stored(self, exchange: str | None) -> Iterator[tuple[str, Binding]]:
        return _bindings.stored(self._client, self.root, exchange)

    def _store(self, binding: Binding) -> bool:
        """Returns false if the store is full."""
        key, value = binding.key(self.root), binding.value()
        body = {"compare": [{"key": key, "value": value}], "failure": [{"put": {"key": key, "value": value}}]}
        try:
            commit(self._client, body)
        except Error as error:
            if not is_full(error):
                raise
            log.warning("the binding of the queue %r lasts only as long as this connection: %s", binding.queue, error)
            return False
        return True

    def _delete(self, binding_keys: list[str]) -> None:
        for key in binding_keys:
            commit(self._client, {"success": [{"delete": {"key": key}}]})

    def _lock(self) -> threading.RLock:
        # By process id, because a fork can copy a lock while it is held.
        return self._locks.setdefault(os.getpid(), threading.RLock())

    def _lease_binding(self, binding: Binding) -> None:
        place = (binding.queue, binding.exchange)
        with self._lock():
            if self._lease is None or self._lease.scope.is_over():
                self._positions.clear()
                self._lease = _BindingLease(self._client, self.root, self._ttl)
                self._lease.start()
            if binding not in self._lease.bindings or place not in self._positions:
                self._positions.setdefault(place, self._lease.add(binding))

    def _end_leased(self, bindings: set[Binding]) -> None:
        with self._lock():
            lease = self._lease
            if lease is None or lease.scope.is_inherited():
                return
            for binding in bindings:
                self._positions.pop((binding.queue, binding.exchange), None)
            if lease.bindings <= bindings:
                return self.close()
            for binding in lease.bindings & bindings:
                lease.remove(binding)
