"""Keeps an instance of a service registered.

An instance whose lease has expired is registered again. One that another client has removed or replaced is not.
A registration excludes no one, so unlike a lock it outlasts a refusal that can pass, such as a spent quota.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from urllib.parse import urlencode

from .._client import HURRIED_SECONDS, Client
from .._drivers import Flag, Operation, T
from .._errors import Compacted, Error, Lost, NotFound, Unavailable
from .._log import log
from .._times import Duration, encode_duration, steady_clock
from .._transport.messages import Request, segment
from .._transport.scope import Scope
from .._values import Fields, encode_value
from . import services
from .leases import Lease
from .outages import Outage, last_failure

_WAIT_SECONDS_MAX = 3600
# How many of its own leases a registration recognizes in a store from a backup.
_OWN_LEASES_MAX = 1024
# Without history, the key of another process counts as a replacement once it has lasted for this many TTLs.
_PREDECESSOR_TTLS = 2
_PREDECESSOR_POLL_SECONDS = 0.5


def _ends_registration(error: Error) -> bool:
    return isinstance(error, Lost) or last_failure(error).code in ("unauthorized", "forbidden", "closed")


async def _keep_trying(run: Callable[[], Operation[T]], outage: Outage) -> T:
    """Repeats a step until it succeeds, or fails with an error that ends the registration."""
    while True:
        try:
            return await run()
        except Error as error:
            if _ends_registration(error):
                raise
            await outage.pause(error)


class _Entry(Lease):
    """The instance under one lease. It is registered from `accept` on."""

    def __init__(self, client: Client, name: str, instance_path: str, lease: Fields, requested_at: float) -> None:
        # A program whose loop hangs serves nothing, so the driver of the handle renews its instances.
        super().__init__(client, client.driver, name, f"/leases/{lease['id']}", lease["ttl_ms"], requested_at)
        self.lease_id: int = lease["id"]
        self.token = 0
        # The key has existed at this revision or later.
        self.seen_revision = 0
        self._answered_revision = 0
        self._instance_path = instance_path

    def accept(self, token: int) -> None:
        self.token = self.seen_revision = self._answered_revision = token

    async def renew(self) -> None:
        call = self.client.call(self.renewal(f"{self._instance_path}/keep_alive", {"lease": self.lease_id}), self.scope)
        # A store from a backup has the key with another token.
        self.token = (await call.run())["token"]
        # The key can end between the check of a renewal and its answer. So only the previous revision is certain.
        self.seen_revision = self._answered_revision
        self._answered_revision = call.response.revision() or self._answered_revision


class Registrar:
    def __init__(self, client: Client, service: str, instance: str, value: object, ttl: Duration) -> None:
        self.service = service
        self.instance = instance
        self.name = f"the instance {instance!r} of {service!r}"
        self._client = client
        self._path = f"{services.path(service)}/instances/{segment(instance, 'the name of an instance')}"
        self._key = services.key_prefix(service) + instance
        self._value = encode_value(value)
        self._ttl = encode_duration(ttl)
        # It is over once the registration has ended for good.
        self._scope = Scope(client.driver)
        self._entry: _Entry | None = None
        # The leases under which this registration has had the key.
        self._own_leases: deque[int] = deque(maxlen=_OWN_LEASES_MAX)
        self._has_started = False
        self._reason: Error | None = None
        self._waiters: set[Flag] = set()

    async def start(self) -> None:
        """Registers the instance, and replaces one with its name."""
        if self._scope.is_over():
            self.check()
        if self._has_started:
            return
        self._has_started = True
        try:
            entry = await self._grant()
            request = Request("PUT", self._path, {**self._value, "lease": entry.lease_id}, is_write=True)
            entry.accept((await self._client.send(request, self._scope))["token"])
        except BaseException:
            await self.stop(HURRIED_SECONDS)
            raise
        self._client.driver.spawn(self._keep(entry), "concord-registration")

    async def stop(self, timeout: float | None = None) -> None:
        self._end(Lost("condition_failed", f"{self.name} is deregistered"))
        if entry := self._entry:
            await entry.release(timeout or self._client.settings.timeout)

    def registered(self) -> _Entry | None:
        entry = self._entry
        if entry is None or not entry.token or not entry.is_alive() or self._scope.is_over():
            return None
        return entry

    def check(self) -> _Entry:
        if entry := self.registered():
            return entry
        if self._scope.is_inherited():
            raise Lost("condition_failed", f"{self.name} belongs to the parent process")
        if reason := self._reason:
            raise type(reason)(reason.code, reason.message, reason.details)
        raise self._not_registered()

    async def update(self, value: object) -> int:
        fields = encode_value(value)
        entry = self.check()
        # The route of the registry would also restore an instance that was removed, or take over a replaced one.
        body = {"compare": [{"key": self._key, "lease": entry.lease_id}], "success": [self._put_step(entry, fields)]}
        answer = await self._client.write("POST", "/txn", body)
        if not answer["succeeded"]:
            raise self._not_registered()
        self._value = fields
        return int(answer["revision"])

    async def ended(self, timeout: float) -> bool:
        deadline = steady_clock() + timeout
        waiter = self._client.driver.flag()
        self._waiters.add(waiter)
        try:
            while not self._scope.is_over() and (left := deadline - steady_clock()) > 0:
                await waiter.wait(min(left, _WAIT_SECONDS_MAX))
        finally:
            self._waiters.discard(waiter)
        return self._scope.is_over()

    def _not_registered(self) -> Lost:
        return Lost("condition_failed", f"{self.name} may not be registered at the moment")

    def _end(self, reason: Error) -> None:
        if self._scope.is_over():
            return
        self._reason = reason
        self._scope.end()
        for waiter in self._waiters.copy():
            waiter.set()

    async def _grant(self) -> _Entry:
        requested_at = steady_clock()
        # If the answer is lost, a lease without keys expires unused.
        lease = await self._client.send(Request("POST", "/leases", {"ttl": self._ttl}), self._scope)
        entry = self._entry = _Entry(self._client, self.name, self._path, lease, requested_at)
        entry.register()
        return entry

    def _put_step(self, entry: _Entry, value: Fields) -> Fields:
        return {"put": {"key": self._key, **value, "lease": entry.lease_id}}

    async def _keep(self, entry: _Entry) -> None:
        try:
            while True:
                self._own_leases.append(entry.lease_id)
                await self._renew_until_end(entry)
                outage = Outage(self._scope.pause, f"the registration of {self.name}")
                if not await _keep_trying(partial(self._has_expired, entry), outage):
                    raise self._removed()
                log.warning("%s has expired, so it is registered again", self.name)
                outage.end()
                entry = await self._restore(outage)
                outage.end()
        except Error as error:
            if not self._scope.is_over() and error.code != "closed":
                log.warning("the registration of %s has ended: %s", self.name, error)
            self._end(error)
            await self.stop(HURRIED_SECONDS)
        finally:
            self._end(Error("closed", "the event loop of the registration has ended"))

    def _removed(self) -> Lost:
        return Lost("condition_failed", f"another client has removed or replaced {self.name}")

    async def _renew_until_end(self, entry: _Entry) -> None:
        outage = Outage(entry.scope.pause, f"the renewal of {self.name}")
        while True:
            await entry.scope.pause(entry.next_renewal() - steady_clock())
            if entry.scope.is_over():
                return
            error = await entry.try_renewal()
            if error is None:
                outage.end()
            elif _ends_registration(error) and not entry.is_alive():
                # Until then, a rejected token can still be replaced.
                raise error
            else:
                await outage.pause(error)

    async def _has_expired(self, entry: _Entry) -> bool:
        """Asks the history why the entry has ended. A revoked lease counts as a removal."""
        try:
            end = await self._find_end(entry)
        except Compacted:
            end = None
        if end is not None:
            return end == "expire"
        # The store lacks that history, as after a restore. An entry whose lease is alive did not expire.
        try:
            await self._client.send(Request("GET", entry.path), self._scope)
        except NotFound:
            await self._wait_for_predecessor(entry.ttl)
            return True
        return False

    async def _wait_for_predecessor(self, ttl: float) -> None:
        """A backup can have the key of an earlier process. Unlike that of a successor, it is not renewed."""
        deadline = steady_clock() + ttl * _PREDECESSOR_TTLS
        while steady_clock() < deadline:
            found = (await self._read_key())["results"][self._key]
            if found is None or found.get("lease") in self._own_leases:
                return
            await self._scope.pause(_PREDECESSOR_POLL_SECONDS)

    def _read_key(self) -> Operation[Fields]:
        return self._client.send(Request("POST", "/kv/bulk/get", {"keys": [self._key]}), self._scope)

    async def _find_end(self, entry: _Entry) -> str | None:
        """Returns the kind of the first change that has taken the key from this lease."""
        present = await self._read_key()
        found = present["results"][self._key]
        if found is not None and found.get("lease") == entry.lease_id:
            raise Unavailable("timeout", "its lease has ended, but the store still has its key")
        query: Fields = {"key": self._key, "wait": "100ms", "after": entry.seen_revision}
        revision = entry.seen_revision
        while revision < present["revision"]:
            page = await self._client.send(Request("GET", f"/watch?{urlencode(query)}"), self._scope)
            for event in page["events"]:
                if event.get("lease") != entry.lease_id:
                    return str(event["event"])
            query["after"] = page["position"]
            revision = page["revision"]
        return None

    async def _restore(self, outage: Outage) -> _Entry:
        """Registers the instance again, unless another process has registered it."""
        while True:
            if self._entry:
                # It has expired already.
                self._entry.end()
            entry = await _keep_trying(self._grant, outage)
            # All attempts have one lease until it expires, so a retry recognizes the key of an earlier attempt.
            token = await _keep_trying(partial(self._put_unless_replaced, entry), outage)
            if token is not None:
                entry.accept(token)
                return entry
            await outage.pause(NotFound("lease_not_found", "the new lease has expired before its key was written"))

    async def _put_unless_replaced(self, entry: _Entry) -> int | None:
        """Returns the token, or `None` if the lease has expired.

        It needs no write id, because a repetition finds the key with its own lease.
        """
        condition: Fields = {"exists": False}
        while True:
            body = {
                "compare": [{"key": self._key, **condition}],
                "success": [self._put_step(entry, self._value), {"get": {"key": self._key}}],
                "failure": [{"get": {"key": self._key}}],
            }
            try:
                answer = await self._client.send(Request("POST", "/txn", body), self._scope)
            except NotFound:
                return None
            records = answer["results"][-1]["get"]["records"]
            if not records:
                condition = {"exists": False}
                continue
            lease = records[0].get("lease")
            if lease == entry.lease_id:
                return int(records[0]["create_revision"])
            if lease not in self._own_leases:
                raise self._removed()
            # A store from a backup has the key under an earlier lease of this process, which is no replacement.
            condition = {"lease": lease}
