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
    claim: Claim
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
        self._returns.put_nowait(_Return(claim, is_redelivery=True, keeps_place=keeps_place))

    def give_back(self, claim: Claim) -> None:
        """Returns a job that no consumer has seen."""
        self._note_pending()
        self._returns.put_nowait(_Return(claim, is_redelivery=False, keeps_place=False))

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

    def _note_pending(self) -> None:
        with self._changed:
            self._pending += 1

    def _note_reported(self, claims: list[Claim]) -> None:
        with self._changed:
            self._pending -= len(claims)
            self._changed.notify_all()

    async def _return_jobs(self) -> None:
        while (job := await self._returns.get()) and self._pid == os.getpid():
            try:
                await self._return(job)
            finally:
                self._note_reported([job.claim])

    async def _return(self, job: _Return) -> None:
        if job.claim.lease.scope.is_over():
            return
        if not (job.is_redelivery and await _redelivery.requeue(job.claim, job.keeps_place)):
            await ends.report(self._driver, job.claim, ends.snooze(0))


_all: weakref.WeakSet[Settlements] = weakref.WeakSet()


@atexit.register
def _flush_at_exit() -> None:
    """It runs before the leases are revoked, because it is registered later."""
    for settlements in list(_all):
        settlements.flush()
