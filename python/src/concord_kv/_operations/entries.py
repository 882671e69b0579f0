"""An instance of a service under one lease: its renewals, and what the history says about its end."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal
from urllib.parse import urlencode

from .._client import Client
from .._errors import Unavailable
from .._transport.messages import Request
from .._transport.scope import Scope
from .._values import Fields
from . import services
from .leases import Lease

State = Literal["serving", "failing", "drained"]


@dataclass(frozen=True, slots=True)
class Subject:
    """What all entries of a registration have in common."""

    service: str
    instance: str
    name: str
    path: str
    key: str
    # Returns the fields `state` and `cause` that the program has set.
    wanted: Callable[[], Fields]


class Entry(Lease):
    """It is registered from `accept` on."""

    def __init__(self, client: Client, subject: Subject, lease: Fields, requested_at: float) -> None:
        # A program whose loop hangs serves nothing, so the driver of the handle renews its instances.
        super().__init__(client, client.driver, subject.name, f"/leases/{lease['id']}", lease["ttl_ms"], requested_at)
        self.lease_id: int = lease["id"]
        self.token = 0
        self.state: State = "serving"
        # Without one, the instance is only its listing.
        self.state_key: str | None = None
        self.was_listed = False
        # False while a change may have arrived whose answer has not.
        self.is_confirmed = True
        self._subject = subject
        # The entry has existed at this revision or later.
        self._seen_revision = 0
        self._answered_revision = 0
        # Rises at the start and at the end of each `change`.
        self._changes = 0

    def accept(self, answer: Fields) -> None:
        if "state" in answer:
            self.state_key = services.state_key(self._subject.service, self._subject.instance, self.lease_id)
        self._seen_revision = self._answered_revision = answer["token"]
        self._adopt(answer)

    async def renew(self) -> None:
        # A renewal that overlaps a change may have undone it, and its answer may be the older one.
        for _ in range(2):
            changes = self._changes
            call = self.client.call(self._next_renewal(), self.scope)
            answer = await call.run()
            # The key can end between the check of a renewal and its answer. So only the previous revision is certain.
            self._seen_revision = self._answered_revision
            self._answered_revision = call.response.revision() or self._answered_revision
            if changes == self._changes:
                self._adopt(answer)
                return

    async def change(self, fields: Fields) -> int:
        """Sets the state or the value of an entry with a state key, and returns the revision."""
        body = {"lease": self.lease_id, **fields}
        call = self.client.call(Request("POST", f"{self._subject.path}/update", body, is_write=True))
        self._changes += 1
        self.is_confirmed = False
        try:
            self._adopt(await call.run())
        finally:
            self._changes += 1
        return call.response.required_revision()

    async def find_end(self, scope: Scope) -> str | None:
        """Returns the kind of the change that has ended the entry, or `None` if the history has none."""
        key = self.state_key or self._subject.key
        present = await read_key(self.client, key, scope)
        found = present["results"][key]
        if found is not None and found.get("lease") == self.lease_id:
            raise Unavailable("timeout", "its lease has ended, but the store still has its key")
        changes = await self._history(key, present["revision"], scope)
        end = next((change.kind for change in changes if change.lease != self.lease_id), None)
        if self.state_key is None or end != "expire":
            return end
        # The state key outlasts a removal of the listing until the next renewal, which may never have come. Only a
        # drain or a failure changes both keys together.
        own_revisions = {change.revision for change in changes}
        for change in await self._history(self._subject.key, present["revision"], scope):
            has_left = change.previous_lease == self.lease_id and change.lease != self.lease_id
            if has_left and change.revision not in own_revisions:
                return change.kind
        return end

    def _next_renewal(self) -> Request:
        wanted = self._subject.wanted()
        if self.state == wanted["state"] == "serving":
            return self.renewal(f"{self._subject.path}/keep_alive", {"lease": self.lease_id})
        # This corrects a change that was lost. If the store refuses a failure, the lease expires, which unlists too.
        return self.renewal(f"{self._subject.path}/update", {"lease": self.lease_id, **wanted})

    def _adopt(self, answer: Fields) -> None:
        # A store from a backup has the key with another token.
        self.token = answer["token"]
        self.state = answer.get("state", "serving")
        self.is_confirmed = True
        self.was_listed |= self.state == "serving"

    async def _history(self, key: str, last_revision: int, scope: Scope) -> list["_Change"]:
        query: Fields = {"key": key, "wait": "100ms", "after": self._seen_revision, "with_previous": "true"}
        revision = self._seen_revision
        changes: list[_Change] = []
        while revision < last_revision:
            page = await self.client.send(Request("GET", f"/watch?{urlencode(query)}"), scope)
            for event in page["events"]:
                previous = event.get("previous") or {}
                changes.append(
                    _Change(event["event"], event["mod_revision"], event.get("lease"), previous.get("lease"))
                )
            query["after"] = page["position"]
            revision = page["revision"]
        return changes


@dataclass(frozen=True, slots=True)
class _Change:
    kind: str
    revision: int
    lease: int | None
    previous_lease: int | None


async def read_key(client: Client, key: str, scope: Scope) -> Fields:
    return await client.send(Request("POST", "/kv/bulk/get", {"keys": [key]}), scope)
