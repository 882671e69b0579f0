"""How a caller learns that its task has lacked room: two exceptions, and the keys of results that are gone.

A write of a task waits for room, and the tasks of a process share that wait. Then the outcome depends on the write:

- A retry, a replacement, or a task that the code sends: the task fails with `StoreFull`.
- The next link of a chain, or a callback: the task and its later links fail with `ResultLost`.
- A part or the body of a chord: the chord fails with `ChordError`, and frees its parts.
- A result: with `acks_late`, it takes the room of the task's job. Otherwise, or if it is larger, the task fails with
  `ResultLost`. A next link or a chord that receives the result goes on.
- A failure: it is stored without its traceback. If not even that fits, `get` raises `ResultLost` for ten minutes.
- Another state, such as `STARTED`, or an errback: the worker logs it, and goes on.
"""

import contextlib
from urllib.parse import quote

from kombu.exceptions import OperationalError

from .._client import Client
from .._drivers.threads import finish
from .._errors import Error
from .._transport.messages import Request
from . import _reserve
from ._store import PREFIX, commit, read, run

# While this key exists, also with `#` and a lease, `concord health` warns.
EVICTED = f"{PREFIX}evicted"
# The mark of a result that a next link or a chord has received. Any other mark has the state of its task.
PASSED_ON = "PASSED_ON"
_DROPPED = f"/kv?prefix={quote(EVICTED + '#')}"
_DROPPED_LISTS_MAX = 16
_DROPPED_PER_LIST = 32


class StoreFull(OperationalError):
    """A write of a task has waited for room in vain."""

    __module__ = "concord_kv.celery"


class ResultLost(StoreFull):
    """The task has run, but the store had no room for its result, next link or callback. Do not send it again."""

    __module__ = "concord_kv.celery"


def mark_key(key: str) -> str:
    """Returns the key that replaces a result that has expired early."""
    return f"{PREFIX}expired:{key.removeprefix(PREFIX)}"


def expired(mark: object) -> ResultLost:
    state = "SUCCESS" if mark == PASSED_ON else mark
    return ResultLost(f"the task has ended with {state}, but its result has expired early: the store lacked room")


def note_dropped(client: Client, key: str) -> None:
    """Adds a result to a list in the reserve of a full store."""
    with contextlib.suppress(Error):
        while short := [it for it in read(client, _DROPPED)["items"] if 0 < len(it["value"] or ()) < _DROPPED_PER_LIST]:
            found = short[0]
            put = {"key": found["key"], "value": [*found["value"], key], "lease": found["lease"]}
            compare = {"key": found["key"], "mod_revision": found["mod_revision"]}
            if commit(client, {"compare": [compare], "success": [{"put": put}]})["succeeded"]:
                run(client.call(Request("POST", f"/leases/{found['lease']}/keep_alive", {}, is_probe=True)))
                return
        _reserve.keep(client, EVICTED, [key], _DROPPED_LISTS_MAX)


def find_dropped(client: Client, timeout: float) -> list[str]:
    lists = finish(client.send(Request("GET", _DROPPED, timeout=timeout)))["items"]
    return [key for it in lists for key in it["value"] or ()]
