"""A data directory, which the program `concord` serves on a socket in it."""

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

_SOCKET = "http.sock"
_ADDRESS_BYTES_MAX = 100
_DESCRIPTORS = "/proc/self/fd"
_START_POLL_SECONDS = 0.02
_NOT_SERVED = (FileNotFoundError, NotADirectoryError, ConnectionRefusedError)


class Directory:
    base_path = ""
    headers = "host: localhost\r\n"
    is_remote = False

    def __init__(self, path: str) -> None:
        if not path:
            raise ValueError("the path of the directory must not be empty")
        # Release 0.7.0 took `~` for the name of a folder. A store that it has created there stays in use.
        self.name = os.path.realpath(path if os.path.isdir(path) else os.path.expanduser(path))
        # By process id, because a fork can copy a lock while it is held.
        self._starting: dict[int, threading.Lock] = {}

    async def connect(self, driver: Driver, timeouts: Timeouts) -> Connection:
        """Starts the program if none serves. Of the callers of one handle, only one does that."""
        starting = self._starting.setdefault(os.getpid(), threading.Lock())
        while True:
            with contextlib.suppress(*_NOT_SERVED):
                return await self._connect(driver, timeouts)
            if starting.acquire(blocking=False):
                try:
                    return await self._start_and_connect(driver, timeouts)
                finally:
                    starting.release()
            await driver.sleep(min(_START_POLL_SECONDS, timeouts.next_wait()))

    async def _start_and_connect(self, driver: Driver, timeouts: Timeouts) -> Connection:
        failure = await program.serve(self.name, driver, timeouts)
        try:
            return await self._connect(driver, timeouts)
        except _NOT_SERVED:
            if failure:
                raise failure from None
            raise

    async def _connect(self, driver: Driver, timeouts: Timeouts) -> Connection:
        connection = Connection(driver, socket.socket(socket.AF_UNIX))
        try:
            with _short_path(self.name) as path:
                await connection.connect(f"{path}/{_SOCKET}", timeouts)
        except PermissionError as error:
            message = f"cannot use {self.name}: {error.strerror}; run as a user who may write to that directory"
            raise OpenError("open_failed", message) from error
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
