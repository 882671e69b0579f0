"""Repeated reads of a directory: what gives a hit, and what ends one."""

import asyncio
import fcntl
import os
import shutil
import time
import urllib.request

import psutil
import pytest
from processes import PATIENCE, Node, frozen, kill_program, program_of, wait_for

import concord_kv
from concord_kv import aio
from concord_kv._times import steady_clock
from concord_kv._transport import cache as caches
from concord_kv._transport.cache import MISS
from concord_kv.django.cache import Cache


def cache_of(db):
    return db._client.pool().cache


def warm(db, key):
    """Reads a key until that is a hit. A slow machine may outlast a stamp."""

    def is_hit():
        db.get(key)
        return cache_of(db).get(key) is not MISS

    wait_for(is_hit)


@pytest.fixture
def timeless(monkeypatch):
    """No deadline passes, so only the file can end a hit."""
    monkeypatch.setattr(caches, "steady_clock", lambda: 0)


def test_a_hit_needs_no_server_and_returns_a_value_of_its_own(db, directory, timeless):
    values = {"document": {"list": [1, 2.5, True]}, "bytes": b"\xff", "text": "\N{SNOWMAN}", "null": None}
    db.put_many(values)
    django = Cache(f"concord://{directory}", {})
    django.set("page", [1])

    def read_and_change():
        db.get("document")["list"].clear()
        django.get("page").clear()
        assert {key: db.get(key, "default") for key in values} == values
        assert (db.get("absent", 1), db.get("absent", 2)) == (1, 2)
        assert (django.get("page"), django.get("absent", 3)) == ([1], 3)

    read_and_change()
    with frozen(program_of(directory)):
        read_and_change()
    django.clear()
    assert django.get("page") is None


def test_a_damaged_short_or_foreign_file_gives_misses(db, directory, timeless):
    stamps = directory / "stamps"
    other = directory.parent / "other"

    def replace_by_copy():
        shutil.copy(stamps, other)
        other.rename(stamps)

    def replace_by_pipe():
        os.mkfifo(other)
        other.rename(stamps)

    db.put("k", 0)
    for damage in (
        lambda: stamps.write_bytes(os.urandom(stamps.stat().st_size)),
        lambda: os.truncate(stamps, stamps.stat().st_size - 1),
        replace_by_copy,
        replace_by_pipe,
    ):
        warm(db, "k")
        damage()
        assert cache_of(db).get("k") is MISS
        with concord_kv.open(directory, timeout=PATIENCE) as newcomer:
            before = newcomer.get("k")
            db.increment("k")
            assert db.get("k") == newcomer.get("k") == before + 1


def test_a_locked_copy_of_the_file_gives_no_hit(db, directory, tmp_path, timeless):
    db.put("k", 1)
    warm(db, "k")
    with open(shutil.copy(directory / "stamps", tmp_path)) as copy:
        fcntl.flock(copy, fcntl.LOCK_EX)
        db._client.pool().cache = caches.Cache(str(tmp_path))
        assert db.get("k") == 1
        db.put("k", 2)
        assert db.get("k") == 2


def test_hits_end_with_the_owner_the_directory_and_the_handle(db, directory, timeless):
    db.put("k", 1)
    warm(db, "k")
    kill_program(directory)
    # The last thread of a process can outlast its first one.
    wait_for(lambda: cache_of(db).get("k") is MISS)
    warm(db, "k")
    with frozen(program_of(directory)):
        shutil.rmtree(directory)
        assert cache_of(db).get("k") is MISS
    db.put("k", 2)
    warm(db, "k")
    db.close()
    assert str(directory / "stamps") not in [file.path for file in psutil.Process().open_files()]
    with pytest.raises(concord_kv.Error, match="closed"):
        db.get("k")


def test_a_hit_ends_before_its_key_although_the_owner_is_paused(db, directory):
    wait_for(lambda: db.put("k", 1, ttl=0.8) and db.get("k") and cache_of(db).get("k") == 1)
    expired_at = steady_clock() + 0.8
    with frozen(program_of(directory)):
        wait_for(lambda: steady_clock() > expired_at)
        assert cache_of(db).get("k") is MISS


