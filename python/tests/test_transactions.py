"""Transactions are serializable, and see their own writes."""

import random

import pytest
from processes import in_parallel
from relay import rejection

import concord_kv


def values(records):
    return {record.key: record.value for record in records}


def test_concurrent_transfers_lose_nothing(db):
    def pay(tx):
        tx.put("a", tx.get("a", 0) - 5)
        tx.add("b", 5)
        return tx.get("a")

    results = in_parallel(8, lambda _: [db.transaction(pay) for _ in range(5)])
    assert sorted(sum(results, [])) == list(range(-200, 0, 5))
    assert values(db.scan()) == {"a": -200, "b": 200}


@pytest.mark.parametrize(
    ("read", "change", "runs"),
    [
        (lambda tx: tx.get("n:2"), lambda db: db.put("n:2", 0), 2),
        (lambda tx: tx.get("n:1"), lambda db: db.delete("n:1"), 2),
        (lambda tx: tx.scan("n:"), lambda db: db.delete("n:3"), 2),
        (lambda tx: tx.scan(), lambda db: db.put("n:4", 0), 2),
        (lambda tx: tx.scan("n:", limit=1), lambda db: db.put("n:0", 0), 2),
        (lambda tx: tx.scan("n:", limit=1), lambda db: db.put("n:1", 0), 2),
        (lambda tx: tx.scan("n:", limit=1), lambda db: db.put("n:2", 0), 1),
        (lambda tx: tx.add("n:1", 1), lambda db: db.put("n:1", 0), 1),
    ],
)
def test_only_a_change_of_what_was_read_is_a_conflict(db, read, change, runs):
    db.put("n:1", 1)
    db.put("n:3", 3)
    seen = []

    def function(tx):
        seen.append(read(tx))
        if len(seen) == 1:
            change(db)
        tx.add("commits", 1)

    db.transaction(function)
    assert (len(seen), db.get("commits")) == (runs, 1)


def test_reads_see_one_revision(db):
    def read(tx):
        tx.get("absent")
        db.put("key", "new")
        tx.get("key").append("changed in memory")
        return tx.get("key"), values(tx.scan())

    db.put("key", ["old"])
    assert db.transaction(read) == (["old"], {"key": ["old"]})


def test_own_writes_agree_with_a_dictionary(db):
    choices = random.Random(1)
    model = {}

    def change(tx):
        for number in range(8):
            key = choices.choice("abcd")
            match choices.choice(["put", "add", "delete", "get", "scan"]):
                case "put":
                    tx.put(key, number)
                    model[key] = number
                case "add":
                    tx.add(key, number)
                    model[key] = model.get(key, 0) + number
                case "delete":
                    tx.delete(key)
                    model.pop(key, None)
                case "get":
                    assert tx.get(key) == model.get(key)
                case "scan":
                    assert list(values(tx.scan(limit=2)).items()) == sorted(model.items())[:2]

    for _ in range(40):
        db.transaction(change)
        assert values(db.scan()) == model


def test_a_put_keeps_the_deadline_unless_it_has_a_ttl_or_follows_a_delete(db):
    def change(tx):
        tx.put("kept", 2)
        tx.put("longer", 2, ttl=9000)
        tx.add("longer", 1)
        tx.delete("new")
        tx.put("new", 2)

    for key in ["kept", "longer", "new"]:
        db.put(key, 1, ttl=3600)
    deadline = db.record("kept").expires_at
    db.transaction(change)
    assert db.record("kept").expires_at == deadline
    assert db.record("longer").expires_at > deadline + 5000
    assert db.record("new").expires_at is None


def test_jobs_and_writes_exist_only_after_a_commit(db):
    mail = db.queue("mail")

    def fail(tx):
        tx.put("key", tx.enqueue(mail, "paid"))
        raise KeyError("mine")

    with pytest.raises(KeyError):
        db.transaction(fail)
    assert db.scan() == []
    assert mail.get(db.transaction(lambda tx: tx.enqueue(mail, "paid"))).value == "paid"


def test_a_compaction_repeats_the_function(remote, node):
    def read(tx):
        if tx.get("a") is None:
            remote.put("a", 1)
            node.call("POST", "/cluster/compact", {"revision": remote.put("b", 2)})
        return tx.get("b")

    assert remote.transaction(read) == 2


def test_endless_conflicts_end_at_the_timeout(db, directory):
    def conflict(tx):
        tx.put("result", tx.get("key"))
        db.increment("key")

    db.put("key", 0)
    with concord_kv.open(directory, timeout=3) as hurried, pytest.raises(concord_kv.Unavailable) as caught:
        hurried.transaction(conflict)
    assert caught.value.code == "timeout"
    assert db.record("result") is None


def test_a_sum_is_the_same_before_and_after_the_commit(db):
    def add(tx):
        tx.add("n", 1)
        return tx.get("n")

    for stored, total in [(5, 6), ("5", "6"), ("-1", "0")]:
        db.put("n", stored)
        assert db.transaction(add) == db.get("n") == total
    for stored in [" 5", b"5", 5.0, True, None]:
        db.put("n", stored)
        for function in [add, lambda tx: tx.add("n", 1)]:
            with pytest.raises(concord_kv.Error, match="invalid_value"):
                db.transaction(function)


def test_writes_that_would_vanish_are_errors(db, tmp_path):
    async def never_awaited(tx):
        tx.put("key", 1)

    with pytest.raises(TypeError, match="concord_kv.aio"):
        db.transaction(never_awaited)
    with pytest.raises(TypeError, match="generator"):
        db.transaction(lambda tx: (tx.put(key, 1) for key in "ab"))
    with pytest.raises(ValueError, match="another store"):
        db.transaction(lambda tx: tx.enqueue(concord_kv.open(tmp_path / "other").queue("mail"), 1))
    with pytest.raises(RuntimeError, match="has ended"):
        db.transaction(lambda tx: tx).put("key", 1)


def test_each_read_waits_for_the_rate_of_a_tenant(relay, relayed, remote):
    remote.put_many({"a": 1, "b": 2, "item:c": 3})
    reads = []

    def refuse_every_other_read(path, _body):
        if "/kv" not in path:
            return None
        reads.append(path)
        return rejection(429, "rate_limited", retry_after_ms=1, retryable=True) if len(reads) % 2 else None

    relay.intercept = refuse_every_other_read
    relayed.transaction(lambda tx: tx.put("sum", tx.get("a") + tx.get("b") + tx.scan("item:")[0].value))
    assert remote.get("sum") == 6
    assert len(reads) == 6
