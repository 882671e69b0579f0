"""Jobs as messages: the rules of their claims, and what a consumer gets for one."""

from collections.abc import Callable
from typing import NamedTuple, Protocol

from kombu import Message

from .._drivers.threads import Threads
from .._operations import ends
from .._operations.claimer import Rules
from .._operations.claims import Claim
from .._times import LONGEST_SECONDS
from . import _envelopes, _redelivery
from ._revocations import has_worker

_ATTEMPTS = 100
_LATER_FORMAT = "the message has a later format: upgrade the package concord-kv, and retry the job"


class Delivery(NamedTuple):
    message: Message
    # A broadcast has none.
    claim: Claim | None
    # The id of its task, if that is revoked.
    revoked: list[str]


class Sink(Protocol):
    """A consumer. The threads of its feeds call it."""

    queue: str

    def decode(self, value: object) -> Message: ...

    def offer(self, deliveries: list[Delivery]) -> None: ...

    def take_back(self) -> list[Claim]: ...

    def fail(self, error: Exception) -> None: ...


def rules(name: str, ttl: float) -> Rules:
    """Retries and time limits are Celery's."""
    return Rules(name, _ATTEMPTS, (0, 0), LONGEST_SECONDS, ttl)


async def without_crashes(claims: list[Claim]) -> list[Claim]:
    """Returns the claims that can be delivered. The others come again as new jobs, or are dead."""
    deliverable = []
    for claim in claims:
        if _envelopes.is_of_later_release(claim.value):
            await ends.report(Threads(), claim, ends.death(_LATER_FORMAT))
        elif not (_redelivery.has_crashed(claim) and await _redelivery.requeue(claim, keeps_place=True)):
            deliverable.append(claim)
    return deliverable


def message_of(claim: Claim, decode: Callable[[object], Message]) -> Message:
    message = decode(claim.value)
    if message.delivery_info.get("redelivered") or _redelivery.has_crashed(claim):
        message.delivery_info["redelivered"] = True
        message.properties[_envelopes.START_PROPERTY] = _redelivery.start_name(claim)
    if has_worker():
        message.properties[_envelopes.CLAIM_PROPERTY] = f"{claim.lease.path} {claim.token}"
        message.properties[_envelopes.DUE_PROPERTY] = claim.due
    return message
