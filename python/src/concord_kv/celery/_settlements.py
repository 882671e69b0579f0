"""Reports acknowledgements and rejections in the background, so that they never block the event loop."""

import atexit
import os
import threading
import weakref
from typing import NamedTuple

from .._client import Client
from .._drivers import Channel
from .._drivers.threads import Threads
from .._operations import ends
from .._operations.claims import Claim
from .._operations.ends import Completions
from . import _redelivery


class _Return(NamedTuple):
    # A redelivery has one. Others are of one lease.
    claims: list[Claim]
    is_redelivery: bool
    keeps_place: bool


class Settlements:
    """The claims of its channel bound it."""

    def __init__(self, client: Client) -> None:
        self._timeout = client.settings.timeout
        self._pid = os.getpid()
        self._driver = Threads()
        self._changed = threading.Condition()
        self._pending = 0
        self._completions = Completions(self._note_reported)
        # `None` ends the thread.
        self._returns: Channel[_Return | None] = self._driver.channel()
        self._driver.spawn(self._completions.run(), "concord-completions")
        self._driver.spawn(self._return_jobs(), "concord-requeue")
        _all.add(self)

    def complete(self, claim: Claim) -> None:
        self._note_pending()
        self._completions.add(claim)

    def requeue(self, claim: Claim, keeps_place: bool) -> None:
        self._note_pending()
        self._returns.put_nowait(_Return([claim], is_redelivery=True, keeps_place=keeps_place))

    def give_back(self, claims: list[Claim]) -> None:
        """Returns jobs of one lease that no consumer has seen."""
        self._note_pending(len(claims))
        self._returns.put_nowait(_Return(claims, is_redelivery=False, keeps_place=True))

    def flush(self) -> None:
        """Waits for all reports, but not beyond a timeout without progress."""
        if self._pid != os.getpid():
            return
        with self._changed:
            while self._pending and self._changed.wait(self._timeout):
                pass

    def close(self) -> None:
        _all.discard(self)
        self.flush()
        self._completions.close()
        self._returns.put_nowait(None)

    def _note_pending(self, count: int = 1) -> None:
        with self._changed:
            self._pending += count

    def _note_reported(self, claims: list[Claim]) -> None:
        with self._changed:
            self._pending -= len(claims)
            self._changed.notify_all()

    async def _return_jobs(self) -> None:
        while (job := await self._returns.get()) and self._pid == os.getpid():
            try:
                await self._return(job)
            finally:
                self._note_reported(job.claims)

    async def _return(self, job: _Return) -> None:
        claim = job.claims[0]
        if claim.lease.scope.is_over():
            return
        if not job.is_redelivery:
            await _redelivery.give_back(job.claims)
        elif not await _redelivery.requeue(claim, job.keeps_place):
            await ends.report(self._driver, claim, ends.snooze(0))


_all: weakref.WeakSet[Settlements] = weakref.WeakSet()


@atexit.register
def _flush_at_exit() -> None:
    """It runs before the leases are revoked, because it is registered later."""
    for settlements in list(_all):
        settlements.flush()
