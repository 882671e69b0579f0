"""Renews the lease of a guard or a worker, and knows until when it is certainly alive."""

from abc import ABC, abstractmethod

from .._client import Client
from .._errors import Error, NotFound
from .._times import lease_clock
from .._transport.messages import Request
from .._transport.scope import Scope
from .._values import Fields
from .outages import Outage, log

# The holder must notice a loss first, although the store's clock can run fast.
_TRUSTED_PART = 0.9
# An exception that is under way, such as Ctrl-C, waits at most this long for a release.
_HURRIED_SECONDS = 2


class Lease(ABC):
    def __init__(self, client: Client, name: str, path: str, ttl_ms: int, requested_at: float) -> None:
        self.client = client
        self.name = name
        self.path = path
        self.scope = Scope(client.driver)
        self._ttl = ttl_ms / 1000
        self._renewed_at = requested_at
        self._is_revoked = False

    @abstractmethod
    async def renew(self) -> None:
        """Calls `send_renewal`."""

    def start(self) -> None:
        self.client.pool().releases.add(self.abandon)
        self.client.driver.spawn(self._keep_alive(), "concord-lease")

    def is_alive(self) -> bool:
        """Reads the clock, because the renewals may not have been able to run."""
        return not self.scope.is_over() and lease_clock() < self._renewed_at + self._ttl * _TRUSTED_PART

    async def send_renewal(self, path: str, body: Fields) -> Fields:
        # The timeout leaves time to try other endpoints before the lease ends.
        timeout = min(self.client.settings.timeout, self._ttl / 2)
        return await self.client.send(Request("POST", path, body, is_urgent=True, timeout=timeout), self.scope)

    async def revoke(self, timeout: float) -> bool:
        """Ends the lease. Returns false if the store says that it held nothing any more."""
        if self._is_revoked or self.scope.is_inherited():
            return False
        self._is_revoked = True
        self.scope.end()
        self.client.pool().releases.discard(self.abandon)
        return await self.client.driver.shield(self._send_revocation(timeout))

    async def abandon(self) -> None:
        await self.revoke(min(self.client.settings.timeout, _HURRIED_SECONDS))

    async def _send_revocation(self, timeout: float) -> bool:
        request = Request("DELETE", self.path, is_write=True, is_urgent=True, timeout=timeout)
        try:
            answer = await self.client.send(request)
        except NotFound:
            return False
        except Error as error:
            log.warning("cannot release %s, so it ends with its TTL: %s", self.name, error)
            return True
        return answer.get("keys") != 0

    async def _keep_alive(self) -> None:
        outage = Outage(self.scope, f"the renewal of {self.name}")
        while True:
            await self.scope.pause(self._renewed_at + self._ttl / 3 - lease_clock())
            if self.scope.is_over():
                return
            requested_at = lease_clock()
            try:
                await self.renew()
            except Error as error:
                if error.code in ("lease_not_found", "closed"):
                    self.scope.end()
                else:
                    await outage.pause(error)
            else:
                self._renewed_at = requested_at
                outage.end()
