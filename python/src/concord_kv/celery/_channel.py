"""A channel of kombu. It translates the methods of AMQP, and knows the messages that are not settled."""

from __future__ import annotations

import contextlib
import itertools
import os
import sys
import time
import uuid
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from amqp.protocol import queue_declare_ok_t
from kombu import Message
from kombu.transport.base import StdChannel

from .._drivers import T
from .._drivers.threads import finish
from .._errors import Error, is_throttled
from .._log import log
from .._operations import queues
from .._operations.claimer import Claimer
from .._operations.claims import Claim
from .._times import steady_clock
from .._values import Fields
from . import _envelopes, _jobs, _publisher
from ._broadcasts import BroadcastFeed
from ._consumer import Consumer
from ._feed import Feed
from ._prefetch import Prefetch
from ._settlements import Settlements
from ._store import count_keys, kombu_errors, queue_name
from ._topology import QueueOptions

if TYPE_CHECKING:
    from ._transport import Transport

_EXPIRES = "x-expires"
_NAMED_TASKS_MAX = 5
_REFUSED_PAUSE_SECONDS = 0.5


class Channel(StdChannel):
    def __init__(self, transport: Transport, channel_id: int) -> None:
        # kombu takes `None` for a closed channel.
        self.connection: Transport | None = transport
        self.channel_id = channel_id
        self.closed = False
        self._transport = transport
        self._client = transport.store
        self._topology = transport.topology
        self._pid = os.getpid()
        self._tags = itertools.count(1)
        self._prefetch = Prefetch()
        self._consumers: dict[str, Consumer] = {}
        self._feed: Feed | None = None
        # The queues for which it has reported messages without the prefix, or may not count them.
        self._unprefixed: set[str] = set()
        self._getters: dict[str, Claimer] = {}
        self._unsettled: dict[int, Claim] = {}
        self._settlements: Settlements | None = None

    def exchange_declare(self, exchange: str = "", type: str | None = None, **_: Any) -> None:
        self._topology.declare_exchange(exchange, type or "direct")

    def exchange_delete(self, exchange: str, **_: Any) -> None:
        with kombu_errors(self._client):
            self._topology.delete_exchange(exchange)

    def prepare_queue_arguments(self, arguments: Fields, expires: float | None = None, **_: Any) -> Fields:
        return {**arguments, _EXPIRES: round(expires * 1000)} if expires else arguments

    def queue_declare(
        self,
        queue: str = "",
        passive: bool = False,
        durable: bool = False,
        exclusive: bool = False,
        auto_delete: bool = False,
        arguments: Fields | None = None,
        **_: Any,
    ) -> queue_declare_ok_t:
        queue = queue or f"amq.gen-{uuid.uuid4()}"
        if not passive:
            is_private = exclusive or _EXPIRES in (arguments or {})
            self._topology.declare_queue(queue, QueueOptions(durable, auto_delete, is_private))
        return queue_declare_ok_t(queue, self._size(queue), 0)

    def queue_bind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        if exchange:
            self._set_up(lambda: self._topology.bind(queue, exchange, routing_key or ""))

    def queue_unbind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        with kombu_errors(self._client):
            self._topology.unbind(queue, exchange, routing_key or "")

    def queue_purge(self, queue: str, **_: Any) -> int:
        """Dead jobs stay."""
        name = self._topology.jobs_of(queue)
        with kombu_errors(self._client):
            return finish(queues.clear(self._client, name, "waiting")) if self._size(queue) else 0

    def queue_delete(self, queue: str, if_empty: bool = False, **_: Any) -> int:
        if if_empty and self._size(queue):
            return 0
        with kombu_errors(self._client):
            self._topology.unbind(queue)
        return self.queue_purge(queue)

    def after_reply_message_received(self, queue: str) -> None:
        self.queue_delete(queue)

    def prepare_message(
        self,
        body: str | bytes,
        priority: int | None = None,
        content_type: str | None = None,
        content_encoding: str | None = None,
        headers: Fields | None = None,
        properties: Fields | None = None,
    ) -> Fields:
        # kombu still changes this dictionary afterwards.
        properties = {} if properties is None else properties
        properties.setdefault("priority", priority or 0)
        return {
            "body": body,
            "content-type": content_type,
            "content-encoding": content_encoding,
            "headers": headers or {},
            "properties": properties,
        }

    def basic_publish(self, message: Fields, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        with kombu_errors(self._client):
            _publisher.publish(self._transport, message, exchange or "", routing_key or "")

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        self._prefetch.set_count(prefetch_count or 0)

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callable[..., object], consumer_tag: str = "", **_: Any
    ) -> str:
        consumer = Consumer(self, self._transport.inbox(), queue, no_ack, callback)
        positions = self._set_up(lambda: self._topology.listen(queue))
        for exchange, after in positions.items():
            matches = self._matcher(queue, exchange)
            root = self._topology.root
            consumer.broadcasts.append(BroadcastFeed(self._client, root, exchange, after, matches, consumer))
        consumer_tag = consumer_tag or str(uuid.uuid4())
        self.basic_cancel(consumer_tag)
        self._consumers[consumer_tag] = consumer
        listeners = self._topology.listeners(queue)
        if not listeners or not (no_ack or all(binding.type == "fanout" for binding in listeners)):
            self._start_settlements()
            self._start_feed().add(consumer)
        for feed in consumer.broadcasts:
            feed.start(consumer.is_delivered)
        return consumer_tag

    def basic_cancel(self, consumer_tag: str, **_: Any) -> None:
        consumer = self._consumers.pop(consumer_tag, None)
        if consumer is None or self._pid != os.getpid():
            return
        if self._feed:
            self._feed.cancel(consumer)
        consumer.cancel()
        if consumer.broadcasts and all(other.queue != consumer.queue for other in self._consumers.values()):
            # Otherwise the bindings end with their lease.
            with contextlib.suppress(Error):
                self._topology.stop_listening(consumer.queue)

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Message | None:
        """It sees a message that this channel has just requeued."""
        self._start_settlements().flush()
        if queue not in self._getters:
            self._getters[queue] = Claimer(
                self._client, _jobs.rules(self._topology.jobs_of(queue), self._transport.ttl)
            )
        with kombu_errors(self._client):
            while claims := finish(self._getters[queue].claim_due(1)):
                for claim in finish(_jobs.without_crashes(claims)):
                    message = _jobs.message_of(claim, self.decode)
                    self._prefetch.take(1)
                    self.accept(message, claim, no_ack)
                    return message
        return None

    def basic_ack(self, delivery_tag: int, multiple: bool = False) -> None:
        tags = [tag for tag in self._unsettled.copy() if tag <= delivery_tag] if multiple else [delivery_tag]
        for tag in tags:
            if claim := self._settle(tag):
                self._start_settlements().complete(claim)

    def basic_reject(self, delivery_tag: int, requeue: bool = False) -> None:
        if not requeue:
            self.basic_ack(delivery_tag)
        elif claim := self._settle(delivery_tag):
            self._start_settlements().requeue(claim, keeps_place=False)

    def basic_recover(self, requeue: bool = False) -> None:
        for tag in self._unsettled.copy():
            if claim := self._settle(tag):
                self._start_settlements().requeue(claim, keeps_place=True)

    def message_to_python(self, message: Message) -> Message:
        return message

    def close(self) -> None:
        if self.closed:
            return
        self.closed, self.connection = True, None
        self._transport.close_channel(self)
        if self._pid != os.getpid():
            return
        for tag in self._consumers.copy():
            self.basic_cancel(tag)
        self.basic_recover()
        if self._settlements:
            self._settlements.close()
        if self._feed:
            self._feed.close()
        finish(self._client.release(getter.lease for getter in self._getters.values() if getter.lease))

    def decode(self, value: object) -> Message:
        return _envelopes.decode(value, self, next(self._tags))

    def accept(self, message: Message, claim: Claim, no_ack: bool) -> None:
        self._unsettled[message.delivery_tag] = claim
        self._prefetch.free(undelivered=1)
        if no_ack:
            message.properties.pop(_envelopes.CLAIM_PROPERTY, None)
            self.basic_ack(message.delivery_tag)

    def give_back(self, claims: list[Claim]) -> None:
        self._prefetch.free(unacknowledged=len(claims), undelivered=len(claims))
        self._start_settlements().give_back(claims)

    def are_leases_alive(self) -> bool:
        return self._feed is None or self._feed.are_leases_alive()

    def drop_unless_held(self, message: Message) -> bool:
        """Returns true if a task must not start, because another worker may have it. Its job then returns."""
        if message.acknowledged or _envelopes.CLAIM_PROPERTY not in message.properties:
            return False
        claim = self._unsettled.get(message.delivery_tag)
        if claim and claim.is_held():
            return False
        if claim := self._settle(message.delivery_tag):
            self._start_settlements().give_back([claim])
        return True

    def _set_up(self, write_bindings: Callable[[], T]) -> T:
        """A worker repeats a refused write until its timeout, as on a full disk. Celery would reconnect at once."""
        # Since Celery 5.6, a producer imports `celery.worker` too, so `has_worker` cannot tell them apart.
        is_worker = "celery.apps.worker" in sys.modules
        deadline = steady_clock() + self._client.settings.timeout
        with kombu_errors(self._client):
            while True:
                try:
                    return write_bindings()
                except Error as error:
                    if not (is_throttled(error) and is_worker and steady_clock() < deadline):
                        raise
                time.sleep(_REFUSED_PAUSE_SECONDS)

    def _settle(self, tag: int) -> Claim | None:
        """A broadcast has no claim. Nor has a message any more whose channel is closed."""
        claim = self._unsettled.pop(tag, None) if self._pid == os.getpid() else None
        if claim:
            self._prefetch.free(unacknowledged=1)
        return claim

    def _start_settlements(self) -> Settlements:
        self._settlements = self._settlements or Settlements(self._client)
        return self._settlements

    def _start_feed(self) -> Feed:
        if self._feed is None or self._feed.is_inherited():
            self._feed = Feed(self._transport, self._prefetch, self._maintain)
        return self._feed

    def _maintain(self, consumed: list[str]) -> None:
        """The feed calls it before its first claim, and then regularly. After an error, the next call does the rest."""
        self._topology.repair(consumed)
        with contextlib.suppress(Error):
            self._transport.revocations.read_reserve()
        for queue in set(consumed) - self._unprefixed if self._topology.prefix else ():
            try:
                self._report_unprefixed(queue)
            except Error as error:
                # A token needs no right for that queue, and each refusal adds a line to the audit log.
                if error.code == "forbidden":
                    self._unprefixed.add(queue)

    def _report_unprefixed(self, queue: str) -> None:
        """Release 0.8.0 has ignored `global_keyprefix`."""
        name = queue_name(queue)
        # The keys of values count the jobs in all states. A lost worker leaves its jobs as running.
        count = self._count(name, "job#")
        if count and (count := count - self._count(name, "dead#")) > 0:
            first = finish(queues.jobs(self._client, name, "waiting", _NAMED_TASKS_MAX))
            headers = (_envelopes.decode(job.value, None, 0).headers for job in first)
            tasks = [f"{it.get('task')}[{it.get('id')}]" for it in headers]
            self._unprefixed.add(queue)
            log.warning(
                "the queue %r has %d tasks without the global_keyprefix %r, which this worker does not take. If "
                "concord-kv 0.8.0 has sent them for this application, run a worker without the prefix until they are "
                "done. The first that wait are %r",
                *(queue, count, self._topology.prefix, tasks),
            )

    def _matcher(self, queue: str, exchange: str) -> Callable[[str], bool]:
        def matches(routing_key: str) -> bool:
            return any(it.exchange == exchange and it.matches(routing_key) for it in self._topology.listeners(queue))

        return matches

    def _size(self, queue: str) -> int:
        """Counts the waiting jobs, also the delayed ones."""
        with kombu_errors(self._client):
            try:
                return self._count(self._topology.jobs_of(queue), "waiting#")
            except Error as error:
                # Celery also declares its queues for commands, replies and events. They need no right.
                if error.code != "forbidden":
                    raise
                return 0

    def _count(self, name: str, part: str) -> int:
        return count_keys(self._client, queues.key(name, part))
