"""A worker's lease, and the jobs that it holds under it. The server decides what follows from an attempt."""

import traceback
from typing import Any

from .._client import Client
from .._errors import Error, GiveUp, Lost, Wait
from .._times import encode_duration, lease_clock
from .._values import Fields, decode_value
from . import queues, transactions
from .leases import Lease
from .outages import log

# The server stores less.
_ERROR_CHARACTERS_MAX = 2000


class WorkerLease(Lease):
    def __init__(self, client: Client, queue: str, worker: Fields, requested_at: float) -> None:
        path = f"{queues.path(queue)}/workers/{worker['worker']}"
        super().__init__(client, f"the worker of {queue!r}", path, worker["ttl_ms"], requested_at)
        self.queue = queue
        self.claims: dict[str, Claim] = {}

    async def renew(self) -> None:
        claims = self.claims.copy()
        answer = await self.send_renewal(f"{self.path}/renew", {"claims": list(claims)})
        for token in claims.keys() & {*answer["cancelled"], *answer["lost"]}:
            claims[token].is_lost = True

    async def complete(self, claims: list["Claim"]) -> None:
        """Completes jobs in one request. If that fails, no renewal lists them, so they run again."""
        left = {claim.token: claim for claim in claims}
        try:
            while left and not self.scope.is_over():
                first, *others = left
                try:
                    await self.client.write("POST", f"{self.path}/complete", {"claim": first, "also": others})
                    return
                except Lost as error:
                    log.info("%s was cancelled, or has lost its claim", left.pop(error.details["claim"]))
        except Error as failure:
            for claim in left.values():
                log.warning("cannot report the end of %s, so it may run again: %s", claim, failure)
        finally:
            for claim in claims:
                self.claims.pop(claim.token, None)


class Claim:
    def __init__(self, lease: WorkerLease, job: Fields) -> None:
        self.id: str = job["id"]
        self.value = decode_value(job)
        self.attempt: int = job["attempt"]
        self.due: float = job["due"] / 1000
        self.is_lost = False
        self.lease = lease
        self.token: str = job["claim"]
        self._deadline: float = lease_clock() + job["time_limit_ms"] / 1000
        self._has_ended = False
        lease.claims[self.token] = self

    def __str__(self) -> str:
        return f"attempt {self.attempt} of the job {self.id!r} in {self.lease.queue!r}"

    def time_left(self) -> float:
        return self._deadline - lease_clock()

    def is_held(self) -> bool:
        return self._may_complete() and self.lease.is_alive()

    async def complete(self, function: transactions.Function | None) -> Any:
        self._check_may_complete()
        if function is not None:
            return await transactions.run_with(self.lease.client, function, self._commit)
        await self._commit([], [])
        return None

    def end_as_success(self) -> bool:
        """Returns whether the attempt was still open. Its lease then has to complete it."""
        is_open = not self._has_ended and self.time_left() > 0
        self._has_ended |= is_open
        return is_open

    async def finish(self, error: BaseException | None) -> None:
        """Reports any other end. If that fails, no renewal lists the job, so it runs again."""
        if self.lease.scope.is_over():
            return
        try:
            if not self._has_ended:
                self._has_ended = True
                await self._report(error)
            elif error is not None:
                log.warning("%s has raised an exception after its end", self, exc_info=error)
        except Lost:
            log.info("%s was cancelled, or has lost its claim", self)
        except Error as failure:
            log.warning("cannot report the end of %s, so it may run again: %s", self, failure)
        finally:
            self.lease.claims.pop(self.token, None)

    async def _report(self, error: BaseException | None) -> None:
        if error is None or self.time_left() <= 0:
            log.warning("%s has exceeded its time limit", self)
            await self._send("fail", error="the attempt has exceeded its time limit")
        elif isinstance(error, Wait):
            await self._send("wait", after=encode_duration(error.after))
        elif isinstance(error, GiveUp):
            log.warning("%s has given up: %s", self, error)
            await self._send("give_up", error=_shorten(str(error)))
        else:
            log.warning("%s has failed", self, exc_info=error)
            await self._send("fail", error=_shorten("".join(traceback.format_exception_only(error))))

    async def _commit(self, compares: list[Fields], steps: list[Fields]) -> bool:
        self._check_may_complete()
        try:
            answer = await self._send("complete", compare=compares, success=steps)
        except Lost:
            self.is_lost = True
            raise
        self._has_ended = bool(answer["succeeded"])
        return self._has_ended

    async def _send(self, action: str, **fields: object) -> Fields:
        return await self.lease.client.write("POST", f"{self.lease.path}/{action}", {"claim": self.token, **fields})

    def _may_complete(self) -> bool:
        """Late renewals do not count here: an outage extends the lease, and the server fences the completion."""
        return not (self._has_ended or self.is_lost or self.lease.scope.is_over()) and self.time_left() > 0

    def _check_may_complete(self) -> None:
        if not self._may_complete():
            raise Lost("condition_failed", f"{self} is complete, cancelled, lost or past its time limit")


def _shorten(error: str) -> str:
    return error.strip()[:_ERROR_CHARACTERS_MAX].encode(errors="replace").decode()
