"""One request with its retries. All attempts of a write have one id. The error says whether one may have arrived.

docs/reference/client-rules.md has the rules. `Client.read` makes its first attempt without a call, and leaves any
failure to one.
"""

import os
import random
import ssl

from .._drivers import Driver
from .._errors import Error, OutcomeUnknown, Unavailable, is_forgotten, is_outdated, is_throttled, retry_after
from .._times import steady_clock
from .._values import Fields
from .connection import Connection, Endpoint, Timeouts
from .credentials import TokenFile
from .messages import Request, Response
from .pool import REQUESTS_MAX, Pool
from .scope import Scope
from .write_ids import READ_POSITION

# After this read timeout, the next endpoint is tried. It doubles when all timed out, so a slow request still succeeds.
_READ_TIMEOUT_SECONDS = 2
_PAUSE_SECONDS_MAX = 0.25
# These can arise before the store looks up the write id, so they say nothing about an earlier attempt.
_BEFORE_THE_STORE = ("unauthorized", "forbidden", "unsupported", "bad_response", "open_failed", "closed")


def first_read_timeout(endpoint: Endpoint, timeout: float) -> float:
    return min(_READ_TIMEOUT_SECONDS, timeout / 3) if endpoint.is_remote else timeout


def token_line(endpoint: Endpoint, token: str) -> str:
    return f"{endpoint.token_header}{token}\r\n"


