"""Runs the due jobs one after another, for a test or a script."""

from .._client import Client
from .._errors import Lost, Snooze
from .._operations import ends
from .._operations.claimer import Claimer
from .._operations.claims import Claim
from . import attempts
from .handlers import Handler, Options


async def run_until_idle(client: Client, handlers: list[tuple[Options, Handler]]) -> int:
    """Returns the number of attempts."""
    workers = [(Claimer(client, options.rules), options, handler) for options, handler in handlers]
    count = 0
    timeout = None
    try:
        # A job can enqueue one for any other queue.
        is_idle = False
        while not is_idle:
            before = count
            for claimer, options, handler in workers:
                for claim in await claimer.claim_due(1):
                    await _run(client, claim, options, handler)
                    count += 1
                    if claim.is_lost:
                        await _free_id(client, claim)
            is_idle = count == before
        timeout = client.settings.timeout
    finally:
        await client.release([claimer.lease for claimer, _, _ in workers if claimer.lease], timeout)
    return count


async def _run(client: Client, claim: Claim, options: Options, handler: Handler) -> None:
    error = await handler.call(claim, is_inline=True)
    if isinstance(error, KeyboardInterrupt) or (error is not None and claim.lease.scope.is_inherited()):
        raise error
    end = attempts.conclude(claim, error, options.rules.attempts)
    if end:
        await ends.report(client.driver, claim, end)
    claim.forget()
    if end is ends.OVERRUN:
        raise Lost("condition_failed", f"{claim} has exceeded its time limit") from error
    if error is not None and not isinstance(error, Snooze):
        raise error


async def _free_id(client: Client, claim: Claim) -> None:
    """After a cancellation, a job with the same id waits until two renewals show that the attempt has ended."""
    for _ in range(2):
        if not claim.lease.scope.is_over():
            await claim.lease.check_claims(client.driver, claim.lease.scope)
