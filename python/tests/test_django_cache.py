"""The cache for Django. A system test runs Django's own tests."""

import asyncio
import contextlib
import decimal
import json
import math
import pickle
import random
import re
import secrets
import shlex
import subprocess
import time
import traceback
import uuid
from datetime import timedelta
from pathlib import Path

import pytest
from django.core.cache import CacheKeyWarning
from django.core.cache.backends.redis import RedisSerializer
from django.core.exceptions import ImproperlyConfigured
from processes import PATIENCE, Node, Script, in_parallel, kill_program, outlast, wait_for
from relay import LOSE, rejection

import concord_kv
from concord_kv._drivers.threads import finish
from concord_kv.django import _adoption, _eviction, _tenant
from concord_kv.django.cache import Cache, _open

pytestmark = pytest.mark.filterwarnings("ignore::django.core.cache.CacheKeyWarning")

TENANT = "django-cache"
SMALL = 100_000


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    monkeypatch.setenv("CONCORD_TIMEOUT", str(PATIENCE))


def started(location, params=None, **options):
    """Returns a cache as a new process has it."""
    _open.cache_clear()
    return Cache(location, {**(params or {}), "OPTIONS": options})


@pytest.fixture
def uri(directory):
    return f"concord://{directory}"


@pytest.fixture
def cache(uri):
    return started(uri)


@pytest.fixture
def small(uri):
    return started(uri, MAX_BYTES=SMALL)


