"""Keeps an instance of a service registered.

An instance whose lease has expired is registered again. One that another client has removed or replaced is not.
A registration excludes no one, so unlike a lock it outlasts a refusal that can pass, such as a spent quota.

An instance has a state key if its token and its node allow one. The node then applies a drain at each renewal.
"""

from collections import deque
from collections.abc import Callable
from functools import partial

from .._client import HURRIED_SECONDS, Client
from .._drivers import Flag, Operation, T
from .._errors import Compacted, ConditionFailed, Error, Lost, NotFound
from .._log import log
from .._times import Duration, encode_duration, steady_clock
from .._transport.messages import Request
from .._transport.scope import Scope
from .._values import Fields, encode_value, text
from . import services
from .entries import Entry, Subject, read_key
from .outages import Outage, last_failure

_WAIT_SECONDS_MAX = 3600
# How many of its own leases a registration recognizes in a store from a backup.
_OWN_LEASES_MAX = 1024
# Without history, the key of another process counts as a replacement once it has lasted for this many TTLs.
_PREDECESSOR_TTLS = 2
_PREDECESSOR_POLL_SECONDS = 0.5
# The store keeps no more of a cause.
_CAUSE_CHARACTERS_MAX = 1024


def _ends_registration(error: Error) -> bool:
    return isinstance(error, Lost) or last_failure(error).code in ("unauthorized", "forbidden", "closed")


def _sendable(cause: str | None) -> str | None:
    """No cause may keep a failure from reaching the store."""
    if cause is None:
        return None
    return text(cause, "a cause")[:_CAUSE_CHARACTERS_MAX].encode(errors="backslashreplace").decode()


async def _keep_trying(run: Callable[[], Operation[T]], outage: Outage) -> T:
    """Repeats a step until it succeeds, or fails with an error that ends the registration."""
    while True:
        try:
            return await run()
        except Error as error:
            if _ends_registration(error):
                raise
            await outage.pause(error)


