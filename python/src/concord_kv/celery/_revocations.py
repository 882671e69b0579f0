"""Revocations, which outlast the workers that have received them.

A delayed task leaves a key that expires at its due time. So its revocation knows how long it must last.
"""

import sys
import time
from collections.abc import Collection, Iterable

from kombu import serialization

from .._client import Client
from .._drivers.threads import finish
from .._names import escape_name
from .._operations import keys
from .._values import Fields
from ._store import PREFIX, commit, encode_ttl

_KEEP_SECONDS = 3 * 3600
# A shorter delay needs no key, because each revocation lasts this much longer.
_SHORT_DELAY_SECONDS = 60
_IDS_PER_WRITE = 500


def _revoked_key(task_id: str) -> str:
    return f"{PREFIX}revoked:{escape_name(task_id)}"


def _due_key(task_id: str) -> str:
    return f"{PREFIX}due:{escape_name(task_id)}"


def _ttl(due: float) -> str:
    return encode_ttl(max(due - time.time(), 0) + _SHORT_DELAY_SECONDS + _KEEP_SECONDS)


def steps_for_delay(task_id: str, due: float) -> list[Fields]:
    """A running task that is revoked can still retry, so this also extends an existing revocation."""
    delay = due - time.time()
    if delay <= _SHORT_DELAY_SECONDS:
        return []
    return [
        {"put": {"key": _due_key(task_id), "value": due, "ttl": encode_ttl(delay)}},
        {"touch": {"key": _revoked_key(task_id), "ttl": _ttl(due)}},
    ]


def revoked_by(message: Fields, exchange: str) -> list[str]:
    """Returns the tasks that a command revokes on all workers. It reads only what this process has just serialized."""
    if not exchange.endswith(".pidbox") or exchange.startswith("reply.") or "clock" not in message["headers"]:
        return []
    kind = message["content-type"]
    command = serialization.loads(message["body"], kind, message["content-encoding"], accept=[kind])
    if not isinstance(command, dict) or command.get("method") not in ("revoke", "terminate"):
        return []
    if command.get("destination") or command.get("pattern"):
        return []
    ids = command["arguments"].get("task_id") or []
    return [str(id) for id in (ids if isinstance(ids, list | tuple | set) else [ids])]


def store(client: Client, task_ids: list[str]) -> None:
    for start in range(0, len(task_ids), _IDS_PER_WRITE):
        part = set(task_ids[start : start + _IDS_PER_WRITE])
        due = finish(keys.get_many(client, map(_due_key, part)))
        puts = [{"key": _revoked_key(id), "value": None, "ttl": _ttl(due.get(_due_key(id), 0))} for id in part]
        commit(client, {"success": [{"put": put} for put in puts]})


def has_worker() -> bool:
    """A consumer of kombu alone knows no revocations."""
    return "celery.worker.state" in sys.modules


async def find(client: Client, task_ids: Collection[str]) -> list[str]:
    found = await keys.get_many(client, map(_revoked_key, task_ids))
    return [id for id in task_ids if _revoked_key(id) in found]


def tell_worker(task_ids: Iterable[str]) -> None:
    """Celery then discards the task, stores REVOKED, and sends its signal and its event."""
    for id in task_ids:
        sys.modules["celery.worker.state"].revoked.add(id)