def concord(*arguments):
    done = subprocess.run(["concord", *map(str, arguments)], capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def call(db, method, path, body=None):
    return finish(db._client.write(method, path, body))


def report(db, tenant=TENANT):
    found = finish(db._client.read(f"/tenants/{tenant}/usage"))
    return found["quota"] | found["usage"]


def noise(size, seed=0):
    """The store cannot compress it."""
    return random.Random(seed).randbytes(size)


def only_record(db):
    (record,) = db.scan(f"{TENANT}:")
    return record


def fill(cache, count, size=1000, name="old"):
    assert cache.set_many({f"{name}{number}": noise(size, number) for number in range(count)}) == []


# Entries


@pytest.mark.parametrize("value", [0, -(2**63), 2**63 - 1])
def test_an_integer_is_json(cache, db, value):
    cache.set("key", value)
    assert cache.get("key") == only_record(db).value == value


def test_other_values_are_pickled_and_keep_their_type(cache, db):
    for value in [True, None, 1.0, "7", b"7", 2**63, -(2**63) - 1, (1, {2: {3}}), re.IGNORECASE, "\udcff"]:
        cache.set("key", value)
        for found in [cache.get("key", "absent"), cache.get_many(["key"])["key"], pickle.loads(only_record(db).value)]:
            assert (found, type(found)) == (value, type(value))


def test_keys_have_any_length_and_content_and_are_not_stored(cache, db):
    keys = ["", ".", "..", "bulk", "a/b?c#d%20 \r\n\0", "清", "\udcff", "x" * 2_000_000, "x" * 2_000_000 + "y", 7]
    for number, key in enumerate(keys):
        assert cache.add(key, number)
        assert cache.incr(key) == number + 1
    assert cache.get_many(keys) == {key: number + 1 for number, key in enumerate(keys)}
    assert all(re.fullmatch(f"{TENANT}:[0-9a-f]{{32}}", record.key) for record in db.scan())
    cache.delete_many(keys)
    assert db.scan() == []


@pytest.mark.filterwarnings("error")
def test_only_keys_that_memcached_refuses_cause_a_warning(cache):
    for key in ["x" * 250, "清", "\x80\xa0"]:
        cache.validate_key(key)
    for key in ["x" * 251, "\x7f", *map(chr, range(0x21))]:
        with pytest.warns(CacheKeyWarning):
            cache.validate_key(key)


def test_the_key_of_an_entry_stays_the_same_in_later_releases(cache, db):
    cache.set("answer", 42)
    assert only_record(db).key == "django-cache:8f3b2934a5c6cca202d0c762b43e9c16"


@pytest.mark.parametrize("foreign", ["text", "5", {"a": 1}, True, 1.5, b"", b"secret", b"cgone\nClass\n."])
def test_a_value_that_cannot_be_read_is_a_miss(cache, db, caplog, foreign):
    cache.set("key", 1)
    db.put(only_record(db).key, foreign)
    assert (cache.get("key", "miss"), cache.get_many(["key"]), "key" in cache) == ("miss", {}, False)
    with pytest.raises(ValueError, match="not found"):
        cache.incr("key")
    assert "counts as absent" in caplog.text and "secret" not in caplog.text
    cache.set("key", "new")
    assert cache.get("key") == "new"


def test_get_many_returns_the_entries_around_an_unreadable_one_in_order(cache, db, caplog):
    cache.set("unreadable", 1)
    db.put(only_record(db).key, b"secret")
    cache.set_many({"z": "text", "none": None, "a": 7})
    found = cache.get_many(["z", "unreadable", "absent", "none", "a"])
    assert list(found.items()) == [("z", "text"), ("none", None), ("a", 7)]
    assert caplog.text.count("counts as absent") == 1 and "secret" not in caplog.text


def test_calls_take_any_number_of_keys(cache, db):
    values = {f"key{number}": number for number in range(10_100)}
    assert cache.set_many(values) == []
    assert cache.get_many(iter([*values, "absent", "key1"])) == values
    cache.delete_many(key for key in values if key != "key7")
    assert only_record(db).value == 7


def test_large_values_are_written_in_parts(cache, db):
    values = {number: bytes([number]) * 600_000 for number in range(4)}
    assert cache.set_many(values) == []
    assert cache.get_many(values) == values
    assert len({record.mod_revision for record in db.scan()}) == 4


def test_an_answer_that_is_too_large_is_read_in_halves(relay):
    cache = started(relay.url.replace("http", "concord"))
    values = {number: str(number) for number in range(9)}
    cache.set_many(values)
    relay.intercept = lambda _, body: len(body["keys"]) > 2 and rejection(413, "batch_too_large")
    assert cache.get_many(values) == values


# Timeouts


@pytest.mark.parametrize(
    ("timeout", "expected"),
    [
        (None, None),
        (math.inf, None),
        (10**400, None),
        (99 * 365 * 86400, 99 * 365 * 86400),
        (9000.5, 9000.5),
        ("9000", 9000),
        (decimal.Decimal(9000), 9000),
        (timedelta(days=1), 86400),
    ],
)
def test_each_write_sets_the_deadline(cache, db, timeout, expected):
    def touch(key, value, timeout):
        cache.set(key, value, 5000)
        assert cache.touch(key, timeout) is True

    for write in [cache.set, cache.add, touch, lambda key, value, timeout: cache.set_many({key: value}, timeout)]:
        write("key", "value", timeout)
        assert only_record(db).expires_at == (expected and pytest.approx(time.time() + expected, abs=PATIENCE))
        assert cache.delete("key") is True


def test_the_setting_is_the_default_timeout(uri, db):
    started(uri, {"TIMEOUT": 9000}).set("key", 1)
    assert only_record(db).expires_at == pytest.approx(time.time() + 9000, abs=PATIENCE)


@pytest.mark.parametrize("timeout", [0, -1, -0.5, -math.inf, -(10**400)])
def test_a_timeout_that_has_passed_deletes(cache, db, timeout):
    cache.set_many(dict.fromkeys("abcd", 1))
    cache.set("a", 2, timeout)
    assert cache.set_many({"b": 2}, timeout) == []
    assert [cache.touch("c", timeout), cache.touch("c", timeout)] == [True, False]
    assert [cache.add("d", 2, timeout), cache.add("e", 2, timeout)] == [False, True]
    assert cache.get_many("abcde") == {"d": 1}


def test_a_fraction_of_a_second_is_a_timeout(cache, db):
    with db.watch(f"{TENANT}:", after=db.put("start", None)) as events:
        cache.set("key", 1, 0.0001)
        assert [next(events).kind, next(events).kind] == ["put", "expire"]
    assert cache.touch("key") is False
    with pytest.raises(ValueError, match="finite"):
        cache.set("key", 1, math.nan)


# Atomic calls


def test_add_is_a_lock(cache, db):
    for number in range(5):
        winners = in_parallel(8, lambda thread, key=number: cache.add(key, thread, None))
        assert winners.count(True) == 1 and cache.get(number) == winners.index(True)
    assert cache.add("short", 1, 0.05)
    outlast(db, 0.05)
    assert cache.add("short", 2)


@pytest.mark.parametrize("start", [0, 2**63 - 20, 2**80, 0.5, decimal.Decimal("0.1")])
def test_incr_is_atomic_and_keeps_the_deadline(cache, db, start):
    cache.set("key", start, 9000)
    deadline = only_record(db).expires_at
    sums = in_parallel(4, lambda _: [cache.incr("key") for _ in range(10)])
    assert sorted(total for some in sums for total in some) == [start + number for number in range(1, 41)]
    assert cache.decr("key", 40) == cache.get("key") == start
    assert cache.incr("key", 2**70) == start + 2**70
    assert only_record(db).expires_at == deadline


def test_incr_needs_a_number_and_creates_nothing(cache, db):
    for delta in [1, 2**70]:
        with pytest.raises(ValueError, match="'key' not found"):
            cache.incr("key", delta)
    assert db.scan() == []
    cache.set("key", "5")
    with pytest.raises(TypeError):
        cache.incr("key")
    assert cache.get("key") == "5"


def test_a_lost_answer_repeats_no_write(relay):
    cache = started(relay.url.replace("http", "concord"))
    relay.faults = iter([LOSE, None] * 3)
    assert cache.add("key", 1) is True
    assert cache.incr("key") == cache.get("key") == 2
    assert next(relay.faults, "used") == "used"


async def test_the_asynchronous_calls_are_atomic_too(cache, db):
    assert await cache.aset_many({"a": 0, "b": 1}, 9000) == []
    revision = db.scan().revision
    assert await cache.aget_many("abc") == {"a": 0, "b": 1}
    await cache.adelete_many("bc")
    deadline = only_record(db).expires_at
    assert sorted(await asyncio.gather(*(cache.aincr("a") for _ in range(10)))) == list(range(1, 11))
    assert await cache.adecr("a") == await cache.aget("a") == 9
    assert (only_record(db).expires_at, db.scan().revision) == (deadline, revision + 12)


# Processes


def opening(uri):
    return f"from concord_kv.django.cache import Cache\ncache = Cache({uri!r}, {{}})"


def test_many_processes_create_the_tenant_at_once(uri, db):
    code = "print('ready'); input(); print(cache.add('count', 0)); cache.incr('count')"
    with contextlib.ExitStack() as stack:
        scripts = [stack.enter_context(Script([opening(uri), code])) for _ in range(6)]
        assert [script.line() for script in scripts] == ["ready"] * 6
        for script in scripts:
            script.proceed()
        assert sorted(script.result() for script in scripts) == ["False"] * 5 + ["True"]
    assert only_record(db).value == 6


def test_forked_children_get_their_own_answers(uri):
    code = """
        import os
        cache.set("count", 0)
        children = [os.fork() or count() for _ in range(3)]
        print([os.waitpid(child, 0)[1] for child in children], cache.get("count"))
    """
    count = """
        def count():
            for number in range(30):
                cache.set(os.getpid(), (os.getpid(), number))
                assert cache.get(os.getpid()) == (os.getpid(), number)
                cache.incr("count")
            os._exit(0)
    """
    with Script([opening(uri), count, code]) as script:
        assert script.result() == "[0, 0, 0] 90"


def test_greenlets_share_the_connections(uri):
    code = f"""
        import gevent, os
        def count(number):
            own = Cache({uri!r}, {{}})
            own.add("count", 0)
            own.set(number, str(number))
            own.incr("count")
            own.close()
            return own.get(number) == str(number)
        greenlets = gevent.joinall([gevent.spawn(count, number) for number in range(200)], raise_error=True)
        print(all(one.value for one in greenlets), cache.get("count"), len(os.listdir("/dev/fd")) < 100)
    """
    with Script(["from gevent import monkey; monkey.patch_all()", opening(uri), code]) as script:
        assert script.result() == "True 200 True"


def test_entries_outlast_a_kill_of_the_program(cache, directory):
    cache.set("key", "value")
    kill_program(directory)
    assert cache.get("key") == "value"


def test_a_cluster_counts_and_evicts_while_a_node_fails(cluster):
    cache = started("concord://" + ",".join(node.address for node in cluster), MAX_BYTES=SMALL)
    for number, node in enumerate(cluster):
        fill(cache, 120, name=f"round {number}:")
        assert cache.add(number, 0)
        node.kill()
        assert sorted(in_parallel(4, lambda _, key=number: cache.incr(key))) == [1, 2, 3, 4]
        node.start()
        wait_for(node.is_ready)
    assert SMALL / 2 < cluster[0].call("GET", f"/tenants/{TENANT}/usage")["usage"]["storage_bytes"] <= SMALL


# The tenant


@pytest.mark.parametrize(("limit", "expected"), [(80 << 20, 10 << 20), (3 << 30, 256 << 20)])
def test_the_default_quota_follows_the_limit_of_the_store(cache, db, limit, expected):
    call(db, "PUT", "/cluster/limit", {"limit_bytes": limit})
    cache.set("key", 1)
    quota = report(db)
    assert (quota["max_storage_bytes"], quota["max_keys"]) == (expected, min(expected // 256, 1_000_000))
    assert quota["max_ops_per_sec"] == "unlimited"


def test_the_first_write_to_a_small_node_knows_its_limit(cache, db, directory):
    directory.mkdir()
    (directory / "concord.toml").write_text('[limits]\nmemory_bytes = "256MiB"\n')
    cache.set("key", 1)
    assert report(db)["max_storage_bytes"] <= 8 << 20


def test_no_setting_lets_the_cache_fill_the_store(uri, db, caplog):
    call(db, "PUT", "/cluster/limit", {"limit_bytes": 1 << 20})
    fill(started(uri, MAX_BYTES=10**9), 6000, size=190)
    assert report(db)["max_storage_bytes"] == 1 << 19
    assert caplog.text.count("MAX_BYTES exceeds half") == 1
    db.put("other data", noise(50_000))
    db.put("more", 1)


def test_a_changed_setting_changes_the_quota(uri, db):
    fill(started(uri, MAX_BYTES=SMALL), 200)
    fill(started(uri, MAX_BYTES=10 * SMALL), 500)
    assert (report(db)["max_storage_bytes"], report(db)["keys"]) == (10 * SMALL, 500)
    started(uri).set("key", 1)
    assert report(db)["max_storage_bytes"] == 10 * SMALL
    started(uri, MAX_BYTES=SMALL).set("key", 2)
    assert SMALL * 0.9 < report(db)["storage_bytes"] <= report(db)["max_storage_bytes"] == SMALL


def test_two_settings_do_not_change_the_quota_with_each_write(uri, db, monkeypatch):
    monkeypatch.setattr(_tenant, "_CHECK_SECONDS", 0)
    monkeypatch.setattr(_tenant, "_RESIZE_SECONDS", math.inf)
    old, new = started(uri, MAX_BYTES=SMALL), started(uri, MAX_BYTES=2 * SMALL)
    for cache in [old, new, old]:
        cache.set("key", 1)
    started(uri, MAX_BYTES=3 * SMALL).set("key", 1)
    for cache in [old, new]:
        cache.set("key", 1)
        assert report(db)["max_storage_bytes"] == 3 * SMALL


@pytest.mark.parametrize("quota", ["max_keys", "max_storage_bytes"])
def test_an_unlimited_tenant_gets_a_quota(cache, db, quota):
    call(db, "POST", "/tenants", {"id": TENANT, quota: "unlimited"})
    cache.set("key", 1)
    assert isinstance(report(db)[quota], int)


@pytest.mark.parametrize("query", ["", "?delete_keys=true"])
def test_a_deleted_tenant_returns(small, db, query):
    fill(small, 50)
    call(db, "DELETE", f"/tenants/{TENANT}{query}")
    fill(small, 300, name="new")
    assert SMALL / 2 < report(db)["storage_bytes"] <= report(db)["max_storage_bytes"] == SMALL


def test_processes_that_start_at_once_adopt_the_entries_and_locks_of_an_earlier_cache(uri, small, db, monkeypatch):
    monkeypatch.setattr(_adoption, "_PAGE_KEYS", 7)
    fill(small, 20)
    small.set("count", 0)
    with small.lock("report") as lock:
        call(db, "DELETE", f"/tenants/{TENANT}")
        caches = [started(uri, MAX_BYTES=SMALL) for _ in range(6)]
        assert sorted(in_parallel(6, lambda number: caches[number].incr("count"))) == [1, 2, 3, 4, 5, 6]
        assert lock.locked() and report(db)["keys"] == 22


@pytest.mark.parametrize(
    ("name", "value", "sample_keys"),
    [
        ("order:1", 1, 1),
        ("f" * 33, 1, 1),
        ("f" * 32 + "\n", 1, 1),
        ("lock:report#" + "0" * 16, "", 1),
        (uuid.UUID(int=7).hex, {"total": 7}, 100),
        (uuid.UUID(int=7).hex, b"\x89PNG", 100),
    ],
)
def test_a_new_tenant_adopts_no_other_data(uri, small, db, monkeypatch, name, value, sample_keys):
    monkeypatch.setattr(_adoption, "_PAGE_KEYS", 7)
    monkeypatch.setattr(_adoption, "_SAMPLE_KEYS", sample_keys)
    fill(small, 20)
    call(db, "DELETE", f"/tenants/{TENANT}")
    db.put(f"{TENANT}:{name}", value)
    before = db.scan()
    cache = started(uri, MAX_BYTES=1024, IGNORE_EXCEPTIONS=True)
    for use in [lambda: cache.set("key", 1), lambda: cache.add("key", 1), cache.clear, cache.lock("report").acquire]:
        with pytest.raises(concord_kv.Error, match=r'invalid_request: .* set OPTIONS\["TENANT"\]') as refusal:
            use()
        assert repr(f"{TENANT}:{name}") in refusal.value.message and refusal.value.details["reason"] == "has_keys"
    assert db.scan() == before and finish(db._client.read("/tenants"))["tenants"] == []
    db.delete(f"{TENANT}:{name}")
    assert cache.add("key", 1)


def test_the_tenant_returns_after_a_restore(node, remote, tmp_path):
    concord("--endpoints", node.url, "backup", "create", "--to", tmp_path / "empty.backup")
    cache = started(f"concord://{node.address}")
    cache.set("key", 1)
    concord("--endpoints", node.url, "backup", "restore", tmp_path / "empty.backup", "--yes", "--restore-policy")
    assert cache.get("key") is None
    wait_for(lambda: cache.set("key", 2) or node.call("GET", "/tenants")["tenants"])
    assert report(remote)["keys"] == 1


def test_clear_empties_only_the_tenant(uri, cache, db):
    prefixed, other = started(uri, {"KEY_PREFIX": "shop"}), started(uri, TENANT=f"{TENANT}2")
    neighbours = {TENANT: 1, f"{TENANT};": 2, "user:ada": 3}
    db.put_many(neighbours)
    for number, one in enumerate([cache, prefixed, other]):
        assert one.add("key", number)
    assert [one.get("key") for one in [cache, prefixed, other]] == [0, 1, 2]
    cache.clear()
    assert [one.get("key") for one in [cache, prefixed, other]] == [None, None, 2]
    assert db.get_many(list(neighbours)) == neighbours


def test_clear_empties_a_cache_with_too_many_keys_in_parts(relay, remote):
    cache = started(relay.url.replace("http", "concord"))
    fill(cache, 50)
    refusals = iter([rejection(413, "batch_too_large")])
    relay.intercept = lambda path, _: path.endswith("/txn") and next(refusals, None)
    cache.clear()
    assert (remote.scan(), next(refusals, "used")) == ([], "used")


def test_the_prefix_of_locks_is_no_tenant(uri, db):
    cache = started(uri, TENANT="lock")
    with db.lock("report", ttl=PATIENCE) as lock:
        for use in [cache.clear, lambda: cache.set("key", 1)]:
            with pytest.raises(concord_kv.Error, match="lock"):
                use()
        lock.put("fenced", 1)


def test_calls_wait_for_a_limit_of_requests(secured):
    secured.run("concord tenant create django-cache --max-ops-per-sec 10")
    cache = started(secured.uri(secured.run(f"concord token create --name app --role tenant_{TENANT}")))
    cache.set("key", 0)
    assert [cache.incr("key") for _ in range(15)] == list(range(1, 16))


# Eviction


def test_a_full_cache_evicts_old_entries_and_writes(small, db):
    db.put("other", 1)
    fill(small, 90)
    for number in range(60):
        small.set(number, noise(1000, number))
        assert small.get(number) == noise(1000, number)
    assert SMALL * 0.9 < report(db)["storage_bytes"] <= SMALL
    assert len(small.get_many(range(60))) == 60
    assert db.get("other") == 1


def test_the_number_of_keys_is_limited(small, db):
    small.set_many({number: number for number in range(1500)})
    for number in range(1500, 1600):
        assert small.add(number, number)
    assert 900 < report(db)["keys"] <= report(db)["max_keys"] == 1000


def test_a_full_cache_keeps_the_entry_that_grows(uri, db):
    cache = started(uri, MAX_BYTES=1024)
    cache.set("count", 1, 9000)
    deadline = only_record(db).expires_at
    for delta in [2**60, 2**70, 2**800]:
        before = cache.get("count")
        room = 1024 - report(db)["storage_bytes"]
        db.put(f"{TENANT}:x", noise(room - len(f"{TENANT}:x")))
        assert cache.incr("count", delta) == before + delta
        assert only_record(db).expires_at == deadline
    with pytest.raises(ValueError, match="not found"):
        cache.incr("count", 2**9000)
    assert db.scan() == []


def test_an_add_that_fails_evicts_nothing(small, db):
    fill(small, 200)
    small.set("lock", 1)
    before = db.scan()
    assert small.add("lock", noise(SMALL // 2)) is False
    assert db.scan() == before


@pytest.mark.parametrize("victims_max", [2000, 20])
def test_a_large_value_displaces_many_small_ones(small, db, monkeypatch, victims_max):
    monkeypatch.setattr(_eviction, "_VICTIMS_MAX", victims_max)
    for size in [SMALL // 3, SMALL - 100]:
        fill(small, 900, size=40)
        small.set(size, noise(size))
        assert small.get(size) == noise(size)
        assert report(db)["storage_bytes"] <= SMALL
        assert (report(db)["keys"] > 200) == (size < SMALL // 2)


def test_concurrent_writers_all_succeed_within_the_quota(small, db):
    def write(thread):
        sizes = random.Random(thread).choices([10, 1000, 10_000, SMALL * 6 // 10], [10, 10, 3, 1], k=40)
        for number, size in enumerate(sizes):
            assert small.add((thread, number), noise(size))
            assert report(db)["storage_bytes"] <= SMALL

    in_parallel(8, write)


@pytest.mark.parametrize(("max_bytes", "size"), [(SMALL, SMALL), (10**8, 50 << 20)])
def test_a_value_that_can_never_fit_deletes_only_the_old_one(uri, caplog, max_bytes, size):
    cache = started(uri, MAX_BYTES=max_bytes)
    huge = bytes(size)
    cache.set_many(dict.fromkeys("abc", "old"))
    cache.set("a", huge)
    assert cache.set_many({"b": huge, "d": "new"}) == ["b"]
    assert [cache.add("c", huge), cache.add("e", huge)] == [False, False]
    assert cache.get_many("abcde") == {"c": "old", "d": "new"}
    assert "is not cached" in caplog.text


def test_a_value_above_the_limit_of_the_store_can_never_fit(cache):
    cache.set("key", "old")
    cache.set("key", bytes(16 << 20))
    assert "key" not in cache


def test_set_many_writes_the_values_that_a_proxy_allows(relay):
    cache = started(relay.url.replace("http", "concord"))
    cache.set("large", "old")
    relay.intercept = lambda _, body: len(json.dumps(body)) > 5000 and (413, b"<html>Too large</html>")
    assert cache.set_many({"a": 1, "large": bytes(5000), "b": 2}) == ["large"]
    assert cache.get_many(["a", "large", "b"]) == {"a": 1, "b": 2}


@pytest.mark.parametrize("code", ["forbidden", "invalid_request"])
def test_set_many_says_whether_it_has_written_a_part(relay, code):
    cache = started(relay.url.replace("http", "concord"))
    cache.set("first", 1)
    values = {number: number for number in range(501)}
    for passed in (0, 1):
        answers = iter([*[None] * passed, rejection(400, code)])
        relay.intercept = lambda path, _, answers=answers: next(answers) if "/txn" in path else None
        with pytest.raises(concord_kv.Error, match=code) as caught:
            cache.set_many(values)
        assert (caught.value.may_have_written, len(cache.get_many(values))) == (passed, passed * 500)


def test_in_a_full_store_the_cache_replaces_its_own_entries(small, db):
    fill(small, 20)
    others = {f"other{number}": noise(100_000, number) for number in range(12)}
    db.put_many(others)
    call(db, "PUT", "/cluster/limit", {"limit_bytes": 1 << 20})
    for number in range(30):
        small.set(number, noise(1000))
        assert small.get(number) == noise(1000)
    before = db.scan(f"{TENANT}:")
    assert 10 <= len(before) <= 20
    with pytest.raises(concord_kv.Error, match="quota_exceeded: the store has no room"):
        small.set("larger than all entries", noise(50_000))
    assert db.scan(f"{TENANT}:") == before
    assert db.get_many(list(others)) == others


def test_a_set_that_a_full_store_refuses_leaves_no_old_value(small, db):
    small.set_many({"price": "old", "a": "old", "b": "old"})
    db.put("ballast", noise(1 << 20))
    call(db, "PUT", "/cluster/limit", {"limit_bytes": 1 << 20})
    with pytest.raises(concord_kv.Error, match="quota_exceeded"):
        small.set("price", noise(3000))
    assert small.get_many(["price", "a", "b"]) == {"a": "old", "b": "old"}
    with pytest.raises(concord_kv.Error, match="quota_exceeded"):
        small.set_many({"a": noise(30_000), "b": "new"})
    assert small.get_many(["a", "b"]) == {}


def test_incr_version_keeps_the_timeout(cache, db):
    for timeout in (None, 5000):
        cache.set("key", "value", timeout)
        assert cache.incr_version("key") == 2 and cache.get("key", version=2) == "value"
        expires_at = only_record(db).expires_at
        assert (expires_at and expires_at - time.time()) == pytest.approx(timeout, abs=PATIENCE)
        cache.clear()
    with pytest.raises(ValueError, match="not found"):
        cache.incr_version("key")


# Locks


def test_a_lock_has_one_holder_and_outlasts_evictions_and_clear(small, db):
    fill(small, 200)
    with small.lock("report") as lock:
        assert lock.owned() and lock.locked() and not small.lock("other").locked()
        fill(small, 200, name="new")
        small.set("nearly all", noise(SMALL - 1000))
        small.clear()
        assert not small.lock("report").acquire(blocking=False)
        with pytest.raises(concord_kv.Busy), small.lock("report", blocking_timeout=0.1):
            pass
    assert not lock.locked() and not lock.owned() and db.scan() == []
    with pytest.raises(concord_kv.Lost):
        lock.release()

    def count(_):
        with small.lock("counter", timeout=PATIENCE):
            small.set("counter", small.get("counter", 0) + 1)

    in_parallel(6, count)
    assert small.get("counter") == 6


def test_a_lock_evicts_in_a_full_cache_and_ends_at_its_timeout(small, db):
    small.set("all", noise(SMALL - 100))
    forgotten = small.lock("job", timeout=1)
    assert forgotten.acquire()
    with small.lock("job", blocking_timeout=PATIENCE):
        assert not forgotten.owned()
        with pytest.raises(concord_kv.Lost):
            forgotten.release()


# Rights and errors


def test_with_ignore_exceptions_an_outage_is_a_logged_miss(dead_address, monkeypatch, caplog):
    monkeypatch.setenv("CONCORD_TIMEOUT", "50ms")
    cache = started(f"concord://{dead_address}", IGNORE_EXCEPTIONS=True)
    assert (cache.get("a", "miss"), cache.get_many(["a"]), cache.get_or_set("a", 7)) == ("miss", {}, 7)
    assert cache.set_many({"a": 1}) == ["a"] and "a" not in cache
    calls = [cache.add("a", 1), cache.incr("a"), cache.touch("a"), cache.delete("a"), cache.clear()]
    assert not any(calls) and "IGNORE_EXCEPTIONS has turned 1 errors" in caplog.text
    with pytest.raises(concord_kv.Unavailable):
        cache.lock("a").acquire()


def test_a_list_names_the_nodes_of_a_cluster(node, dead_address):
    cache = started([f"concord://{dead_address}", f"concord://{node.address}"])
    assert cache.get_or_set("a", 1) == 1 == started((f"concord://{node.address}",)).get("a")
    with pytest.raises(ImproperlyConfigured, match="TENANT"):
        started(f"concord://{node.address}/2")


def test_a_system_check_reports_aliases_that_share_a_tenant_and_their_quotas_leave_room(db, directory):
    db.put("start", None)
    call(db, "PUT", "/cluster/limit", {"limit_bytes": 8 << 20})
    code = f"""
        import django
        from django.conf import settings
        from django.core import checks
        from django.core.cache import caches
        def cache(location="concord://{directory}", **options):
            return dict(BACKEND="concord_kv.django.cache.Cache", LOCATION=location, OPTIONS=options)
        settings.configure(CACHES=dict(
            default=cache(), sessions=cache(), elsewhere=cache("concord://{directory}-other"),
            a=cache(TENANT="a", MAX_BYTES=3 << 30), b=cache(TENANT="b", MAX_BYTES=1 << 30),
        ))
        django.setup()
        print([(message.id, message.msg[:55]) for message in checks.run_checks()])
        caches["a"].set("key", 1), caches["b"].set("key", 1)
    """
    with Script([code]) as script:
        assert script.result() == str([("concord_kv.W001", "The caches 'default', 'sessions' share the tenant 'djan")])
    assert [report(db, tenant)["max_storage_bytes"] for tenant in "ab"] == [3 << 20, 1 << 20]


class Secured:
    def __init__(self, node, root):
        self.node, self.root = node, root

    def uri(self, token):
        return f"concord://:{token}@{self.node.address}"

    def run(self, command):
        """Runs a command as the administrator."""
        variables = {"CONCORD_ENDPOINTS": self.node.url, "CONCORD_TOKEN": self.root}
        with pytest.MonkeyPatch.context() as patch:
            for name, value in variables.items():
                patch.setenv(name, value)
            return concord(*shlex.split(command)[1:])


@pytest.fixture
def secured(tmp_path):
    root = concord("token", "generate")
    with Node(tmp_path / "node", CONCORD_AUTH_MODE="on", CONCORD_ROOT_TOKEN=root) as node:
        with concord_kv.connect(node.url, root, PATIENCE) as db:
            db.get("wait for the start")
        yield Secured(node, root)


def commands_in(error, token):
    assert token not in "".join(traceback.format_exception(error))
    return re.findall("`(concord .*?)`", str(error))


def test_a_token_without_rights_is_told_the_commands(secured):
    secured.run("concord role create sales --permissions read,write --at 'orders:*'")
    token = secured.run("concord token create --name sales --role sales")
    cache = started(secured.uri(token), MAX_BYTES=SMALL)
    for use in [lambda: cache.get("key"), cache.clear, lambda: cache.set("key", 1)]:
        with pytest.raises(concord_kv.Error, match="forbidden") as refusal:
            use()
        create_tenant, create_token = commands_in(refusal.value, token)
    secured.run(create_tenant)
    cache = started(secured.uri(secured.run(create_token)), MAX_BYTES=SMALL)
    fill(cache, 200)
    assert 50 < len(cache.get_many(f"old{number}" for number in range(200))) < 100
    assert cache.add("count", 1) and cache.incr("count") == 2 and cache.touch("count")
    cache.set("all", noise(SMALL - 100))
    assert "all" in cache
    with cache.lock("report", timeout=PATIENCE) as lock:
        assert lock.locked()
    cache.clear()
    assert "all" not in cache


def test_a_token_that_may_only_write_needs_the_quota_first(secured):
    secured.run("concord role create app --permissions read,write,delete --at '*'")
    token = secured.run("concord token create --name app --role app")
    cache = started(secured.uri(token))
    for unlimit in [None, f"concord tenant update {TENANT} --max-storage-bytes unlimited"]:
        if unlimit:
            secured.run(unlimit)
            cache = started(secured.uri(token))
        with pytest.raises(concord_kv.Error, match="forbidden") as refusal:
            cache.set("key", 1)
        assert cache.get("key") is None
        (command,) = commands_in(refusal.value, token)
        secured.run(command)
        assert cache.add("key", 1) and cache.delete("key")


def test_the_quota_of_the_administrator_holds(secured, caplog):
    secured.run(f"concord tenant create {TENANT} --max-storage-bytes {SMALL} --max-ops-per-sec unlimited")
    token = secured.run(f"concord token create --name app --role tenant_{TENANT}")
    cache = started(secured.uri(token), MAX_BYTES=10 * SMALL)
    fill(cache, 200)
    assert len(cache.get_many(f"old{number}" for number in range(200))) < 100
    assert caplog.text.count(f"`concord tenant update {TENANT} --max-storage-bytes {10 * SMALL} ") == 1


def test_an_unknown_token_is_refused(secured):
    token = concord("token", "generate")
    with pytest.raises(concord_kv.Error, match="unauthorized") as refusal:
        started(secured.uri(token)).get("key")
    assert commands_in(refusal.value, token) == []


@pytest.mark.parametrize(
    ("method", "arguments"),
    [
        *[(method, ["key"]) for method in ["get", "has_key", "touch", "incr", "delete"]],
        *[(method, ["key", 1]) for method in ["set", "add", "get_or_set"]],
        *[(method, [{"key": 1}]) for method in ["get_many", "set_many", "delete_many"]],
        ("clear", []),
    ],
)
def test_an_outage_raises(dead_address, monkeypatch, method, arguments):
    monkeypatch.setenv("CONCORD_TIMEOUT", "50ms")
    token = secrets.token_hex()
    with pytest.raises(concord_kv.Unavailable) as outage:
        getattr(started(f"concord://:{token}@{dead_address}"), method)(*arguments)
    assert commands_in(outage.value, token) == []


@pytest.mark.parametrize(
    "location",
    ["", None, "/data", "redis://:SECRET@a", "concord://:SECRET@a?db=1", [], [None], ["concord:///a", "concord://b"]],
)
def test_a_wrong_location_is_named(location):
    with pytest.raises(ImproperlyConfigured, match="LOCATION") as wrong:
        started(location)
    assert commands_in(wrong.value, "SECRET") == []


@pytest.mark.parametrize(
    ("option", "value"),
    [
        *[("TENANT", value) for value in ["", None, "a:b", "a/b", "-a", "a\n", "a" * 122]],
        *[("MAX_BYTES", value) for value in [0, -1, 1023, 2**63, "50MB", 5e7, True]],
    ],
)
def test_a_wrong_option_is_named(uri, option, value):
    with pytest.raises(ImproperlyConfigured, match=option):
        started(uri, **{option: value})


def test_a_serializer_must_be_that_of_pickle(uri, caplog):
    class Signing(RedisSerializer):
        pass

    for options in [
        {"SERIALIZER": "django_redis.serializers.json.JSONSerializer"},
        {"serializer": Signing},
        {"serializer": Signing()},
        {"serializer": json},
    ]:
        with pytest.raises(ImproperlyConfigured, match=f"pickles .* remove {next(iter(options))}"):
            started(uri, **options)
    for options in [
        {"SERIALIZER": "django_redis.serializers.pickle.PickleSerializer"},
        {"serializer": RedisSerializer},
        {"serializer": RedisSerializer()},
        {"serializer": None},
    ]:
        assert started(uri, **options).get_or_set("key", {1}) == {1}
    assert "no effect" not in caplog.text


def test_the_example_of_the_manual_runs_with_options_of_other_backends(db, directory):
    page = (Path(__file__).parents[2] / "docs/guide/django-cache.md").read_text()
    (example,) = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    code = """
        from django.conf import settings
        from django.core.cache import cache
        CACHES["default"]["OPTIONS"]["CLIENT_CLASS"] = "django_redis.client.DefaultClient"
        settings.configure(CACHES=CACHES)
        print(cache.get_or_set("answer", 42))
    """
    with Script([example.replace("/var/lib/shop", str(directory)), code]) as script:
        assert script.result() == "42"
    assert report(db)["max_storage_bytes"] == 50_000_000
