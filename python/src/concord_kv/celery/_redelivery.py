"""Returns a message to its queue as a new job, and makes a task dead that keeps killing its process.

The store counts a crash for all jobs of a lost worker, also for those that were only prefetched. A new job has no
crashes. In their place, a redelivered task has a key while it runs. If that key is left, its start was lost.
"""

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

# The property of a redelivered message that names its key.
START_PROPERTY = "concord_start"
# The first start of a task is not recorded, so this allows five.
_LOST_STARTS_MAX = 4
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