def test_the_memory_is_bounded(db, monkeypatch, timeless):
    monkeypatch.setattr(caches, "CACHE_BYTES_MAX", 10_000)
    values = {str(number): "v" * 1000 for number in range(30)}
    values["large"] = "v" * (caches.VALUE_BYTES_MAX + 1)
    db.put_many(values)
    assert {key: db.get(key) for key in values} == values
    kept = [key for key in values if cache_of(db).get(key) is not MISS]
    assert len(kept) < 10 and kept[-1] == "29"


def test_reads_without_hits_stop_asking_for_stamps_and_repeated_reads_begin_again(db, timeless):
    def read(keys):
        assert [db.get(key) for key in keys] == [None] * len(keys)

    once = [f"once/{number}" for number in range(caches.CREDITS_FIRST + 4 * caches.PROBE_INTERVAL)]
    read(once)
    assert len(cache_of(db)._entries) == caches.CREDITS_FIRST + 4
    repeated = [f"repeated/{number}" for number in range(100)]
    for _ in range(5):
        read(repeated)
    hits = cache_of(db).hits
    read(repeated)
    assert cache_of(db).hits == hits + len(repeated)


def test_a_server_that_is_a_guest_passes_stamps_on_and_a_port_grants_none(db, directory):
    with Node(directory, CONCORD_SHARED="true") as owner:
        wait_for(owner.is_ready)
        db.put("k", 1)
        warm(db, "k")
        owner.call("PUT", "/kv/k", {"value": 2})
        assert db.get("k") == db.record("k").value == 2
        # The server answers no read from a cache of its own.
        with frozen(owner.process.pid), concord_kv.open(directory, timeout=0.3) as hurried:
            with pytest.raises(concord_kv.Unavailable):
                hurried.record("k")
        headers = {"x-concord-stamps": "1", "content-type": "application/json"}
        for path, body in (("k", None), ("bulk/get", b'{"keys":["k"]}')):
            request = urllib.request.Request(f"{owner.url}/api/v1/kv/{path}", body, headers)
            with urllib.request.urlopen(request, timeout=PATIENCE) as answer:
                assert "x-concord-stamps" not in answer.headers


async def test_joined_gets_fill_the_cache_and_a_loop_of_hits_lets_other_tasks_run(directory, timeless):
    async with aio.open(directory, timeout=PATIENCE) as db:
        await db.put_many({"a": 1, "b": 2, "c": 3})
        assert await asyncio.gather(*map(db.get, "abcd")) == [1, 2, 3, None]
        with frozen(program_of(directory)):
            assert await asyncio.gather(*map(db.get, "dcba")) == [None, 3, 2, 1]
        write = asyncio.create_task(db.put("c", 4))
        while await db.get("c") == 3:
            pass
        await write
        assert await db.get("c") == 4


async def test_a_loop_that_computes_between_its_hits_keeps_its_lock_and_lets_timers_run(directory):
    async with aio.open(directory, timeout=PATIENCE) as db:
        await db.put("config", 1)
        async with db.lock("import", ttl=3) as guard:
            ticks = []
            ticker = asyncio.create_task(tick(ticks))
            for _ in range(80):
                await db.get("config")
                # This stands for a computation.
                time.sleep(0.05)
            ticker.cancel()
            # The timer starts again after one hit, and is due at the next one.
            assert len(ticks) >= 20
            await guard.put("done", 1)


async def tick(ticks):
    while True:
        await asyncio.sleep(0.001)
        ticks.append(None)


@pytest.mark.parametrize("read", ["db.get('config')", "cache.get('config')"])
def test_a_greenlet_that_computes_between_its_hits_lets_timers_run(script, directory, read):
    code = f"""
        from concord_kv.django.cache import Cache
        cache = Cache("concord://{directory}", {{}})
        {read}
        ticks = []

        def tick():
            while True:
                gevent.sleep(0.001)
                ticks.append(None)

        gevent.spawn(tick)
        for _ in range(40):
            {read}
            gevent.monkey.get_original("time", "sleep")(0.01)
        print(len(ticks))
    """
    assert int(script(code, before="import gevent.monkey\ngevent.monkey.patch_all()").result()) >= 20
