"""Locks and elections. A client brings its own lease, so a repeated request keeps its position in the queue."""

import math
import threading
from typing import Any

from .._client import Client
from .._errors import Busy, ConditionFailed, Lost, NotFound, Unavailable
from .._names import name_segment
from .._times import Duration, encode_duration, seconds, steady_clock
from .._transport.messages import POLL_SECONDS_MAX, Request
from .._transport.scope import Scope
from .._values import Fields, decode_value, encode_value
from . import keys, transactions
from .leases import Lease
from .outages import Outage
from .transactions import Changes

# Without it, a node removes the waiter from the queue at the end of each poll.
_STAY_QUEUED = "x-concord-stay-queued: true\r\n"


class Holder(Lease):
    """A client in the queue of a lock or an election. It holds that from `accept` on."""

    def __init__(self, client: Client, name: str, queue_path: str, lease: Fields, requested_at: float) -> None:
        # A program whose loop hangs must lose its locks, so the driver of the handle renews them.
        super().__init__(client, client.driver, name, f"/leases/{lease['id']}", lease["ttl_ms"], requested_at)
        self.lease_id: int = lease["id"]
        self.token = 0
        self._key = ""
        self._queue_path = queue_path

    def accept(self, held: Fields) -> None:
        self._key = held["key"]
        self.token = held["token"]

    async def renew(self) -> None:
        if not self.token:
            await self.client.send(self.renewal(f"{self.path}/keep_alive", {}), self.scope)
        elif self.is_held():
            # This route also notices a key that was deleted.
            request = self.renewal(f"{self._queue_path}/keep_alive", {"lease": self.lease_id})
            held = await self.client.send(request, self.scope)
            # A store from a backup has the key with another token, so the fence of this holder is false there.
            if held["token"] != self.token:
                self.scope.end()

    def is_held(self) -> bool:
        """Once this was false, it stays so, even if a late renewal succeeds."""
        if not self.is_alive():
            self.scope.end()
        return not self.scope.is_over()

    def lost(self) -> Lost:
        cause = "belongs to the parent process" if self.scope.is_inherited() else "is no longer held"
        return Lost("condition_failed", f"{self.name} {cause}", {"token": self.token})

    async def put(self, key: str, value: object, ttl: Duration | None) -> int:
        answer = await self._send_fenced(Changes([], [keys.put_step(key, value, ttl)]))
        return int(answer["revision"])

    async def transaction(self, function: transactions.Function) -> Any:
        self._check_held()
        return await transactions.run_with(self.client, function, self._send_fenced)

    async def _send_fenced(self, changes: Changes) -> Fields:
        self._check_held()
        fence = {"key": self._key, "create_revision": self.token}
        # Without a write, the reads have seen one revision, and need no check.
        compares = changes.compares if changes.steps else []
        answer = await self.client.send(Changes([*compares, fence], changes.steps, changes.write_id).request())
        if answer["succeeded"] or (compares and await self._has_key()):
            return answer
        self.scope.end()
        raise self.lost()

    async def _has_key(self) -> bool:
        found = await keys.find(self.client, self._key)
        return found is not None and found["create_revision"] == self.token

    def _check_held(self) -> None:
        if not self.is_held():
            raise self.lost()


class Acquisition:
    """The two ends of a `with` block."""

    def __init__(
        self, client: Client, name: str, path: str, body: Fields, ttl: Duration, wait: Duration | None
    ) -> None:
        self._client = client
        self._name = name
        self._path = path
        self._body = body
        self._ttl = encode_duration(ttl)
        self._wait = math.inf if wait is None else seconds(wait)
        self._holder: Holder | None = None
        self._in_use = threading.Lock()
        if self._wait < 0:
            raise ValueError("wait must not be negative: None waits without limit")

    async def enter(self) -> Holder:
        if not self._in_use.acquire(blocking=False):
            raise RuntimeError("this object is in use: call `lock` or `campaign` for each `with` block")
        try:
            return await self._acquire(steady_clock() + self._wait)
        except BaseException as error:
            await self.exit(error)
            raise

    async def exit(self, error: BaseException | None) -> None:
        holder = self._holder
        self._holder = None
        self._in_use.release()
        if holder is None or holder.scope.is_inherited():
            return
        if error is not None:
            await holder.release()
            return
        was_held = holder.is_held()
        had_key = await holder.release(self._client.settings.timeout)
        if not (was_held and had_key):
            raise holder.lost()

    async def _acquire(self, deadline: float) -> Holder:
        scope = Scope(self._client.driver)
        outage = Outage(scope.pause, self._name)
        holder = await self._grant(scope)
        # The first request does not wait, so even the shortest `wait` takes a free lock.
        wait = 0.0
        while True:
            try:
                if holder.scope.is_over():
                    await holder.release()
                    holder = await self._grant(scope)
                if await self._ask(holder, wait, scope):
                    return holder
                if steady_clock() >= deadline + self._client.settings.timeout:
                    raise Unavailable("timeout", f"{self._name} expires before it is acquired: use a longer ttl")
            except ConditionFailed as error:
                if steady_clock() >= deadline:
                    # The release of the lease follows, so this client does not stay in the queue.
                    error.details.pop("queued", None)
                    raise Busy(error.code, error.message, error.details) from None
                outage.end()
            except Unavailable as error:
                if steady_clock() >= deadline:
                    raise
                await outage.pause(error)
            wait = min(max(deadline - steady_clock(), 0), POLL_SECONDS_MAX)

    async def _grant(self, scope: Scope) -> Holder:
        requested_at = steady_clock()
        # If the answer is lost, a lease without keys expires unused.
        lease = await self._client.send(Request("POST", "/leases", {"ttl": self._ttl}), scope)
        self._holder = Holder(self._client, self._name, self._path, lease, requested_at)
        self._holder.start()
        return self._holder

    async def _ask(self, holder: Holder, wait: float, scope: Scope) -> bool:
        """Returns false if the lease has ended meanwhile. Only this answer makes a holder: renewals succeed for all."""
        body = {**self._body, "lease": holder.lease_id}
        if wait:
            body["wait"] = encode_duration(wait)
        try:
            held = await self._client.send(Request("POST", self._path, body, wait=wait, headers=_STAY_QUEUED), scope)
        except NotFound as error:
            if error.code != "lease_not_found":
                raise
            holder.scope.end()
            return False
        # The store extends leases by an outage. So a waiter whose renewals have failed can still have its position.
        if not holder.is_alive() and (failure := await holder.try_renewal()):
            raise failure
        holder.accept(held)
        return holder.is_held()


def lock(client: Client, name: str, ttl: Duration, wait: Duration | None) -> Acquisition:
    return Acquisition(
        client, f"the lock {name!r}", f"/locks/{name_segment(name, 'the name of a lock')}", {}, ttl, wait
    )


def campaign(client: Client, name: str, value: object, ttl: Duration, wait: Duration | None) -> Acquisition:
    return Acquisition(client, f"the leadership of {name!r}", _election_path(name), encode_value(value), ttl, wait)


async def leader(client: Client, name: str) -> Any:
    election = await client.read(_election_path(name))
    return None if election["holder"] is None else decode_value(election["holder"])


def _election_path(name: str) -> str:
    return f"/elections/{name_segment(name, 'the name of an election')}"
