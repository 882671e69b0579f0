"""One HTTP/1.1 connection on a socket that never blocks. Each failure is an `OSError`, and ends its use."""

import contextlib
import errno
import os
import select
import socket
import ssl
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol

import httptools

from .._drivers import Driver, TimedOut
from .._times import steady_clock
from .credentials import TokenFile
from .messages import Response

RESPONSE_BYTES_MAX = 512 << 20
# Above the size of a TLS record, so that a read leaves no decrypted bytes which `poll` would not report.
_READ_BYTES = 64 << 10


class AnswerTooLarge(Exception):
    """An answer exceeds the limit of its request. That is no failure of the endpoint."""


@dataclass(slots=True)
class Timeouts:
    """An attempt ends at the deadline, or when the server has been silent for that many seconds."""

    deadline: float
    read_timeout: float

    def next_wait(self) -> float:
        left = self.deadline - steady_clock()
        if left <= 0:
            raise TimedOut("timed out")
        return left if left < self.read_timeout else self.read_timeout


class Endpoint(Protocol):
    """A server or a directory."""

    # For messages. It has no secret.
    name: str
    base_path: str
    headers: str
    # If the token comes from a file, `headers` lacks it. Each attempt then adds it after `token_header`.
    token_file: TokenFile | None
    token_header: str
    # Whether a connection can break without notice.
    is_remote: bool

    async def connect(self, driver: Driver, timeouts: Timeouts) -> "Connection": ...


class _Parts:
    """Collects a response from its parser. Built-in functions are its fastest callbacks."""

    def __init__(self, keeps_headers: bool) -> None:
        self.headers: dict[bytes, bytes] = {}
        self.chunks: list[bytes] = []
        if keeps_headers:
            self.on_header = self.headers.__setitem__
        self.on_body = self.chunks.append
        self.on_message_begin = partial(setattr, self, "is_last", True)
        self.response: Response | None = None
        # Whether the connection is to be closed, or another message has begun after the response.
        self.is_last = False
        callbacks: Any = self
        self.parser = httptools.HttpResponseParser(callbacks)

    def on_message_complete(self) -> None:
        status = self.parser.get_status_code()
        # Any number of interim responses can come first.
        if status >= 200 and self.response is None:
            self.response = Response(status, self.headers.copy(), b"".join(self.chunks))
            self.is_last = not self.parser.should_keep_alive()
        self.headers.clear()
        self.chunks.clear()


class Connection:
    def __init__(self, driver: Driver, sock: socket.socket) -> None:
        self._socket = sock
        self._driver = driver
        self._pid = os.getpid()
        # A parser looks up its callbacks only once. They can alternate, because a surplus byte ends the connection.
        self._with_headers = _Parts(keeps_headers=True)
        self._without_headers = _Parts(keeps_headers=False)
        self.is_reusable = True
        sock.setblocking(False)

    def __del__(self) -> None:
        self._close_socket()

    def _close_socket(self) -> None:
        try:
            self._socket.close()
        except (AttributeError, ValueError):
            # A socket of gevent needs the loop of the thread that has made it. That thread has ended.
            with contextlib.suppress(OSError):
                os.close(self._socket.detach())

    async def connect(self, address: Any, timeouts: Timeouts) -> None:
        code = self._socket.connect_ex(address)
        if code == errno.EINPROGRESS:
            await self._wait(select.POLLOUT, timeouts)
            code = self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if code:
            raise OSError(code, os.strerror(code))

    async def start_tls(self, context: ssl.SSLContext, host: str, timeouts: Timeouts) -> None:
        self._socket = context.wrap_socket(self._socket, server_hostname=host, do_handshake_on_connect=False)
        while True:
            try:
                return self._socket.do_handshake()
            except ssl.SSLWantReadError:
                await self._wait(select.POLLIN, timeouts)
            except ssl.SSLWantWriteError:
                await self._wait(select.POLLOUT, timeouts)

    async def exchange(
        self, driver: Driver, request: bytes, timeouts: Timeouts, answer_bytes_max: int | None, keeps_headers: bool
    ) -> Response:
        """An idle connection can go from a task to a thread, and back. So each exchange has its own driver."""
        self._driver = driver
        self.is_reusable = False
        parts = self._with_headers if keeps_headers else self._without_headers
        rest: bytes | memoryview = request
        while (sent := self._send(rest)) < len(rest):
            rest = memoryview(rest)[sent:]
            await self._wait(select.POLLOUT, timeouts)
        size = 0
        while parts.response is None:
            await self._wait(select.POLLIN, timeouts)
            try:
                received = self._socket.recv(_READ_BYTES)
            except (BlockingIOError, ssl.SSLWantReadError):
                continue
            if not received:
                raise ConnectionError("the server has closed the connection")
            size += len(received)
            if answer_bytes_max is not None and size > answer_bytes_max:
                raise AnswerTooLarge
            if size > RESPONSE_BYTES_MAX:
                raise ConnectionError(f"the answer exceeds {RESPONSE_BYTES_MAX} bytes")
            try:
                parts.parser.feed_data(received)
            except httptools.HttpParserCallbackError as error:
                # The parser wraps what a signal handler raises in a callback, such as KeyboardInterrupt.
                raise error.__context__ or error from None
            except (httptools.HttpParserError, httptools.HttpParserUpgrade):
                raise ConnectionError("the answer is not HTTP/1: check the port, and http or https") from None
        response, parts.response = parts.response, None
        self.is_reusable = not parts.is_last
        return response

    def _send(self, data: bytes | memoryview) -> int:
        """Returns how many bytes need not be sent any more."""
        try:
            return self._socket.send(data)
        except (BlockingIOError, ssl.SSLWantWriteError):
            return 0
        except (BrokenPipeError, ConnectionResetError):
            # A server can reject a large request, and close the connection, before it has read all of it.
            return len(data)

    async def _wait(self, event: int, timeouts: Timeouts) -> None:
        if not await self._driver.is_ready(self._socket.fileno(), event, timeouts.next_wait()):
            raise TimedOut("timed out")
        # A greenlet survives a fork, and must not take the parent's answer.
        if os.getpid() != self._pid:
            raise ConnectionError("the connection belongs to the parent process")

    def is_broken(self) -> bool:
        """Whether the server has closed this idle connection. A write on it would have an unknown outcome."""
        try:
            self._socket.recv(1)
        except OSError as error:
            return not isinstance(error, (BlockingIOError, ssl.SSLWantReadError))
        return True

    def interrupt(self) -> None:
        """Ends the connection from any thread, also if a forked child still has its descriptor."""
        if os.getpid() != self._pid:
            return
        # On a copy, because `SSLSocket.shutdown` turns the encryption off while another thread may send.
        with contextlib.suppress(OSError):
            with socket.fromfd(self._socket.fileno(), self._socket.family, socket.SOCK_STREAM) as copy:
                copy.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self.interrupt()
        self._close_socket()
