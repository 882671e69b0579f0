"""Renews the lease of a guard or a worker, and knows until when it is certainly alive."""

from abc import ABC, abstractmethod

from .._client import Client
from .._drivers import Driver
from .._errors import Error, NotFound
from .._log import log
from .._times import steady_clock
from .._transport.messages import Request
from .._transport.scope import Scope
from .._values import Fields
from .outages import Outage

# The holder must notice a loss first, although the store's clock can run fast.
_TRUSTED_PART = 0.9


class Lease(ABC):
    def __init__(self, client: Client, keeper: Driver, name: str, path: str, ttl_ms: int, requested_at: float) -> None:
        """The driver `keeper` runs the renewals."""
        self.client = client
        self.name = name
        self.path = path
        self.ttl = ttl_ms / 1000
        self.scope = Scope(keeper)
        self._keeper = keeper
        self._renewed_at = requested_at
        self._is_released = False

    @abstractmethod
    async def renew(self) -> None:
        """Sends a `renewal` with the keeper."""

    def start(self) -> None:
        self.register()
        self._keeper.spawn(self._keep_alive(), "concord-lease")

    def register(self) -> None:
        """Makes the lease end with its handle. Unlike `start`, it leaves the renewals to the caller."""
        self.client.pool().leases.add(self)

    def is_alive(self) -> bool:
        """Reads the clock, because the renewals may not have been able to run."""
        return not self.scope.is_over() and steady_clock() < self.trusted_until()

    def trusted_until(self) -> float:
        return self._renewed_at + self.ttl * _TRUSTED_PART

    def next_renewal(self) -> float:
        return self._renewed_at + self.ttl / 3

    def renewal(self, path: str, body: Fields) -> Request:
        # The timeout leaves time to try other endpoints before the lease ends.
        timeout = min(self.client.settings.timeout, self.ttl / 2)
        return Request("POST", path, body, is_urgent=True, timeout=timeout, outlasts_throttling=True)

    async def release(self, timeout: float | None = None) -> bool:
        """Returns false if the store says that it held nothing any more. Without a timeout, it waits only briefly."""
        return await self.client.release([self], timeout)

    def end(self) -> bool:
        if self._is_released or self.scope.is_inherited():
            return False
        self._is_released = True
        self.scope.end()
        self.client.pool().leases.discard(self)
        return True

    async def revoke(self, driver: Driver, timeout: float) -> bool:
        request = Request(
            "DELETE",
            self.path,
            is_write=True,
            is_urgent=True,
            timeout=timeout,
            outlasts_throttling=True,
            outlasts_close=True,
        )
        try:
            answer = await self.client.call(request, driver=driver).run()
        except NotFound:
            return False
        except Error as error:
            log.warning("cannot release %s, so it ends with its TTL: %s", self.name, error)
            return True
        return answer.get("keys") != 0

    async def try_renewal(self) -> Error | None:
        """Returns an error after which another attempt can succeed."""
        requested_at = steady_clock()
        try:
            await self.renew()
        except Error as error:
            if error.code not in ("lease_not_found", "closed"):
                return error
            self.scope.end()
        else:
            self._renewed_at = max(self._renewed_at, requested_at)
        return None

    async def _keep_alive(self) -> None:
        outage = Outage(self.scope.pause, f"the renewal of {self.name}")
        while True:
            await self.scope.pause(self.next_renewal() - steady_clock())
            if self.scope.is_over():
                return
            if error := await self.try_renewal():
                await outage.pause(error)
            else:
                outage.end()
