"""Keeps the results that have a deadline within their share of the store. Beyond it, the oldest expire early.

A fresh result expires only while producers are refused: for a write that lacks room, or to leave the last sixteenth of
the store to the application's writes.
The store knows only its whole size. So the size of the results is their number times the average of a sample.
"""

import contextlib
import math
from collections.abc import Callable
from urllib.parse import urlencode

from .._client import Client
from .._errors import Error
from .._log import log
from .._times import steady_clock
from .._values import Fields
from . import _results
from ._losses import EVICTED, PASSED_ON, mark_key
from ._room import BEGUN_WORK, NEW_WORK, Need, Size, room_of
from ._store import commit, count_keys, encode_ttl, read

FRESH_SECONDS = 60
# The parts of the limit that results may have: at most, and however full the store is.
_SHARE_MAX = 1 / 2
_SHARE_MIN = 1 / 16
# Between those two, results yield to other data above this part.
_STORE_MAX = 3 / 4
# An eviction also makes this much room for the next results.
_SPARE = 1 / 16
# Unless a write lacks room, no fresh result expires for less than this part of the limit.
_USEFUL_MIN = 1 / 256
# The part of the share that the marks of expired results may have.
_MARKS_MAX = 1 / 4
# What a key with a deadline adds to the store beside its value, which is about all that a mark adds.
_KEY_BYTES = 240
# A process looks again when it has written this part of the limit.
_CHECK_PART = 64
_UNLIMITED_CHECK_BYTES = 1 << 20
_SIZE_SAMPLE_KEYS = 32
# With more results, it takes the oldest quarter of this many.
_AGE_SAMPLE_KEYS = 20_000
_PAGE_KEYS = 5000
_DELETES_PER_WRITE = 128
_FUTILE_SECONDS = 0.5
_LOG_SECONDS = 60


