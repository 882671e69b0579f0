"""Writes that a full store still takes: small keys that end with their lease, as those of locks do.

Locks and the leases of workers need that reserve too. So a key stays only briefly, or the number of such keys is small.
"""

import contextlib
import json

from .._client import Client
from .._errors import Error
from .._transport.messages import Request
from .._values import Fields
from ._store import commit, count_keys, encode_ttl, run, transaction

# A full store grants no longer lease.
LEASE_SECONDS_MAX = 600
# One request may add 4 KiB, as the store counts them.
_PIECE_CHARACTERS = 1500
_BROADCAST_PIECES_MAX = 1000
_BROADCAST_LEASE_SECONDS = 30
# The broadcasts that a listener assembles at the same time.
_UNFINISHED_MAX = 16


def keep(client: Client, key: str, value: object, count_max: int) -> bool:
    """Stores a value for ten minutes, under the key with `#` and a lease. Returns false if there are too many."""
    if count_keys(client, f"{key}#") >= count_max:
        return False
    lease = _grant(client, LEASE_SECONDS_MAX)
    commit(client, _put(key, value, lease))
    return True


def broadcast(client: Client, key: str, envelope: Fields) -> bool:
    """Writes a message in pieces, each over the last one. Returns false if it is too large."""
    text = json.dumps(envelope)
    starts = range(0, len(text), _PIECE_CHARACTERS)
    if len(starts) > _BROADCAST_PIECES_MAX:
        return False
    lease = _grant(client, _BROADCAST_LEASE_SECONDS)
    try:
        for start in starts:
            piece = {"start": start, "length": len(text), "text": text[start : start + _PIECE_CHARACTERS]}
            run(transaction(client, _put(key, piece, lease)))
    finally:
        # Listeners read the history. After an error, the lease expires.
        with contextlib.suppress(Error):
            run(client.call(Request("DELETE", f"/leases/{lease}", is_probe=True)))
    return True


class Pieces:
    """Assembles broadcasts. One whose start the listener has missed is dropped."""

    def __init__(self) -> None:
        self._unfinished: dict[str, str] = {}

    def add(self, key: str, piece: object) -> object:
        """Returns the message with its last piece, and otherwise `None`."""
        text = self._unfinished.pop(key, "")
        if not (isinstance(piece, dict) and piece.get("start") == len(text) and isinstance(piece.get("text"), str)):
            return None
        text += piece["text"]
        if len(text) == piece.get("length"):
            with contextlib.suppress(ValueError):
                return json.loads(text)
        elif len(text) < _PIECE_CHARACTERS * _BROADCAST_PIECES_MAX:
            self._unfinished[key] = text
            if len(self._unfinished) > _UNFINISHED_MAX:
                del self._unfinished[next(iter(self._unfinished))]
        return None


def _grant(client: Client, seconds: float) -> int:
    # If the answer is lost, a lease without keys expires unused.
    request = Request("POST", "/leases", {"ttl": encode_ttl(seconds)}, fails_fast=True)
    return int(run(client.call(request))["id"])


def _put(key: str, value: object, lease: int) -> Fields:
    return {"success": [{"put": {"key": f"{key}#{lease:016x}", "value": value, "lease": lease}}]}
