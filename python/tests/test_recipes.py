"""Locks, elections and rate limiters."""

import shutil
import signal
import subprocess
import time
from datetime import timedelta

import freezegun
import pytest
from processes import PATIENCE, background, frozen, in_parallel, kill_program, program_of, wait_for

import concord_kv
from concord_kv._operations import locks


def token_of(lock):
    with lock as guard:
        return guard.token


def test_a_lock_has_one_holder_and_rising_tokens(db):
    def append(_):
        with db.lock("report", ttl=PATIENCE) as lock:
            lock.put("tokens", [*db.get("tokens", []), lock.token])

    in_parallel(8, append)
    tokens = db.get("tokens")
    assert len(tokens) == 8 and tokens == sorted(set(tokens))
    assert db.scan("lock:") == []


@pytest.mark.parametrize("wait", [0, 0.001, 0.5])
def test_a_held_lock_is_busy_and_the_waiter_leaves(db, wait):
    with db.lock("report", ttl=PATIENCE, wait=wait) as lock:
        started = time.monotonic()
        with pytest.raises(concord_kv.Busy):
            token_of(db.lock("report", wait=wait))
        assert time.monotonic() - started >= wait
        assert len(db.scan("lock:")) == 1
    assert not lock.is_held()


def test_renewals_keep_a_holder_and_do_not_promote_a_waiter(db):
    with db.lock("report", ttl=8) as lock:
        waiter = background(token_of, db.lock("report", ttl=8))
        wait_for(lambda: len(db.scan("lock:")) == 2)
        position = max(record.mod_revision for record in db.scan("lock:"))
        db.put("timer", 0, ttl=9)
        wait_for(lambda: db.record("timer") is None)
        assert lock.is_held() and not waiter.done()
    assert waiter.result(PATIENCE) == position


def test_a_waiter_keeps_its_position_between_its_polls(db, monkeypatch):
    polls = []
    ask = locks.Acquisition._ask
    monkeypatch.setattr(locks, "POLL_SECONDS_MAX", 0.01)
    monkeypatch.setattr(locks.Acquisition, "_ask", lambda *arguments: polls.append(1) or ask(*arguments))
    with db.lock("report", ttl=PATIENCE):
        waiter = background(token_of, db.lock("report", ttl=PATIENCE))
        wait_for(lambda: len(db.scan("lock:")) == 2)
        position = max(record.mod_revision for record in db.scan("lock:"))
        seen = len(polls)
        wait_for(lambda: len(polls) > seen + 2)
    assert waiter.result(PATIENCE) == position


def test_a_holder_and_a_waiter_survive_a_kill(db, directory):
    with db.lock("report", ttl=PATIENCE) as lock:
        waiter = background(token_of, db.lock("report", ttl=PATIENCE))
        wait_for(lambda: len(db.scan("lock:")) == 2)
        kill_program(directory)
        revision = lock.put("state", 1)
    assert lock.token < waiter.result(PATIENCE) < revision


def test_a_waiter_whose_lease_has_ended_joins_again(remote, node):
    with remote.lock("report", ttl=PATIENCE):
        waiter = background(token_of, remote.lock("report", ttl=PATIENCE))
        (waiting,) = wait_for(lambda: node.call("GET", "/locks/report")["waiting"])
        node.call("DELETE", f"/leases/{waiting['lease']}")
    assert waiter.result(PATIENCE) > waiting["token"]


@pytest.mark.parametrize(
    "use",
    [
        lambda lock: lock.put("state", 1),
        lambda lock: lock.transaction(lambda tx: tx.put("state", tx.get("state"))),
        lambda lock: lock.transaction(lambda tx: tx.get("state")),
    ],
)
def test_a_lost_lock_writes_nothing_and_hides_no_exception(db, use):
    with pytest.raises(KeyError), db.lock("report", ttl=PATIENCE) as lock:
        db.delete(db.scan("lock:")[0].key)
        with pytest.raises(concord_kv.Lost):
            use(lock)
        assert not lock.is_held()
        raise KeyError("mine")
    assert db.scan() == []


