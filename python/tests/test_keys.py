"""Keys, values, conditions, scans and watches."""

import pickle
import time
from datetime import datetime, timedelta

import pytest
from processes import PATIENCE, background, in_parallel, kill_program, wait_for

import concord_kv


def test_values_keep_their_types(db):
    values = [None, "", "7", "ü\0😀", b"", b"\xff\0", 0, True, 1.0, 0.1, 2**64 - 1, -(2**63), [], {"a": [None]}]
    for value in [*values, bytes(range(256)) * 4096]:
        db.put("key", value)
        found = db.get("key", "absent")
        assert (found, type(found)) == (value, type(value))
    db.put("key", (1, (2,)))
    assert db.get("key") == [1, [2]]
    assert db.get("other", "absent") == "absent"


def test_other_types_are_refused_before_anything_starts(db, directory):
    cycle = []
    cycle.append(cycle)
    for value in [{1}, object(), datetime.now(), {1: 2}, [{"a": {None: 1}}], [b"x"], float("nan"), cycle]:
        with pytest.raises(TypeError):
            db.put("key", value)
    for call in [lambda: db.get(7), lambda: db.put("a", 1, ttl="5s"), lambda: db.increment("a", 1.5)]:
        with pytest.raises(TypeError):
            call()
    assert not directory.exists()


def test_any_text_is_a_key(db):
    for key in [".", "..", "bulk", "a/b", "a/increment", "%41", "a b+c&d", "?#", "ü", "\r\n\0", "k" * 1024]:
        db.put(key, 1)
        assert db.increment(key) == 2
        assert db.record(key).key == key
        assert [record.key for record in db.scan(key)] == [key]
        assert db.delete(key)
        assert db.get(key) is None


def test_rejections_of_the_server_have_its_codes(db):
    db.put("text", "x")
    for code, call in [
        ("invalid_key", lambda: db.get("")),
        ("invalid_key", lambda: db.get("k" * 1025)),
        ("invalid_request", lambda: db.put("k" * 200_000, 1)),
        ("invalid_ttl", lambda: db.put("a", 1, ttl=0)),
        ("invalid_ttl", lambda: db.put("a", 1, ttl=-1)),
        ("invalid_value", lambda: db.put("a", 2**64)),
        ("invalid_value", lambda: db.increment("text")),
        ("invalid_request", lambda: db.put("a", 1, absent=True, present=True)),
        ("value_too_large", lambda: db.put("a", "x" * (65 << 20))),
    ]:
        with pytest.raises(concord_kv.Error) as caught:
            call()
        assert (caught.value.code, caught.value.retryable, caught.value.may_have_written) == (code, False, False)
    assert db.get("a") is None


def test_a_failed_condition_changes_nothing(db):
    first = db.put("key", 1, absent=True)
    second = db.put("key", "secret", mod_revision=first)
    for call in [
        lambda: db.put("other", 3, present=True),
        lambda: db.put("key", 3, absent=True),
        lambda: db.put("key", 3, mod_revision=first),
        lambda: db.delete("key", mod_revision=first),
    ]:
        with pytest.raises(concord_kv.ConditionFailed) as caught:
            call()
    assert caught.value.details["current"]["value"] == "secret"
    assert "secret" not in f"{caught.value} {caught.value!r} {db.scan()}"
    assert db.scan() == [concord_kv.Record("key", "secret", second, None)]
    assert db.delete("key", mod_revision=second)
    assert not db.delete("key")


def test_each_exception_can_be_pickled():
    kinds = [
        kind for kind in vars(concord_kv).values() if isinstance(kind, type) and issubclass(kind, concord_kv.Error)
    ]
    errors = [kind("code", "text", {"key": "a"}) for kind in kinds]
    assert len(errors) == 9
    for error in [*errors, concord_kv.Snooze(timedelta(minutes=1)), concord_kv.GiveUp("why")]:
        copy = pickle.loads(pickle.dumps(error))
        assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))


def test_the_ttl_of_an_increment_applies_only_at_creation(db):
    assert db.increment("hits", 2, ttl=timedelta(hours=1)) == 2
    deadline = db.record("hits").expires_at
    assert deadline == pytest.approx(time.time() + 3600, abs=PATIENCE)
    assert db.increment("hits", -3, ttl=9000) == -1
    assert db.record("hits").expires_at == deadline


def test_a_scan_joins_its_pages(db):
    db.transaction(lambda tx: [tx.put(f"n:{number:04}", number) for number in range(1200)])
    revision = db.put("o", 0)
    for limit in [None, 0, 3, 1100]:
        found = db.scan("n:", limit=limit)
        assert [record.value for record in found] == list(range(1200))[:limit]
        assert found.revision == revision


def test_threads_get_their_own_answers(db):
    sums = in_parallel(80, lambda number: [db.increment(f"n:{number}", number) for _ in range(3)])
    assert sums == [[number, 2 * number, 3 * number] for number in range(80)]


def test_a_watch_continues_a_scan(db):
    db.put("user:old", 0)
    users = db.scan("user:")
    db.put("other", 0)
    db.delete("user:old")
    revision = db.put("user:ada", b"\0", ttl=0.5)
    with db.watch("user:", after=users.revision) as events:
        assert [next(events) for _ in range(3)] == [
            concord_kv.Event("delete", "user:old", None, revision - 1),
            concord_kv.Event("put", "user:ada", b"\0", revision),
            concord_kv.Event("expire", "user:ada", None, revision + 1),
        ]


def test_a_watch_begins_with_its_block_and_survives_a_kill(db, directory):
    db.put("n:before", -1)
    with db.watch("n:") as events:
        db.transaction(lambda tx: [tx.put(f"n:{number:04}", number) for number in range(1200)])
        assert next(events).value == 0
        kill_program(directory)
        assert [next(events).value for _ in range(1199)] == list(range(1, 1200))


def test_another_thread_can_close_a_watch(remote, node):
    with remote.watch() as events:
        reader = background(list, events)
        wait_for(lambda: node.call("GET", "/watches")["count"])
    assert reader.result(PATIENCE) == []


def test_a_watch_behind_the_history_is_compacted(remote, node):
    revisions = [remote.put("key", number) for number in range(4)]
    node.call("POST", "/cluster/compact", {"revision": revisions[-1]})
    with pytest.raises(concord_kv.Compacted):
        next(remote.watch(after=revisions[0]))
