"""The storage for `limits`. A system test runs that library's own tests."""

import asyncio
import types

import limits
import pytest
from limits.storage import storage_from_string
from processes import PATIENCE, in_parallel

from concord_kv.limits import _windows

STRATEGIES = limits.strategies.STRATEGIES
strategies = pytest.mark.parametrize("strategy", STRATEGIES)


@pytest.fixture
def uri(directory, monkeypatch):
    monkeypatch.setenv("CONCORD_TIMEOUT", str(PATIENCE))
    return f"concord://{directory}"


@strategies
def test_concurrent_clients_of_both_kinds_get_exactly_the_limit(uri, strategy):
    limit = limits.parse("25/year")

    async def hit_with_tasks():
        limiter = limits.aio.strategies.STRATEGIES[strategy](storage_from_string(f"async+{uri}"))
        return sum(await asyncio.gather(*(limiter.hit(limit) for _ in range(10))))

    def hit(number):
        limiter = STRATEGIES[strategy](storage_from_string(uri))
        return asyncio.run(hit_with_tasks()) if number % 2 else sum(limiter.hit(limit) for _ in range(10))

    assert sum(in_parallel(4, hit)) == 25


@strategies
def test_a_large_hit_is_small_and_only_a_fixed_window_writes_a_denial(db, uri, strategy):
    limiter = STRATEGIES[strategy](storage_from_string(uri))
    limit = limits.parse("1000001/year")
    name = "long" * 1000
    assert limiter.hit(limit, name, cost=1_000_000)
    assert limiter.get_window_stats(limit, name).remaining == 1
    stored = db.scan()
    assert len(str([record.value for record in stored])) < 100
    assert all(record.expires_at for record in stored)
    assert not limiter.hit(limit, name, cost=2)
    assert (db.scan().revision > stored.revision) == (strategy == "fixed-window")
    limiter.clear(limit, name)
    assert db.scan() == []


@pytest.mark.parametrize(
    ("strategy", "remaining"), [("moving-window", [0, 4, 10, 10]), ("sliding-window-counter", [0, 3, 8, 10])]
)
def test_old_hits_leave_the_window(uri, monkeypatch, strategy, remaining):
    def at(hours):
        monkeypatch.setattr(_windows, "time", types.SimpleNamespace(time=lambda: (500_000 + hours) * 3600))
        return STRATEGIES[strategy](storage_from_string(uri))

    limit = limits.parse("10/hour")
    assert at(0).hit(limit, cost=4)
    assert at(0.5).hit(limit, cost=6)
    assert [at(hours).get_window_stats(limit).remaining for hours in [0.9, 1.25, 1.75, 2]] == remaining
    assert not at(1.25).hit(limit, cost=remaining[1] + 1)
    assert at(1.25).hit(limit, cost=remaining[1])


def test_clear_and_reset_delete_only_their_own_keys(db, uri):
    storage = storage_from_string(uri)
    other = storage_from_string(uri, key_prefix="@limits:other")
    db.put("LIMITER/mine", 1)
    other.incr("a", 3600)
    for name in ["a", "ab", "a#b"]:
        storage.incr(name, 3600)
    storage.clear("a")
    assert storage.reset() == 2
    assert (db.get("LIMITER/mine"), other.get("a"), storage.check()) == (1, 1, True)


def test_an_outage_is_an_error(dead_address, monkeypatch):
    monkeypatch.setenv("CONCORD_TIMEOUT", "100ms")
    storage = storage_from_string(f"concord://{dead_address}", wrap_exceptions=True)
    assert not storage.check()
    with pytest.raises(limits.errors.StorageError):
        storage.incr("a", 1)


@pytest.mark.parametrize("wrong", ["concord://./data", "concord://secret@a", "concord://a/b", "concord:///a?secret"])
def test_a_wrong_uri_is_refused_and_not_quoted(wrong):
    with pytest.raises(ValueError, match="forms") as caught:
        storage_from_string(wrong)
    assert "secret" not in str(caught.value)