class Registrar:
    def __init__(
        self, client: Client, service: str, instance: str, value: object, ttl: Duration, failure: str | None
    ) -> None:
        self.service = service
        self.instance = instance
        self.name = f"the instance {instance!r} of {service!r}"
        self._client = client
        self._path = services.instance_path(service, instance)
        self._key = services.key_prefix(service) + instance
        self._value = encode_value(value)
        self._ttl = encode_duration(ttl)
        self._failure = _sendable(failure)
        self._has_state = True
        # Only the first listing replaces another process.
        self._was_listed = False
        self._was_drained = False
        # It is over once the registration has ended for good.
        self._scope = Scope(client.driver)
        self._entry: Entry | None = None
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
            entry.accept(await self._put_first(entry))
        except BaseException:
            await self.stop(HURRIED_SECONDS)
            raise
        self._client.driver.spawn(self._keep(entry), "concord-registration")

    async def stop(self, timeout: float | None = None) -> None:
        self._end(Lost("condition_failed", f"{self.name} is deregistered"))
        if entry := self._entry:
            await entry.release(timeout or self._client.settings.timeout)

    def registered(self) -> Entry | None:
        entry = self._entry
        if entry is None or not entry.token or not entry.is_alive() or self._scope.is_over():
            return None
        return entry

    def check(self) -> Entry:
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
        if entry.state_key:
            revision = await self._change(entry, fields)
            self._value = fields
            return revision
        # The route of the registry would also restore an instance that was removed, or take over a replaced one.
        body = {"compare": [{"key": self._key, "lease": entry.lease_id}], "success": [self._put_step(entry, fields)]}
        answer = await self._client.write("POST", "/txn", body)
        if not answer["succeeded"]:
            raise self._not_registered()
        self._value = fields
        return int(answer["revision"])

    async def set_failure(self, cause: str | None) -> None:
        if self._scope.is_over():
            self.check()
        if not self._has_state:
            if cause is None:
                return
            pattern = services.key_prefix(self.service, "@service:")
            remedy = f"it needs read, write and delete at `{pattern}*`, and a node of this release"
            raise Error("forbidden", f"{self.name} has registered without a state: {remedy}")
        is_new = (cause is None) != (self._failure is None)
        if is_new:
            self._failure = _sendable(cause)
        entry = self.check()
        wanted = self._wanted()
        if is_new or entry.state != wanted["state"] or not entry.is_confirmed:
            await self._change(entry, wanted)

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

    def _wanted(self) -> Fields:
        failure = self._failure
        return {"state": "serving"} if failure is None else {"state": "failing", "cause": failure}

    async def _change(self, entry: Entry, fields: Fields) -> int:
        try:
            return await entry.change(fields)
        except NotFound:
            raise self._not_registered() from None

    def _put(self, entry: Entry, fields: Fields) -> Operation[Fields]:
        body = {**self._value, "lease": entry.lease_id, **fields}
        return self._client.send(Request("PUT", self._path, body, is_write=True), self._scope)

    async def _put_first(self, entry: Entry) -> Fields:
        try:
            return await self._put(entry, self._wanted())
        except Error as error:
            # The token has no rights to states, the node does not know the field, or the names are too long for a state
            # key. None of these has written anything.
            if error.code not in ("forbidden", "invalid_request", "invalid_key") or self._failure is not None:
                raise
        self._has_state = False
        return await self._put(entry, {})

    def _not_registered(self) -> Lost:
        return Lost("condition_failed", f"{self.name} may not be registered at the moment")

    def _end(self, reason: Error) -> None:
        if self._scope.is_over():
            return
        self._reason = reason
        self._scope.end()
        for waiter in self._waiters.copy():
            waiter.set()

    async def _grant(self) -> Entry:
        requested_at = steady_clock()
        # If the answer is lost, a lease without keys expires unused.
        lease = await self._client.send(Request("POST", "/leases", {"ttl": self._ttl}), self._scope)
        subject = Subject(self.service, self.instance, self.name, self._path, self._key, self._wanted)
        entry = self._entry = Entry(self._client, subject, lease, requested_at)
        entry.register()
        return entry

    def _put_step(self, entry: Entry, value: Fields) -> Fields:
        return {"put": {"key": self._key, **value, "lease": entry.lease_id}}

    async def _keep(self, entry: Entry) -> None:
        try:
            while True:
                self._own_leases.append(entry.lease_id)
                await self._renew_until_end(entry)
                self._was_listed |= entry.was_listed
                self._was_drained = entry.state == "drained"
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

    async def _renew_until_end(self, entry: Entry) -> None:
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

    async def _has_expired(self, entry: Entry) -> bool:
        """Asks the history why the entry has ended. A revoked lease counts as a removal."""
        try:
            end = await entry.find_end(self._scope)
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
            found = (await read_key(self._client, self._key, self._scope))["results"][self._key]
            if found is None or found.get("lease") in self._own_leases:
                return
            await self._scope.pause(_PREDECESSOR_POLL_SECONDS)

    async def _restore(self, outage: Outage) -> Entry:
        """Registers the instance again, unless another process has registered it."""
        while True:
            if self._entry:
                # It has expired already.
                self._entry.end()
            entry = await _keep_trying(self._grant, outage)
            # All attempts have one lease until it expires, so a retry recognizes the key of an earlier attempt.
            put = self._put_with_state if self._has_state else self._put_unless_replaced
            answer = await _keep_trying(partial(put, entry), outage)
            if answer is not None:
                entry.accept(answer)
                return entry
            await outage.pause(NotFound("lease_not_found", "the new lease has expired before its key was written"))

    async def _put_with_state(self, entry: Entry) -> Fields | None:
        """Returns the answer, or `None` if the registration must begin again, as when its lease has expired."""
        try:
            return await self._put(entry, {**self._wanted(), "replace": not self._was_listed})
        except NotFound:
            return None
        except ConditionFailed as error:
            lease = error.details.get("lease")
            if lease not in self._own_leases:
                raise self._removed() from None
            # A store from a backup has the instance under an earlier lease of this process, which is no replacement.
            await self._client.send(Request("DELETE", f"/leases/{lease}"), self._scope)
            raise
        except Error as error:
            # An older program has taken over the directory. It knows no mark, so it must not list a drained instance.
            if error.code != "invalid_request" or self._failure is not None or self._was_drained:
                raise
        self._has_state = False
        return None

    async def _put_unless_replaced(self, entry: Entry) -> Fields | None:
        """Does the same as `_put_with_state` for an instance without a state key.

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
                return {"token": records[0]["create_revision"]}
            if lease not in self._own_leases:
                raise self._removed()
            # A store from a backup has the key under an earlier lease of this process, which is no replacement.
            condition = {"lease": lease}
