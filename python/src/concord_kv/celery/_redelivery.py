"""Returns a message to its queue as a new job, and makes a task dead that keeps killing its process.

The store counts a crash for all jobs of a lost worker, also for those that were only prefetched. A new job has no
crashes. In their place, a redelivered task has a key while it runs. If that key is left, its start was lost.
Tasks that have lost several starts run in smaller groups, and at last alone, so that only the one at fault dies.
"""

import random
from collections.abc import Callable

from .._client import Client
from .._errors import Error, Lost
from .._log import log
from .._names import escape_name
from .._operations import ends, keys
from .._operations.claims import Claim
from .._operations.outages import Outage
from .._values import Fields
from . import _envelopes
from ._store import PREFIX, commit, encode_ttl

# The first start of a task is not recorded, so this allows five.
_LOST_STARTS_MAX = 4
# By their lost starts, how many suspects a channel holds at once.
_GROUP_SIZES = {2: 4, 3: 1}
# A suspect that does not fit returns to its queue for this long, so that another worker can take it.
_SUSPECT_PAUSE_SECONDS = (0.5, 3)
_START_TTL = encode_ttl(7 * 86400)
_DEATH = f"has lost its process {_LOST_STARTS_MAX} times after a redelivery"


def start_name(claim: Claim) -> str:
    return escape_name(f"{claim.lease.queue}:{claim.id}")


def _start_key(name: str) -> str:
    return f"{PREFIX}started:{escape_name(name)}"


def record_start(client: Client, name: str) -> None:
    _record(client, {"put": {"key": _start_key(name), "value": None, "ttl": _START_TTL}})


def record_end(client: Client, name: str) -> None:
    _record(client, {"delete": {"key": _start_key(name)}})


def _record(client: Client, step: Fields) -> None:
    try:
        commit(client, {"success": [step]})
    except Error as error:
        # A full store must not keep its tasks from running.
        log.warning("cannot record the start or the end of a redelivered task: %s", error)


def has_crashed(claim: Claim) -> bool:
    """A consumer never reports a failure, so only the loss of one counts an attempt."""
    return claim.attempt > 1


class Suspects:
    """The tasks of a channel that have lost their process repeatedly."""

    def __init__(self) -> None:
        self._group_sizes: dict[Claim, int] = {}

    async def admit(self, claim: Claim) -> bool:
        """Returns false if the job is back in its queue, because it must not run beside the suspects that are held."""
        size = _GROUP_SIZES.get(claim.value["lost_starts"]) if _envelopes.is_envelope(claim.value) else None
        if size is None:
            return True
        self._group_sizes = {it: most for it, most in self._group_sizes.items() if it.token in it.lease.claims}
        if len(self._group_sizes) < min([size, *self._group_sizes.values()]):
            self._group_sizes[claim] = size
            return True
        await ends.report(claim.lease.client.driver, claim, ends.snooze(random.uniform(*_SUSPECT_PAUSE_SECONDS)))
        return False


async def give_back(claims: list[Claim]) -> None:
    """Returns jobs of one lease that no consumer has seen. They keep their position, which a snooze would lose."""
    plain = [claim for claim in claims if _envelopes.is_envelope(claim.value) and not has_crashed(claim)]
    if plain and await _enqueue_again(plain):
        claims = [claim for claim in claims if claim not in plain]
    elif len(plain) > 1:
        # One of them may have been cancelled.
        for claim in claims:
            await give_back([claim])
        return
    for claim in claims:
        await ends.report(claim.lease.client.driver, claim, ends.snooze(0))


async def _enqueue_again(claims: list[Claim]) -> bool:
    lease = claims[0].lease
    jobs = [{"enqueue": {"queue": lease.queue, "value": it.value, "at": round(it.due * 1000)}} for it in claims]
    body = {"claim": claims[0].token, "also": [claim.token for claim in claims[1:]], "success": jobs}
    try:
        if not lease.scope.is_over():
            await lease.send_end(lease.client.driver, "complete", body, claims[0].may_last)
    except Error as error:
        if not error.may_have_written:
            return False
    for claim in claims:
        claim.forget()
    return True


async def requeue(claim: Claim, keeps_place: bool) -> bool:
    """Returns false if the claim continues, because the store has refused the new job."""
    lease = claim.lease
    driver = lease.client.driver
    if not _envelopes.is_envelope(claim.value):
        return False

    def goes_on() -> bool:
        return claim.may_last() and not lease.scope.is_over()

    try:
        start_key = _start_key(start_name(claim))
        lost_starts = claim.value["lost_starts"] + await _was_running(claim, start_key, goes_on)
        if lost_starts >= _LOST_STARTS_MAX:
            headers = _envelopes.decode(claim.value, None, 0).headers
            cause = f"the task {headers.get('task')}[{headers.get('id')}] {_DEATH}"
            log.error("the job %r in %r is dead: %r", claim.id, lease.queue, cause)
            await ends.report(driver, claim, ends.death(cause))
            return True
        job: Fields = {"queue": lease.queue, "value": {**claim.value, "redelivered": True, "lost_starts": lost_starts}}
        if keeps_place:
            job["at"] = round(claim.due * 1000)
        body = {"claim": claim.token, "success": [{"enqueue": job}, {"delete": {"key": start_key}}]}
        await lease.send_end(driver, "complete", body, goes_on)
    except Lost:
        pass
    except Error as error:
        if not error.may_have_written and goes_on():
            return False
    # If the store still has the claim, it returns the job by itself.
    claim.forget()
    return True


async def _was_running(claim: Claim, start_key: str, goes_on: Callable[[], bool]) -> bool:
    if not claim.value.get("redelivered"):
        return False
    client = claim.lease.client
    outage = Outage(client.driver.sleep, str(claim))
    return await outage.outlast(lambda: keys.find(client, start_key), goes_on) is not None
