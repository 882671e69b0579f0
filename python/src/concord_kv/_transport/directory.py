"""A data directory, which the program `concord` serves on a socket in it."""

import atexit
import contextlib
import os
import socket
import tempfile
import threading
from collections.abc import Iterator

from .._drivers import Driver
from .._errors import OpenError
from . import program
from .connection import Connection, Timeouts
from .credentials import TokenFile
from .presence import Presence, running_server

_SOCKET = "http.sock"
_ADDRESS_BYTES_MAX = 100
_DESCRIPTORS = "/proc/self/fd"
_START_POLL_SECONDS = 0.02
_NOT_SERVED = (FileNotFoundError, NotADirectoryError, ConnectionRefusedError)
_HEADERS = "host: localhost\r\n"
_HOLDS_LOCK = "x-concord-holds-lock: 1\r\n"
_FINISH = b"POST /finish HTTP/1.0\r\n\r\n"
# The server answers each second while it works.
_FINISH_READ_TIMEOUT_SECONDS = 5
_FINISH_REQUESTS_MAX = 600


class Directory:
    base_path = ""
    headers = _HEADERS
    token_file: TokenFile | None = None
    token_header = ""
    is_remote = False

    def __init__(self, path: str) -> None:
        if not path:
            raise ValueError("the path of the directory must not be empty")
        # Release 0.7.0 took `~` for the name of a folder. A store that it has created there stays in use.
        self.name = os.path.realpath(path if os.path.isdir(path) else os.path.expanduser(path))
        # By process id, because a fork can copy a lock while it is held.
        self._starting: dict[int, threading.Lock] = {}
        self._presence = Presence(self.name)
        # The start of the last server whose memory has been compared with that of this client.
        self._compared: object = ""

    def close(self) -> None:
        """Ends the sign of life of a handle that holds no lease any more."""
        self._presence.end()

    async def connect(self, driver: Driver, timeouts: Timeouts) -> Connection:
        """Starts the program if none serves. Of the callers of one handle, only one does that."""
        starting = self._starting.setdefault(os.getpid(), threading.Lock())
        while True:
            with contextlib.suppress(*_NOT_SERVED):
                await self._replace_small_server(driver, timeouts)
                return await self._connect(driver, timeouts)
            if starting.acquire(blocking=False):
                try:
                    return await self._start_and_connect(driver, timeouts)
                finally:
                    starting.release()
            await driver.sleep(min(_START_POLL_SECONDS, timeouts.next_wait()))

    async def _start_and_connect(self, driver: Driver, timeouts: Timeouts) -> Connection:
        if self._presence.has_moved() and not os.path.exists(f"{self.name}/identity"):
            message = f"{self.name} was moved while this handle was open: move it back, or open its new path"
            raise OpenError("open_failed", message)
        failure = await program.serve(self.name, driver, timeouts)
        self._compared = (running_server(self.name) or {}).get("start")
        try:
            return await self._connect(driver, timeouts)
        except _NOT_SERVED:
            if failure:
                raise failure from None
            raise

    async def _replace_small_server(self, driver: Driver, timeouts: Timeouts) -> None:
        """Lets `concord serve` decide, once for each server that a client has started and that lacks memory."""
        server = running_server(self.name)
        if server is None or server.get("start") == self._compared:
            return
        self._compared = server.get("start")
        if server.get("is_detached") and server.get("lacks_memory"):
            with contextlib.suppress(OpenError):
                await program.serve(self.name, driver, timeouts)

    async def _connect(self, driver: Driver, timeouts: Timeouts) -> Connection:
        connection = Connection(driver, socket.socket(socket.AF_UNIX))
        try:
            with _short_path(self.name) as path:
                await connection.connect(f"{path}/{_SOCKET}", timeouts)
        except PermissionError as error:
            message = f"cannot use {self.name}: {error.strerror}; run as a user who may write to that directory"
            raise OpenError("open_failed", message) from error
        self.headers = _HEADERS + (_HOLDS_LOCK if self._presence.show() else "")
        _used.add(self.name)
        return connection


@contextlib.contextmanager
def _short_path(directory: str) -> Iterator[str]:
    """Gives a name of the directory that fits into the address of a socket."""
    if len(os.fsencode(f"{directory}/{_SOCKET}")) <= _ADDRESS_BYTES_MAX:
        yield directory
    elif os.path.isdir(_DESCRIPTORS):
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            yield f"{_DESCRIPTORS}/{descriptor}"
        finally:
            os.close(descriptor)
    else:
        with tempfile.TemporaryDirectory() as private:
            os.symlink(directory, f"{private}/data")
            yield f"{private}/data"


_used: set[str] = set()


@atexit.register
def _wait_for_overdue_work() -> None:
    """A container ends the server with this process, so the backups and snapshots that are due must exist first."""
    for directory in _used.copy():
        # A service does not end with its clients.
        if (running_server(directory) or {}).get("is_detached"):
            with contextlib.suppress(OSError):
                any(_is_finished(directory) for _ in range(_FINISH_REQUESTS_MAX))


def _is_finished(directory: str) -> bool:
    with socket.socket(socket.AF_UNIX) as connection, _short_path(directory) as path:
        connection.settimeout(_FINISH_READ_TIMEOUT_SECONDS)
        connection.connect(f"{path}/{_SOCKET}")
        connection.sendall(_FINISH)
        with connection.makefile("rb") as answer:
            return b" 202 " not in answer.readline()


os.register_at_fork(after_in_child=_used.clear)