class Share:
    """Threads share it without a lock. A race only repeats a check."""

    # The backend sets both: the TTLs of new results, and the mark that a record leaves.
    lifetimes: list[float]
    mark_of: Callable[[Fields], str | None]

    def __init__(self, client: Client, results: str, groups: str, chords: str) -> None:
        """Takes the starts of the keys."""
        # Until then, a refused write does not look for results to evict again.
        self.futile_until = 0.0
        self._client = client
        self._prefixes = [chords, groups, results]
        self._chords = chords
        self._marks = mark_key(results)
        self._bytes_until_check = 0
        # Until then, a nearly full store causes no earlier check.
        self._next_early_check = 0.0
        # Where lists begin, after their prefix. Each sample moves it.
        self._start = ""
        self._next_log = 0.0

    def note_write(self, size: int) -> None:
        self._bytes_until_check -= size + _KEY_BYTES
        if self._bytes_until_check < 0:
            self.trim()
        elif self._is_nearly_full(size + _KEY_BYTES) and not self.trim():
            self._next_early_check = steady_clock() + _FUTILE_SECONDS

    def trim(self, need: Need | None = None, refusal: Error | None = None) -> bool:
        """Returns whether it has evicted. After an error of the store, the next call does the rest."""
        evicted = 0
        self._bytes_until_check = _UNLIMITED_CHECK_BYTES
        with contextlib.suppress(Error):
            # A token that may not read the size learns the limit from a refusal.
            limit = refusal.details.get("limit") if refusal else None
            if size := room_of(self._client).read() or (limit and Size(limit, limit)):
                evicted = self._evict(size, need) if size.data > size.limit * _SHARE_MAX else 0
                self._bytes_until_check = 0 if evicted else size.limit // _CHECK_PART
            if evicted:
                commit(self._client, {"success": [{"put": {"key": EVICTED, "value": None, "ttl": "1h"}}]})
        if need and not evicted:
            self.futile_until = steady_clock() + _FUTILE_SECONDS
        if evicted and steady_clock() >= self._next_log:
            self._next_log = steady_clock() + _LOG_SECONDS
            log.warning(
                "results have expired early, because they exceed their share of the store: shorten result_expires, "
                "set ignore_result, or raise the limit of the store"
            )
        return evicted > 0

    def _is_nearly_full(self, written: int) -> bool:
        """Between two regular checks, a few processes together could fill the rest of the store."""
        if steady_clock() < self._next_early_check:
            return False
        try:
            return not room_of(self._client).has(Need(BEGUN_WORK, written))
        except Error:
            return False

    def _evict(self, size: Size, need: Need | None) -> int:
        data, limit = size
        counts = {prefix: count_keys(self._client, prefix) for prefix in self._prefixes}
        marks = count_keys(self._client, self._marks)
        sample = [pair for prefix, count in counts.items() for pair in self._sample(prefix, count)]
        # The estimate is too high for values that the store has compressed.
        results = min(sum(total for _, total in sample) + marks * _KEY_BYTES, data)
        evictable = results - limit * _SHARE_MIN
        if data - evictable >= limit:
            return 0
        share = min(max(limit * _STORE_MAX - (data - results), limit * _SHARE_MIN), limit * _SHARE_MAX)
        if results > share:
            if (surplus := marks * _KEY_BYTES - share * _MARKS_MAX) > 0:
                self._expire(self._oldest({self._marks: marks}), surplus)
                results -= surplus
            old = [record for record in self._oldest(counts) if not self._is_fresh(record)]
            if count := self._expire(old, results - max(share - limit * _SPARE, limit * _SHARE_MIN)):
                return count
        if need is None:
            # The application's writes cannot ask for room. They gain even if the store stays above that part.
            need = Need(BEGUN_WORK, 0)
            is_useful = evictable > limit * _USEFUL_MIN
        else:
            is_useful = evictable > need.lacks(size)
        if need.lacks(size) < 0 or not is_useful:
            return 0
        excess = min(need.lacks(size) + limit * _SPARE, evictable)
        if sum(total for record, total in sample if self.mark_of(record) == PASSED_ON) >= excess:
            return self._expire(self._oldest(counts), excess, lambda record: self.mark_of(record) == PASSED_ON)
        if need.part == NEW_WORK:
            return 0
        # A small result among large ones would go in vain.
        size_min = sum(total for _, total in sample) / max(sum(counts.values()), 1) / 2
        return self._expire(self._oldest(counts), excess, lambda record: _size_of(record) >= size_min)

    def _is_fresh(self, record: Fields) -> bool:
        return any(0 <= math.ceil(lifetime) - record["ttl"] < FRESH_SECONDS for lifetime in self.lifetimes)

    def _sample(self, prefix: str, count: int) -> list[tuple[Fields, float]]:
        """Returns records, each with the bytes of all those that it stands for."""
        records = self._list(prefix, min(count, _SIZE_SAMPLE_KEYS), with_values=prefix != self._chords)
        self._start = records[-1]["key"].removeprefix(prefix) if records else self._start
        return [(record, _size_of(record) * count / min(count, _SIZE_SAMPLE_KEYS)) for record in records]

    def _oldest(self, counts: dict[str, int]) -> list[Fields]:
        part = min(_AGE_SAMPLE_KEYS / max(sum(counts.values()), 1), 1)
        records = [it for prefix, count in counts.items() for it in self._list(prefix, math.ceil(count * part))]
        records.sort(key=lambda record: record["mod_revision"])
        return records if part == 1 else records[: len(records) // 4]

    def _list(self, prefix: str, count: int, with_values: bool = False) -> list[Fields]:
        """Returns those of `count` records that may be evicted. Of a chord, that is only the key of its end."""
        records: list[Fields] = []
        middle = prefix + self._start
        # A prefix ends with a colon, and this character follows it.
        for start, end in ((middle, f"{prefix[:-1]};"), (prefix, middle)):
            while len(records) < count and start < end:
                query = urlencode({"start": start, "end": end, "limit": min(count - len(records), _PAGE_KEYS)})
                page = read(self._client, f"/kv?with_ttl&{'' if with_values else 'keys_only&'}{query}")
                records += page["items"]
                if page["next_cursor"] is None or not page["items"] or "key" not in records[-1]:
                    break
                start = records[-1]["key"] + "\0"
        suffix = ":state:ended" if prefix == self._chords else ""
        return [it for it in records if it.get("ttl") and "key" in it and it["key"].endswith(suffix)]

    def _expire(self, records: list[Fields], excess: float, may_go: Callable[[Fields], bool] = bool) -> int:
        """Replaces records by their marks until `excess` bytes are free. A record that has changed stays."""
        deleted = 0
        while records and excess > 0:
            part, records = records[:_DELETES_PER_WRITE], records[_DELETES_PER_WRITE:]
            found, _ = _results.read(self._client, [record["key"] for record in part])
            # Another process is evicting too. Together they would evict twice as much.
            if len(found) < len(part) / 2:
                break
            steps: list[Fields] = []
            for record in ({**found[it["key"]], **it} for it in part if it["key"] in found):
                if excess > 0 and may_go(record):
                    key, mark = record["key"], self.mark_of(record)
                    put = {"put": {"key": mark_key(key), "value": mark, "ttl": encode_ttl(record["ttl"])}}
                    writes = [{"delete": {"key": key}}, *([put] if mark else [])]
                    compare = {"key": key, "mod_revision": record["mod_revision"]}
                    steps.append({"txn": {"compare": [compare], "success": writes}})
                    excess -= _size_of(record) - (_KEY_BYTES if mark else 0)
            if steps:
                deleted += sum(it["txn"]["succeeded"] for it in commit(self._client, {"success": steps})["results"])
        return deleted


# Celery makes a backend for each thread. They share one, by their client and the start of their results.
shares: dict[tuple[Client, str], Share] = {}


def trim_all(client: Client, need: Need, refusal: Error | None = None) -> bool:
    """Trims the results that the backends of this process have in a store. Returns whether it has evicted."""
    own = [share for (its, _), share in shares.copy().items() if its.settings.shares_endpoint(client.settings)]
    return any([share.trim(need, refusal) for share in own if steady_clock() >= share.futile_until])


def _size_of(record: Fields) -> int:
    value = record.get("value")
    length = len(value) if isinstance(value, str) else 0
    return _KEY_BYTES + (length * 3 // 4 if record.get("format") == "binary" else length) * 5 // 4
