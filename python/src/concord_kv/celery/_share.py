"""Keeps the results that have a deadline within their share of the store. Beyond it, the oldest expire early.

The store knows only its whole size. So the size of the results is their number times the average of a sample.
Processes that evict at the same time choose the same results.
"""

import contextlib
import math
from typing import NamedTuple
from urllib.parse import urlencode

from .._client import Client
from .._errors import Error
from .._log import log
from .._times import steady_clock
from .._values import Fields
from . import _reserve
from ._room import Size, room_of
from ._store import PREFIX, commit, count_keys, is_full, read

# The parts of the limit that results may have: at most, and however full the store is.
_SHARE_MAX = 1 / 2
_SHARE_MIN = 1 / 16
# Between those two, results yield to other data above this part.
_STORE_MAX = 3 / 4
# An eviction also makes this much room for the next results.
_SPARE = 1 / 16
# A process looks again when it has written this part of the limit.
_CHECK_PART = 64
_UNLIMITED_CHECK_BYTES = 1 << 20
_SIZE_SAMPLE_KEYS = 32
_SIZE_SAMPLE_SECONDS = 1
# With more results, it takes the oldest quarter of this many.
_AGE_SAMPLE_KEYS = 20_000
_PAGE_KEYS = 5000
_DELETES_PER_WRITE = 1000
_ROUNDS_MAX = 8
_FUTILE_SECONDS = 0.5
_LOG_SECONDS = 60
# While it exists, `concord health` warns.
_EVICTED = f"{PREFIX}evicted"
_EVICTED_TTL = "1h"
_ENDED = ":state:ended"


class _Kind(NamedTuple):
    prefix: str
    # Of the keys of chords, only the mark of an ended one may go.
    suffix: str = ""

    def may_evict(self, record: Fields) -> bool:
        return bool(record.get("expires_at")) and "key" in record and record["key"].endswith(self.suffix)


class _Usage(NamedTuple):
    keys: int
    evictable_keys: float
    evictable_bytes: float


class _Sample(NamedTuple):
    keys: int
    # Of those that may be evicted.
    sizes: list[int]
    taken_at: float