class Call:
    # Those of the last attempt.
    endpoint: Endpoint
    response: Response

    def __init__(self, pool: Pool, driver: Driver, request: Request, timeout: float, scope: Scope | None) -> None:
        self._pool = pool
        self._driver = driver
        self._request = request
        self._scope = scope
        self._timeout = timeout
        self._write_id = request.write_id
        # The attempts that were sent, and are not known to have written nothing.
        self._open_writes = 0
        # The token that the last attempt had from a file.
        self._token = ""

    async def run(self) -> Fields:
        """Returns the data of the answer. After an error, another run continues with the same write id."""
        request, pool = self._request, self._pool
        began = steady_clock()
        self._start(began, is_probe=request.is_probe or (request.fails_fast and pool.breaker.is_open()))
        if self._is_probe:
            pool.breaker.check_may_probe()
        if request.wait or request.is_urgent:
            return await self.attempt_until_result()
        try:
            if not pool.requests.try_acquire(self, self._deadline):
                await self._wait_for_permit()
            return await self.attempt_until_result()
        finally:
            pool.requests.release(self)

    async def take_over(self, pool: Pool, endpoint: Endpoint, token: str, began: float, failure: Exception) -> bool:
        """Treats the failed attempt of a read as its own first one. Returns the same as `_handle_failure`."""
        # After a fork, the handle has another pool, with which the child would repeat the read of its parent.
        self._pool = pool
        self._token = token
        self._start(began, is_probe=False)
        if isinstance(failure, Error):
            self._note_rejection(failure)
        return await self._handle_failure(endpoint, failure, began)

    async def attempt_until_result(self) -> Fields:
        """Continues a call that has started. Its caller has the permit, if it needs one."""
        request = self._request
        while True:
            began = steady_clock()
            endpoint = self.endpoint = self._pool.endpoint
            try:
                connection = self._take_idle(endpoint) or await self._connect(endpoint)
                if request.is_write:
                    connection = await self._choose_write_id(endpoint, connection)
                self.response = await self._exchange(endpoint, connection, request)
                return self._read_answer()
            except (OSError, Error) as failure:
                if not await self._handle_failure(endpoint, failure, began):
                    raise

    def renew_write_id(self) -> None:
        """Gives the next run a new id, unless an attempt may have written. The store refuses an id that is too old."""
        if not self._open_writes:
            self._write_id = self._request.write_id

    def _start(self, now: float, is_probe: bool) -> None:
        self._started = now
        self._deadline = now + self._timeout + self._request.wait
        self._is_probe = is_probe
        # The last failure at each endpoint.
        self._causes: dict[Endpoint, Exception] = {}
        self._failures = self._read_timeouts = 0

    async def _wait_for_permit(self) -> None:
        if not await self._pool.requests.acquire(self, self._timeout, self._deadline):
            message = f"{REQUESTS_MAX} other calls of this handle were under way until the timeout"
            raise self._give_up(Unavailable("timeout", message))

    async def _handle_failure(self, endpoint: Endpoint, failure: Exception, began: float) -> bool:
        """Returns true when the next attempt is due, and false if the failure is the result. Raises other results."""
        if self._finds_new_token(endpoint, failure):
            if not self._open_writes:
                return True
            # The store may not know the write id for the new token, so a retry could apply a second time.
            message = "the write may have been applied, and its token was replaced before an answer came"
            raise OutcomeUnknown("outcome_unknown", message, {"reason": "forgotten"}) from None
        if not self._may_pass(failure):
            if self._open_writes and isinstance(failure, Error) and failure.code in _BEFORE_THE_STORE:
                self._causes[endpoint] = failure
                raise self._give_up(failure) from failure
            return False
        cause = self._cause_of(endpoint, failure, self._deadline - began)
        if not await self._prepare_retry(endpoint, cause):
            raise self._give_up(cause) from failure
        return True

    def _cause_of(self, endpoint: Endpoint, failure: Exception, seconds_left: float) -> Exception:
        """A last attempt that had little time says less than the node's answer before it."""
        earlier = self._causes.get(endpoint)
        is_cut_short = isinstance(failure, TimeoutError) and seconds_left < self._read_timeout(endpoint) / 2
        return earlier if is_cut_short and isinstance(earlier, Unavailable) else failure

    def _finds_new_token(self, endpoint: Endpoint, failure: Exception) -> bool:
        """Reads the token file again after a refusal. Returns whether it has another token than the attempt."""
        file = endpoint.token_file
        if file is None or not isinstance(failure, Error):
            return False
        lacks_right = failure.code == "forbidden" and self._request.reloads_token_if_forbidden
        if failure.code != "unauthorized" and not lacks_right:
            return False
        file.reload()
        return file.token != self._token

    def _token_line(self, endpoint: Endpoint, file: TokenFile) -> str:
        # All attempts of a write need the same token, once one of them may have arrived.
        if not self._open_writes:
            self._token = file.token
        return token_line(endpoint, self._token)

    def _may_pass(self, failure: Exception) -> bool:
        if isinstance(failure, Error):
            return isinstance(failure, Unavailable | OutcomeUnknown) or is_outdated(failure)
        # The application has raised such a `TimeoutError`, in a handler of SIGALRM.
        return type(failure) is not TimeoutError or failure.errno is not None

    def _take_idle(self, endpoint: Endpoint) -> Connection | None:
        """Each use of a connection begins here."""
        if self._is_abandoned():
            raise self._abandonment()
        # A broken connection would leave a write with an unknown outcome, and use up the one attempt of a probe.
        return self._pool.take_idle(endpoint, self._request.is_write or self._is_probe)

    async def _connect(self, endpoint: Endpoint) -> Connection:
        return await endpoint.connect(self._driver, Timeouts(self._deadline, self._read_timeout(endpoint)))

    async def _choose_write_id(self, endpoint: Endpoint, connection: Connection) -> Connection:
        """Returns the connection for the write."""
        write_ids = self._pool.write_ids
        if write_ids.needs_position(endpoint):
            response = await self._exchange(endpoint, connection, READ_POSITION)
            write_ids.note_position(endpoint, self._pool.data_of(response))
            # A proxy may have closed the connection after that answer.
            connection = self._take_idle(endpoint) or await self._connect(endpoint)
        self._write_id = self._write_id or write_ids.next()
        return connection

    async def _exchange(self, endpoint: Endpoint, connection: Connection, request: Request) -> Response:
        scope = self._scope
        try:
            if request.wait:
                self._pool.note_poll(endpoint, connection)
            if scope:
                scope.connection = connection
                if self._is_abandoned():
                    raise self._abandonment()
            headers = endpoint.headers
            if endpoint.token_file:
                headers += self._token_line(endpoint, endpoint.token_file)
            if request.is_write:
                headers += f"x-concord-write-id: {self._write_id}\r\n"
                self._open_writes += 1
            timeouts = Timeouts(self._deadline, self._read_timeout(endpoint) + request.wait)
            encoded = request.encode(endpoint.base_path, headers)
            return await connection.exchange(
                self._driver, encoded, timeouts, request.answer_bytes_max, keeps_headers=True
            )
        finally:
            if scope:
                scope.connection = None
            self._pool.give_back(endpoint, connection)

    def _read_answer(self) -> Fields:
        try:
            data = self._pool.data_of(self.response)
        except Error as error:
            self._note_rejection(error)
            raise
        self._pool.breaker.close()
        return data

    def _note_rejection(self, error: Error) -> None:
        if self._request.is_write and not error.may_have_written:
            self._open_writes -= 1
        if not self._may_pass(error):
            self._pool.breaker.close()

    def _read_timeout(self, endpoint: Endpoint) -> float:
        rounds = self._read_timeouts // len(self._pool.endpoints) if endpoint.is_remote else 0
        return first_read_timeout(endpoint, self._timeout) * 2.0**rounds

    def _is_abandoned(self) -> bool:
        is_closed = self._pool.is_closed and not (self._request.outlasts_close and self._pool.sends_releases)
        return is_closed or self._pool.pid != os.getpid() or bool(self._scope and self._scope.is_over())

    def _abandonment(self) -> Error:
        is_inherited = self._pool.pid != os.getpid() or (self._scope and self._scope.is_inherited())
        return Error("closed", "the call belongs to the parent process" if is_inherited else "the handle is closed")

    async def _prepare_retry(self, endpoint: Endpoint, failure: Exception) -> bool:
        """Changes the endpoint and pauses. Returns whether another attempt can help."""
        if self._is_abandoned():
            # The endpoint is not at fault. The next attempt reports the cause.
            return True
        self._causes[endpoint] = failure
        self._failures += 1
        self._read_timeouts += isinstance(failure, TimeoutError)
        if not is_throttled(failure):
            self._pool.fail_over(endpoint)
        elif isinstance(failure, Error) and failure.code == "overloaded":
            self._pool.choose_next(endpoint)
        if self._is_final(failure):
            return False
        rounds = self._failures // len(self._pool.endpoints)
        pause = max(min(0.005 * rounds**2, _PAUSE_SECONDS_MAX) * random.uniform(0.5, 1), retry_after(failure))
        await self._driver.sleep(max(min(pause, self._deadline - steady_clock()), 0))
        if steady_clock() < self._deadline and not (self._is_probe and rounds):
            return True
        if not is_throttled(failure):
            self._pool.breaker.open(self._give_up(failure), steady_clock() - self._started if self._is_probe else 0)
        return False

    def _is_final(self, failure: Exception) -> bool:
        """Whether the call ends before its timeout."""
        if self._request.wait or self._request.is_tried_once:
            return True
        if not isinstance(failure, Error):
            return isinstance(failure, ssl.SSLCertVerificationError) and len(self._pool.endpoints) == 1
        if is_forgotten(failure):
            return True
        if is_throttled(failure):
            # Another node may have room, but a quota is the same on all.
            has_alternative = failure.code == "overloaded" and self._failures < len(self._pool.endpoints)
            return not (self._open_writes or has_alternative or self._request.outlasts_throttling)
        return sum(map(is_outdated, self._causes.values())) == len(self._pool.endpoints)

    def _give_up(self, failure: Exception) -> Error:
        causes = "; ".join(f"{endpoint.name}: {cause}" for endpoint, cause in self._causes.items()) or str(failure)
        if self._read_timeouts and self._pool.endpoint.is_remote:
            causes += " (a node is also silent while it waits for a quorum)"
        if self._open_writes:
            details = failure.details if isinstance(failure, OutcomeUnknown) else None
            return OutcomeUnknown("outcome_unknown", f"the write may have been applied; {causes}", details)
        if isinstance(failure, Unavailable):
            return Unavailable(failure.code, failure.message, failure.details)
        if isinstance(failure, Error) and all(map(is_outdated, self._causes.values())):
            return Error(failure.code, failure.message, failure.details)
        code = "timeout" if isinstance(failure, TimeoutError) else "unreachable"
        return Unavailable(code, f"no answer from {causes}")