def test_leaving_reports_a_loss_that_was_not_noticed(db):
    with pytest.raises(concord_kv.Lost), db.lock("report", ttl=PATIENCE):
        db.delete(db.scan("lock:")[0].key)


def test_a_conflict_under_a_lock_is_no_loss(db):
    def double(tx):
        if tx.get("n") is None:
            db.put("n", 4)
        tx.put("n", tx.get("n", 0) * 2)

    with db.lock("report", ttl=PATIENCE) as lock:
        lock.transaction(double)
    assert db.get("n") == 8


def test_a_holder_without_answers_gives_up_for_good(db, directory):
    with pytest.raises(concord_kv.Lost), db.lock("report", ttl=2) as lock, frozen(program_of(directory)):
        wait_for(lambda: not lock.is_held())


def test_ctrl_c_leaves_the_queue(db, script):
    with db.lock("report", ttl=PATIENCE):
        waiter = script("""
            import signal
            signal.signal(signal.SIGINT, signal.default_int_handler)
            try:
                with db.lock("report", ttl=3600):
                    pass
            except KeyboardInterrupt:
                print(db.increment("still usable"))
        """)
        wait_for(lambda: len(db.scan("lock:")) == 2)
        waiter.send_signal(signal.SIGINT)
        assert waiter.result() == "1"
        wait_for(lambda: len(db.scan("lock:")) == 1)


def test_closing_releases_and_ends_the_handle(db, directory):
    other = concord_kv.open(directory, timeout=PATIENCE)
    with pytest.raises(concord_kv.Lost), other.lock("report", ttl=3600):
        other.close()
        wait_for(lambda: db.scan("lock:") == [])
    with pytest.raises(concord_kv.Error, match="closed"):
        other.get("key")


def test_an_election_shows_its_leader(db):
    boss = db.election("boss")
    with boss.campaign({"host": 1}, ttl=PATIENCE) as leader:
        with pytest.raises(concord_kv.Busy):
            token_of(boss.campaign("other", wait=0))
        assert leader.is_held() and boss.leader() == {"host": 1}
    assert boss.leader() is None


def test_a_limiter_grants_its_burst(db):
    limiter = db.rate_limiter("api", 1, per=timedelta(days=365), burst=20)
    decisions = in_parallel(15, lambda _: limiter.try_acquire(2))
    assert sum(map(bool, decisions)) == 10
    assert all((decision.retry_after == 0) == bool(decision) for decision in decisions)
    with pytest.raises(concord_kv.Error, match="invalid_request"):
        limiter.acquire(21)


def test_acquire_waits_for_its_permits(db):
    limiter = db.rate_limiter("api", 10, per=1, burst=5)
    db.get("start the program")
    started = time.monotonic()
    for _ in range(3):
        limiter.acquire(5)
    assert time.monotonic() - started > 0.5


def test_a_wait_ends_although_the_time_is_frozen(db):
    with db.lock("report", ttl=PATIENCE), freezegun.freeze_time("2020-01-01"), pytest.raises(concord_kv.Busy):
        with db.lock("report", ttl=PATIENCE, wait=0.3):
            pass


def test_a_holder_notices_that_a_restore_has_changed_its_token(node, remote, tmp_path):
    backup = tmp_path / "held.backup"
    with pytest.raises(concord_kv.Lost), remote.lock("report", ttl=45) as lock:
        subprocess.run(["concord", "--endpoints", node.url, "backup", "create", "--to", backup], check=True)
        node.kill()
        shutil.rmtree(tmp_path / "node")
        subprocess.run(["concord", "backup", "restore", backup, "--data-dir", tmp_path / "node"], check=True)
        node.start()
        wait_for(node.is_ready)
        assert node.call("GET", "/locks/report")["holder"]["token"] != lock.token
        wait_for(lambda: not lock.is_held())
    assert remote.scan("lock:") == []
