"""One consumer of a channel: its feeds, and the messages on their way to its callback."""

import threading
from collections import deque
from collections.abc import Callable
from typing import Protocol

from kombu import Message

from .._operations.claims import Claim
from ._broadcasts import BroadcastFeed
from ._inbox import Inbox
from ._jobs import Delivery
from ._revocations import tell_worker


class Owner(Protocol):
    """The channel of a consumer."""

    def decode(self, value: object) -> Message: ...

    def accept(self, message: Message, claim: Claim, no_ack: bool) -> None:
        """Takes over a claim whose message is being delivered."""

    def give_back(self, claims: list[Claim]) -> None:
        """Returns messages of one consumer that were not delivered."""


class Consumer:
    def __init__(self, owner: Owner, inbox: Inbox, queue: str, no_ack: bool, callback: Callable[..., object]) -> None:
        self.queue = queue
        self.broadcasts: list[BroadcastFeed] = []
        # Whether no message waits for the callback.
        self.is_delivered = threading.Event()
        self.is_delivered.set()
        self.decode = owner.decode
        self._owner = owner
        self._inbox = inbox
        self._no_ack = no_ack
        self._callback = callback
        self._lock = threading.Lock()
        self._waiting: deque[Delivery] = deque()
        self._is_cancelled = False

    def offer(self, deliveries: list[Delivery]) -> None:
        with self._lock:
            is_cancelled = self._is_cancelled
            if deliveries and not is_cancelled:
                self._waiting.extend(deliveries)
                self.is_delivered.clear()
        if is_cancelled:
            return self._give_back(deliveries)
        self._inbox.put([self._deliver] * len(deliveries))

    def fail(self, error: Exception) -> None:
        def raise_error() -> bool:
            if self._is_cancelled:
                return False
            # A caller that only drains again must not wait for a feed that has ended.
            self._inbox.put([raise_error])
            raise error.with_traceback(None)

        self._inbox.put([raise_error])

    def take_back(self) -> list[Claim]:
        """Returns the claims of the messages that wait for the callback. They are not delivered any more."""
        with self._lock:
            claims = [delivery.claim for delivery in self._waiting if delivery.claim]
            if claims:
                self._waiting = deque(delivery for delivery in self._waiting if not delivery.claim)
                if not self._waiting:
                    self.is_delivered.set()
        return claims

    def cancel(self) -> None:
        with self._lock:
            self._is_cancelled = True
            waiting = list(self._waiting)
            self._waiting.clear()
        for feed in self.broadcasts:
            feed.stop()
        self.is_delivered.set()
        self._give_back(waiting)

    def _give_back(self, deliveries: list[Delivery]) -> None:
        if claims := [delivery.claim for delivery in deliveries if delivery.claim]:
            self._owner.give_back(claims)

    def _deliver(self) -> bool:
        with self._lock:
            if not self._waiting:
                return False
            message, claim, revoked = self._waiting.popleft()
            if not self._waiting and self.broadcasts:
                self.is_delivered.set()
        if claim:
            # It was cancelled in the store, or may have gone to another worker.
            if not claim.is_held():
                self._owner.give_back([claim])
                return False
            self._owner.accept(message, claim, self._no_ack)
        tell_worker(revoked)
        self._callback(message)
        return True
