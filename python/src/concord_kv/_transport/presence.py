"""The locks by which a client and the server of a directory see each other. They end with their process."""

import contextlib
import fcntl
import json
import os
import weakref
from typing import Any

_GUESTS = "GUESTS"
_SERVER = "http.json"
# Only a look at the file holds its lock exclusively, for a moment.
_LOCK_ATTEMPTS = 1000


class Presence:
    """Shows every owner of a directory that this client is alive, so that a start extends its leases."""

    def __init__(self, directory: str) -> None:
        self._path = os.path.join(directory, _GUESTS)
        # Threads change this only by single operations, which are atomic.
        self._descriptors: list[int] = []
        weakref.finalize(self, _close, self._descriptors).atexit = False
        _all.add(self)

    def show(self) -> bool:
        """Takes the lock, and returns whether it is held. Before a start, that would keep dead clients' leases."""
        if self._is_current():
            return True
        self.end()
        try:
            descriptor = os.open(self._path, os.O_RDONLY)
        except OSError:
            return False
        for _ in range(_LOCK_ATTEMPTS):
            with contextlib.suppress(OSError):
                fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
                self._descriptors.append(descriptor)
                return True
            os.sched_yield()
        os.close(descriptor)
        return False

    def end(self) -> None:
        _close(self._descriptors)

    def has_moved(self) -> bool:
        """Returns whether the directory of the lock still exists, but under another name."""
        held = self._held()
        return held is not None and held.st_nlink > 0 and not self._is_current()

    def _held(self) -> os.stat_result | None:
        with contextlib.suppress(IndexError, OSError):
            return os.fstat(self._descriptors[-1])
        return None

    def _is_current(self) -> bool:
        held = self._held()
        with contextlib.suppress(OSError):
            return held is not None and os.path.samestat(held, os.stat(self._path))
        return False


def running_server(directory: str) -> dict[str, Any] | None:
    """Returns what the server says about itself. On a full disk, it may say nothing."""
    with contextlib.suppress(OSError, ValueError), open(os.path.join(directory, _SERVER), "rb") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return dict(json.load(file))
    return None


def _close(descriptors: list[int]) -> None:
    with contextlib.suppress(IndexError):
        while True:
            os.close(descriptors.pop())


_all: weakref.WeakSet[Presence] = weakref.WeakSet()


def _drop_inherited_locks() -> None:
    """A child that outlives its parent must not keep the parent's leases. It takes the lock again when it connects."""
    for presence in list(_all):
        presence.end()


os.register_at_fork(after_in_child=_drop_inherited_locks)