class Share:
    """Threads share it without a lock. A race only repeats a check."""

    def __init__(self, client: Client, results: str, groups: str, chords: str) -> None:
        """Takes the starts of the keys."""
        # Until then, a refused write does not look for results to evict again.
        self.futile_until = 0.0
        self._client = client
        self._kinds = [_Kind(results), _Kind(groups), _Kind(chords, _ENDED)]
        self._bytes_until_check = 0
        # Samples begin at the last id that was written, because that is as random as the ids are.
        self._start = ""
        self._samples: dict[_Kind, _Sample] = {}
        self._unlogged = 0
        self._next_log = 0.0

    def note_write(self, key: str, size: int) -> None:
        self._bytes_until_check -= _counted(key, size)
        if self._bytes_until_check < 0:
            self._start = key.rpartition(":")[2]
            self.trim()

    def trim(self, refusal: Error | None = None) -> bool:
        """Returns whether it has evicted. After an error of the store, the next call does the rest."""
        evicted = 0
        self._bytes_until_check = _UNLIMITED_CHECK_BYTES
        with contextlib.suppress(Error):
            # A token that may not read the size learns the limit from a refusal.
            size = room_of(self._client).read() or _size_at(refusal)
            for _ in range(_ROUNDS_MAX):
                if size is None:
                    break
                self._bytes_until_check = size.limit // _CHECK_PART
                count = self._evict(size)
                evicted += count
                size = room_of(self._client).read() if count else None
        self.futile_until = 0 if evicted else steady_clock() + _FUTILE_SECONDS
        self._log(evicted)
        return evicted > 0

    def note_dropped(self) -> None:
        """Makes `health` warn of a result for which a full store had no room."""
        with contextlib.suppress(Error):
            _reserve.keep(self._client, _EVICTED, None, count_max=1)

    def _evict(self, size: Size) -> int:
        data, limit = size
        if data <= limit * _SHARE_MAX:
            return 0
        usages = [self._usage(kind) for kind in self._kinds]
        estimate = sum(usage.evictable_bytes for usage in usages)
        # The estimate is too high for values that the store has compressed.
        results = min(estimate, data)
        share = min(max(limit * _STORE_MAX - (data - results), limit * _SHARE_MIN), limit * _SHARE_MAX)
        if results <= share:
            return 0
        excess = results - max(share - limit * _SPARE, limit * _SHARE_MIN)
        count = math.ceil(excess / estimate * sum(usage.evictable_keys for usage in usages))
        return self._delete(self._oldest(count, usages))

    def _usage(self, kind: _Kind) -> _Usage:
        keys = count_keys(self._client, kind.prefix)
        sample = self._samples.get(kind)
        if not (sample and sample.keys and steady_clock() < sample.taken_at + _SIZE_SAMPLE_SECONDS):
            records = self._list(kind, min(keys, _SIZE_SAMPLE_KEYS), with_values=not kind.suffix)
            sizes = [_counted(it["key"], _value_bytes(it)) for it in records if kind.may_evict(it)]
            sample = self._samples[kind] = _Sample(len(records), sizes, steady_clock())
        scale = keys / max(sample.keys, 1)
        return _Usage(keys, len(sample.sizes) * scale, sum(sample.sizes) * scale)

    def _oldest(self, count: int, usages: list[_Usage]) -> list[Fields]:
        part = min(_AGE_SAMPLE_KEYS / sum(usage.keys for usage in usages), 1)
        records: list[Fields] = []
        for kind, usage in zip(self._kinds, usages, strict=True):
            records += filter(kind.may_evict, self._list(kind, math.ceil(usage.keys * part), with_values=False))
        records.sort(key=lambda record: record["mod_revision"])
        return records[: count if part == 1 else min(count, len(records) // 4)]

    def _list(self, kind: _Kind, count: int, with_values: bool) -> list[Fields]:
        records: list[Fields] = []
        middle = kind.prefix + self._start
        # A prefix ends with a colon, and this character follows it.
        for start, end in ((middle, f"{kind.prefix[:-1]};"), (kind.prefix, middle)):
            while len(records) < count and start < end:
                query = urlencode({"start": start, "end": end, "limit": min(count - len(records), _PAGE_KEYS)})
                page = read(self._client, f"/kv?with_ttl&{'' if with_values else 'keys_only&'}{query}")
                records += page["items"]
                if page["next_cursor"] is None or not page["items"] or "key" not in records[-1]:
                    break
                start = records[-1]["key"] + "\0"
        return records

    def _delete(self, records: list[Fields]) -> int:
        """A result that was written again meanwhile stays."""
        deleted = 0
        for start in range(0, len(records), _DELETES_PER_WRITE):
            steps = [_delete_unchanged(record) for record in records[start : start + _DELETES_PER_WRITE]]
            mark = {"put": {"key": _EVICTED, "value": None, "ttl": _EVICTED_TTL}}
            try:
                answer = commit(self._client, {"success": [*steps, mark]})
            except Error as error:
                if not is_full(error):
                    raise
                answer = commit(self._client, {"success": steps})
            deleted += sum(result["txn"]["succeeded"] for result in answer["results"][: len(steps)])
        return deleted

    def _log(self, evicted: int) -> None:
        self._unlogged += evicted
        if self._unlogged and steady_clock() >= self._next_log:
            log.warning(
                "the %d oldest results have expired early, because results exceed their share of the store: shorten "
                "result_expires, set ignore_result, or raise the limit of the store",
                self._unlogged,
            )
            self._unlogged, self._next_log = 0, steady_clock() + _LOG_SECONDS


_shares: dict[tuple[Client, str], Share] = {}


def share_of(client: Client, results: str, groups: str, chords: str) -> Share:
    """Celery makes a backend for each thread. They share one."""
    return _shares.setdefault((client, results), Share(client, results, groups, chords))


def trim_all(client: Client, refusal: Error | None) -> bool:
    """Trims the results that the backends of this process have in a store. Returns whether it has evicted."""
    shares = _shares.copy().items()
    own = [share for (its, _), share in shares if its.settings.shares_endpoint(client.settings)]
    return any([share.trim(refusal) for share in own if steady_clock() >= share.futile_until])


def _size_at(refusal: Error | None) -> Size | None:
    limit = refusal and refusal.details.get("limit")
    return Size(limit, limit) if isinstance(limit, int) else None


def _counted(key: str, value_bytes: int) -> int:
    """Returns what a record with a deadline adds to the size of the store."""
    return (2 * len(key) + value_bytes) * 5 // 4 + 96


def _value_bytes(record: Fields) -> int:
    value = record.get("value")
    length = len(value) if isinstance(value, str) else 0
    return length * 3 // 4 if record.get("format") == "binary" else length


def _delete_unchanged(record: Fields) -> Fields:
    compare = {"key": record["key"], "mod_revision": record["mod_revision"]}
    return {"txn": {"compare": [compare], "success": [{"delete": {"key": record["key"]}}]}}
