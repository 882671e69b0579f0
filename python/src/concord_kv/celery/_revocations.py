"""Revocations, which outlast the workers that have received them.

A delayed task leaves a key that expires at its due time. So its revocation knows how long it must last. A full store
takes a revocation only into its reserve. Workers read it there, and store it when there is room.
"""

import sys
import time
from collections.abc import Collection, Iterable

from kombu import serialization

from .._client import Client
from .._drivers.threads import finish
from .._errors import Error
from .._log import log
from .._names import escape_name
from .._operations import keys
from .._values import Fields
from . import _reserve
from ._store import commit, encode_ttl, is_full

_KEEP_SECONDS = 3 * 3600
# A shorter delay needs no key, because each revocation lasts this much longer.
_SHORT_DELAY_SECONDS = 60
_IDS_PER_WRITE = 500
_RESERVE_KEYS_MAX = 16
_RESERVE_IDS_PER_KEY = 50
_UNSTORED_MAX = 10_000


class Revocations:
    def __init__(self, client: Client, root: str) -> None:
        self._client = client
        self._root = root
        self._reserve_key = f"{root}revoked"
        # Those that this worker has found in the reserve, and could not store yet.
        self._unstored: list[str] = []

    def steps_for_delay(self, task_id: str, due: float) -> list[Fields]:
        """A running task that is revoked can still retry, so this also extends an existing revocation."""
        delay = due - time.time()
        if delay <= _SHORT_DELAY_SECONDS:
            return []
        return [
            {"put": {"key": self._due_key(task_id), "value": due, "ttl": encode_ttl(delay)}},
            {"touch": {"key": self._revoked_key(task_id), "ttl": _ttl(due)}},
        ]

    def store(self, task_ids: list[str]) -> None:
        try:
            self._store(task_ids)
        except Error as error:
            if not is_full(error):
                raise
            if self._keep_in_reserve(task_ids):
                reached = "the workers that run now, or start within ten minutes"
            else:
                reached = "only the workers that run now"
            log.warning("the store is full, so this revocation reaches %s", reached)

    def read_reserve(self) -> None:
        if not has_worker():
            return
        records = finish(keys.scan(self._client, f"{self._reserve_key}#", None))
        found = [str(id) for record in records if isinstance(record.value, list) for id in record.value]
        self._unstored = list(dict.fromkeys([*self._unstored, *found]))[-_UNSTORED_MAX:]
        if self._unstored:
            self._store(self._unstored)
            commit(self._client, {"success": [{"delete": {"key": record.key}} for record in records]})
            self._unstored = []

    async def find(self, task_ids: Collection[str]) -> list[str]:
        if not task_ids or not has_worker():
            return []
        found = await keys.get_many(self._client, map(self._revoked_key, task_ids))
        return [id for id in task_ids if self._revoked_key(id) in found or id in self._unstored]

    def _store(self, task_ids: list[str]) -> None:
        for start in range(0, len(task_ids), _IDS_PER_WRITE):
            part = set(task_ids[start : start + _IDS_PER_WRITE])
            due = finish(keys.get_many(self._client, map(self._due_key, part)))
            ttls = {id: _ttl(due.get(self._due_key(id), 0)) for id in part}
            puts = [{"put": {"key": self._revoked_key(id), "value": None, "ttl": ttl}} for id, ttl in ttls.items()]
            commit(self._client, {"success": puts})

    def _keep_in_reserve(self, task_ids: list[str]) -> bool:
        starts = range(0, len(task_ids), _RESERVE_IDS_PER_KEY)
        parts = (task_ids[start : start + _RESERVE_IDS_PER_KEY] for start in starts)
        try:
            return all(_reserve.keep(self._client, self._reserve_key, part, _RESERVE_KEYS_MAX) for part in parts)
        except Error as error:
            if not is_full(error):
                raise
            return False

    def _revoked_key(self, task_id: str) -> str:
        return f"{self._root}revoked:{escape_name(task_id)}"

    def _due_key(self, task_id: str) -> str:
        return f"{self._root}due:{escape_name(task_id)}"


def _ttl(due: float) -> str:
    return encode_ttl(max(due - time.time(), 0) + _SHORT_DELAY_SECONDS + _KEEP_SECONDS)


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


def has_worker() -> bool:
    """A consumer of kombu alone knows no revocations."""
    return "celery.worker.state" in sys.modules


def tell_worker(task_ids: Iterable[str]) -> None:
    """Celery then discards the task, stores REVOKED, and sends its signal and its event."""
    for id in task_ids:
        sys.modules["celery.worker.state"].revoked.add(id)
