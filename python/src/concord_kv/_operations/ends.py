"""Reports the ends of attempts, for as long as their claims last.

If a report fails for good, no renewal lists its claim any more. The job then runs again.
"""

from collections.abc import Callable
from typing import NamedTuple

from .._drivers import Channel, Driver
from .._drivers.threads import Threads
from .._errors import Error, Lost, is_forgotten
from .._log import log
from .._times import encode_duration
from .._values import Fields
from .claims import Claim, WorkerLease

# The server stores less.
_ERROR_CHARACTERS_MAX = 2000
_BATCH_CLAIMS_MAX = 128


class End(NamedTuple):
    action: str
    fields: Fields


SUCCESS = End("complete", {})
OVERRUN = End("fail", {"error": "the attempt has exceeded its time limit"})


def failure(error: str) -> End:
    return End("fail", {"error": _shorten(error)})


def death(error: str) -> End:
    return End("give_up", {"error": _shorten(error)})


def snooze(seconds: float) -> End:
    return End("wait", {"after": encode_duration(seconds)})


def _shorten(error: str) -> str:
    return error.strip()[:_ERROR_CHARACTERS_MAX].encode(errors="replace").decode()


async def report(driver: Driver, claim: Claim, end: End) -> None:
    # The store ends an overrun by itself, so that report needs only one call.
    goes_on = (lambda: False) if end is OVERRUN else claim.may_last
    try:
        if not claim.lease.scope.is_over():
            await _send(driver, claim.lease, end.action, {"claim": claim.token, **end.fields}, goes_on)
    except Lost:
        claim.is_lost = True
        if end is not OVERRUN:
            _log_loss(claim)
    except Error as error:
        if end.action == "wait" and error.code == "invalid_request":
            # Otherwise the job would repeat without end, because no attempt counts.
            log.error("%s has failed, because the store has refused its pause: %s", claim, error)
            await report(driver, claim, failure(str(error)))
        else:
            _log_failure(claim, error)
    finally:
        claim.forget()


async def _send(driver: Driver, lease: WorkerLease, action: str, body: Fields, goes_on: Callable[[], bool]) -> None:
    while True:
        try:
            await lease.send_end(driver, action, body, goes_on)
            return
        except Error as error:
            # An attempt has only one end, so a new write id is safe.
            if not is_forgotten(error) or lease.scope.is_over() or not goes_on():
                raise


def _log_loss(claim: Claim) -> None:
    log.info("%s was cancelled, or has lost its claim", claim)


def _log_failure(claim: Claim, error: object) -> None:
    log.warning("cannot report the end of %s, so it may run again: %s", claim, error)


class Completions:
    """Completes the jobs that have succeeded, as many in one request as have ended since the last one.

    It runs in a thread, also under asyncio. So a job that blocks the loop cannot make finished ones exceed their limit.
    """

    def __init__(self, on_reported: Callable[[list[Claim]], None]) -> None:
        self.driver = Threads()
        self._on_reported = on_reported
        # Its user bounds it. `None` ends it.
        self._claims: Channel[Claim | None] = self.driver.channel()

    def add(self, claim: Claim) -> None:
        self._claims.put_nowait(claim)

    def close(self) -> None:
        self._claims.put_nowait(None)

    async def run(self) -> None:
        while await self._complete_batch():
            pass

    async def _complete_batch(self) -> bool:
        batch = [await self._claims.get()]
        while len(batch) < _BATCH_CLAIMS_MAX and not self._claims.empty():
            batch.append(await self._claims.get())
        claims = [claim for claim in batch if claim]
        if any(claim.lease.scope.is_inherited() for claim in claims):
            return False
        try:
            for lease in {claim.lease for claim in claims}:
                await self._complete(lease, {claim.token: claim for claim in claims if claim.lease is lease})
        finally:
            for claim in claims:
                claim.forget()
            self._on_reported(claims)
        return None not in batch

    async def _complete(self, lease: WorkerLease, left: dict[str, Claim]) -> None:
        def goes_on() -> bool:
            return any(claim.may_last() for claim in left.values())

        cause: object = "the lease of its worker has ended"
        while left and not lease.scope.is_over():
            first, *others = left
            try:
                return await _send(self.driver, lease, "complete", {"claim": first, "also": others}, goes_on)
            except Lost as error:
                _log_loss(left.pop(error.details["claim"]))
            except Error as error:
                cause = str(error)
                break
        for claim in left.values():
            _log_failure(claim, cause)
