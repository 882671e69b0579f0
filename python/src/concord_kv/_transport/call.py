"""One request with its retries. All attempts of a write have one id. The error says whether one may have arrived."""

import os
import random
import ssl
import time

from .._errors import Error, OutcomeUnknown, Unavailable
from .._values import Fields
from .connection import Endpoint, Timeouts
from .messages import Request, Response
from .pool import REQUESTS_MAX, Pool
from .scope import Scope

# After this silence, the next endpoint is tried. It doubles when all were silent, so a slow request still succeeds.
_SILENCE_SECONDS = 2
_PAUSE_SECONDS_MAX = 0.25
# The server is in order, and asks for fewer requests.
_THROTTLED = ("overloaded", "rate_limited")
# These can arise before the store looks up the write id, so they say nothing about an earlier attempt.
_BEFORE_THE_STORE = ("unauthorized", "forbidden", "unsupported", "bad_response", "open_failed", "closed")


class Call:
    # That of the last attempt.
    response: Response

    def __init__(self, pool: Pool, request: Request, timeout: float, scope: Scope | None) -> None:
        self._pool = pool
        self._request = request
        self._scope = scope
        self._timeout = timeout
        self._deadline = time.monotonic() + timeout + request.wait
        self._write_id: str | None = None
        # The attempts that were sent, and are not known to have written nothing.
        self._open_writes = 0
        # The last failure at each endpoint.
        self._causes: dict[str, str] = {}
        self._failures = 0
        self._silences = 0

    async def run(self) -> Fields:
        """Returns the data of the answer."""
        if self._request.wait or self._request.is_urgent:
            return await self._repeat()
        if not await self._pool.requests.acquire(self._timeout):
            raise Unavailable("timeout", f"{REQUESTS_MAX} other calls of this handle were under way until the timeout")
        try:
            return await self._repeat()
        finally:
            self._pool.requests.release()

    async def _repeat(self) -> Fields:
        while True:
            endpoint = self._pool.endpoint
            try:
                return await self._attempt(endpoint)
            except (OSError, Unavailable, OutcomeUnknown) as failure:
                if type(failure) is TimeoutError and failure.errno is None:
                    # The application has raised it, in a handler of SIGALRM.
                    raise
                if not await self._prepare_retry(endpoint, failure):
                    raise self._give_up(endpoint, failure) from failure
            except Error as error:
                if self._open_writes and error.code in _BEFORE_THE_STORE:
                    raise self._give_up(endpoint, error) from error
                raise

    async def _attempt(self, endpoint: Endpoint) -> Fields:
        request = self._request
        timeouts = Timeouts(self._deadline, self._silence(endpoint))
        self._check_open()
        connection = await self._pool.take(endpoint, request, timeouts)
        try:
            if self._scope:
                self._scope.connection = connection
                self._check_open()
            headers = endpoint.headers
            if request.is_write:
                self._write_id = self._write_id or await self._pool.write_ids.next(endpoint, connection, timeouts)
                headers += f"x-concord-write-id: {self._write_id}\r\n"
                self._open_writes += 1
            timeouts.silence += request.wait
            self.response = await connection.exchange(request.encode(endpoint.base_path, headers), timeouts)
        finally:
            if self._scope:
                self._scope.connection = None
            self._pool.give_back(endpoint, connection)
        try:
            return self.response.data()
        except Error as error:
            if request.is_write and not error.may_have_written:
                self._open_writes -= 1
            raise

    def _silence(self, endpoint: Endpoint) -> float:
        if not endpoint.is_remote:
            return self._timeout
        rounds = self._silences // len(self._pool.endpoints)
        return min(_SILENCE_SECONDS, self._timeout / 3) * 2.0**rounds

    def _is_abandoned(self) -> bool:
        return self._pool.is_closed or self._pool.pid != os.getpid() or bool(self._scope and self._scope.is_over())

    def _check_open(self) -> None:
        if self._is_abandoned():
            is_inherited = self._pool.pid != os.getpid() or (self._scope and self._scope.is_inherited())
            raise Error("closed", "the call belongs to the parent process" if is_inherited else "the handle is closed")

    async def _prepare_retry(self, endpoint: Endpoint, failure: Exception) -> bool:
        """Changes the endpoint and pauses. Returns whether another attempt can help."""
        if self._is_abandoned():
            # The endpoint is not at fault. The next attempt reports the cause.
            return True
        if isinstance(failure, Error) and failure.code in _THROTTLED and not self._open_writes:
            return False
        self._causes[endpoint.name] = str(failure)
        self._pool.fail_over(endpoint)
        self._failures += 1
        self._silences += isinstance(failure, TimeoutError)
        rounds = self._failures // len(self._pool.endpoints)
        is_forgotten = isinstance(failure, Error) and failure.details.get("reason") == "forgotten"
        is_untrusted = isinstance(failure, ssl.SSLCertVerificationError) and len(self._pool.endpoints) == 1
        if is_forgotten or is_untrusted or self._request.wait:
            return False
        pause = min(0.005 * rounds**2, _PAUSE_SECONDS_MAX) * random.uniform(0.5, 1)
        await self._pool.driver.sleep(max(min(pause, self._deadline - time.monotonic()), 0))
        return time.monotonic() < self._deadline

    def _give_up(self, endpoint: Endpoint, failure: Exception) -> Error:
        self._causes[endpoint.name] = str(failure)
        causes = "; ".join(f"{name}: {cause}" for name, cause in self._causes.items())
        if self._silences and endpoint.is_remote:
            causes += " (a node is also silent while it waits for a quorum)"
        if self._open_writes:
            details = failure.details if isinstance(failure, OutcomeUnknown) else None
            return OutcomeUnknown("outcome_unknown", f"the write may have been applied; {causes}", details)
        if isinstance(failure, Unavailable):
            return Unavailable(failure.code, failure.message, failure.details)
        code = "timeout" if isinstance(failure, TimeoutError) else "unreachable"
        return Unavailable(code, f"no answer from {causes}")
