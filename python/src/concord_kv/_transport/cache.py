"""The values that a handle has read from a directory, each with the stamp that shows whether it is still current.

docs/internals/shared-directory.md has the protocol. Threads and signal handlers share a cache without a lock: an entry
never changes, and has all that its check needs.
"""

import fcntl
import marshal
import os
from collections.abc import Sequence
from typing import Any

from .._times import steady_clock
from .messages import Response

# A full cache is emptied, because its entries would end within seconds anyway.
CACHE_BYTES_MAX = 8 << 20
VALUE_BYTES_MAX = 256 << 10
# What an entry counts besides its key and its value.
_ENTRY_BYTES = 384
_STAMP_BYTES = 8
_LOCK_PROBE = fcntl.LOCK_SH | fcntl.LOCK_NB
_HEADER = b"x-concord-stamps"
_WANTS_STAMPS = f"{_HEADER.decode()}: 1\r\n"
# A read with a stamp is slower. So each stamp costs one credit, and a hit earns as many as it saves in time (ADR 149).
CREDITS_FIRST = 256
_CREDITS_MAX = 16_384
_CREDITS_PER_HIT = 3
# Without credit, one of this many requests asks for stamps, so that hits can begin again.
PROBE_INTERVAL = 31

# The value of a key that does not exist. It is no JSON, and `marshal` keeps its identity.
ABSENT = ...
# The cache cannot answer.
MISS = object()


class _StampFile:
    """It stays open for as long as an entry refers to it."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        # The module may be gone when the interpreter ends.
        self._close = os.close
        found = os.fstat(descriptor)
        self.identity = f"{found.st_dev}:{found.st_ino}"

    def __del__(self) -> None:
        self._close(self._descriptor)

    def confirms(self, offset: int, stamp: bytes) -> bool:
        try:
            if os.pread(self._descriptor, _STAMP_BYTES, offset) != stamp:
                return False
            # After `rm -r`, the path can lead to a new store before the owner of this one has noticed.
            return os.fstat(self._descriptor).st_nlink > 0 and self._has_owner()
        except OSError as error:
            # The application has raised an error without a number, in a signal handler.
            if error.errno is None:
                raise
            return False

    def _has_owner(self) -> bool:
        try:
            fcntl.flock(self._descriptor, _LOCK_PROBE)
        except BlockingIOError:
            return True
        fcntl.flock(self._descriptor, fcntl.LOCK_UN)
        return False


class Cache:
    def __init__(self, directory: str) -> None:
        self.hits = 0
        self._path = os.path.join(directory, "stamps")
        self._file: _StampFile | None = None
        # The file, the offset, the stamp, the deadline and the encoded value.
        self._entries: dict[str, tuple[_StampFile, int, bytes, float, bytes]] = {}
        # Replaced entries count too, so that no race between threads can make this too small for long.
        self._added_bytes = 0
        # A race between threads changes only how many requests ask for stamps.
        self._credits = CREDITS_FIRST
        self._credited_hits = 0
        self._requests_without_credit = 0

    def get(self, key: str) -> Any:
        """Returns a value of the caller's own, `ABSENT` or `MISS`."""
        entry = self._entries.get(key)
        if entry is None:
            return MISS
        file, offset, stamp, deadline, encoded = entry
        if steady_clock() >= deadline or not file.confirms(offset, stamp):
            return MISS
        self.hits += 1
        return marshal.loads(encoded)

    def headers_for(self, key_count: int) -> str:
        """Returns the header that asks for the stamps of a read, or nothing while stamps have led to few hits."""
        hits = self.hits
        if hits != self._credited_hits:
            self._credits = min(self._credits + (hits - self._credited_hits) * _CREDITS_PER_HIT, _CREDITS_MAX)
            self._credited_hits = hits
        if self._credits > 0:
            self._credits -= key_count
            return _WANTS_STAMPS
        self._requests_without_credit += 1
        return "" if self._requests_without_credit % PROBE_INTERVAL else _WANTS_STAMPS

    def keep(self, keys: Sequence[str], values: Sequence[Any], response: Response, sent_at: float) -> None:
        """Keeps those values for which the response has a stamp. `sent_at` is a time before the request."""
        header = response.headers.get(_HEADER)
        if header is None:
            return
        identity, *stamps = header.decode().split(" ")
        file = self._file
        if file is None or file.identity != identity:
            file = self._open(identity)
        if file is None:
            return
        for key, value, text in zip(keys, values, stamps, strict=True):
            if text == "-":
                continue
            encoded = marshal.dumps(value)
            if len(encoded) > VALUE_BYTES_MAX:
                continue
            size = _ENTRY_BYTES + len(key) + len(encoded)
            if self._added_bytes + size > CACHE_BYTES_MAX:
                self._added_bytes = 0
                self._entries = {}
            self._added_bytes += size
            offset, stamp, lifetime_ms = text.split(":")
            self._entries[key] = file, int(offset), bytes.fromhex(stamp), sent_at + int(lifetime_ms) / 1000, encoded

    def clear(self) -> None:
        self._file = None
        self._added_bytes = 0
        self._entries = {}

    def _open(self, identity: str) -> _StampFile | None:
        """Returns `None` unless the path leads to the very file that the owner writes. A copy would keep its stamps."""
        self.clear()
        try:
            file = _StampFile(os.open(self._path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK))
        except OSError as error:
            if error.errno is None:
                raise
            return None
        if file.identity != identity:
            return None
        self._file = file
        return file
