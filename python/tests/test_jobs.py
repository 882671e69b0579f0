"""Queues, workers and schedules."""

import queue
import signal
import threading
import time
from datetime import datetime, timezone

import pytest
from processes import PATIENCE, background, frozen, kill_program, wait_for, working

import concord_kv


def test_a_job_is_found_replaced_and_cancelled_by_its_id(mail):
    due = datetime(2090, 1, 1, tzinfo=timezone.utc)
    assert mail.enqueue("first", id="a/b", at=due) == mail.enqueue("ignored", id="a/b") == "a/b"
    assert mail.get("a/b") == concord_kv.JobInfo("a/b", "waiting", "first", 0, due.timestamp(), None)
    mail.enqueue(b"second", id="a/b", after=3600, replace=True)
    assert mail.get("a/b").value == b"second"
    assert mail.get("a/b").due == pytest.approx(time.time() + 3600, abs=PATIENCE)
    mail.cancel("a/b")
    assert mail.get("a/b") is None
    with pytest.raises(concord_kv.NotFound):
        mail.cancel("a/b")
    with pytest.raises(ValueError, match="time zone"):
        mail.enqueue(1, at=datetime.now())


def test_one_slot_gets_the_values_in_order(db, mail):
    values = [None, "text", b"\xff", {"to": "ada"}, 7]
    seen = []
    mail.worker(concurrency=1, ttl=PATIENCE)(lambda job: seen.append((job.id, job.value, job.attempt, job.is_held())))
    expected = [(mail.enqueue(value), value, 1, True) for value in values]
    with working(db):
        wait_for(lambda: len(seen) == len(values))
    assert seen == expected
    assert db.scan() == []


def test_a_worker_claims_as_many_jobs_as_it_has_slots(db, mail):
    together = threading.Barrier(4)
    mail.worker(concurrency=3, ttl=PATIENCE)(lambda job: together.wait(PATIENCE))
    ids = [mail.enqueue(number) for number in range(6)]
    with working(db):
        wait_for(lambda: together.n_waiting == 3)
        assert sorted(mail.get(id).state for id in ids) == ["running"] * 3 + ["waiting"] * 3
        together.wait(PATIENCE)
        together.wait(PATIENCE)


def test_exceptions_fail_wait_or_give_up(db, mail):
    errors = {
        "fails": [SystemExit(1), ValueError("no \udcff")],
        "gives up": [concord_kv.Snooze(0.01), concord_kv.Wait(0), concord_kv.GiveUp("why")],
    }

    @mail.worker(attempts=2, backoff=(0.01, 0.01), ttl=PATIENCE)
    def send(job):
        raise errors[job.id].pop(0)

    for id in errors:
        mail.enqueue(None, id=id)
    with working(db):
        wait_for(lambda: all(mail.get(id).state == "dead" for id in errors))
    assert [(mail.get(id).attempts, mail.get(id).error) for id in errors] == [(2, "ValueError: no ?"), (1, "why")]


def test_completions_commit_once_through_conflicts_and_kills(db, mail, directory):
    @mail.worker(ttl=5)
    def send(job):
        job.complete(lambda tx: tx.put("done", [*tx.get("done", []), job.value]))

    with working(db):
        for number in range(30):
            mail.enqueue(number)
            if number % 10 == 5:
                kill_program(directory)
        wait_for(lambda: not db.scan("@queue:mail#job#"))
    assert sorted(db.get("done")) == list(range(30))


def test_a_cancelled_job_is_told_and_cannot_complete(db, mail):
    outcomes = queue.Queue()

    @mail.worker(ttl=3)
    def send(job):
        mail.cancel(job.id)
        if job.value == "waits":
            wait_for(lambda: not job.is_held())
        outcomes.put(background(job.complete, lambda tx: tx.put("sent", 1)).exception())

    with working(db):
        for value in ["waits", "does not wait"]:
            mail.enqueue(value)
            assert isinstance(outcomes.get(timeout=PATIENCE), concord_kv.Lost)
    assert db.get("sent") is None


def test_a_cancelled_job_is_not_logged_as_a_failure(db, mail, caplog):
    caplog.set_level("INFO", logger="concord_kv")

    @mail.worker(ttl=PATIENCE)
    def send(job):
        mail.cancel(job.id)
        job.complete()

    mail.enqueue(None)
    with working(db):
        wait_for(lambda: "was cancelled" in caplog.text)
    assert "has failed" not in caplog.text


WAITING_WORKER = """
    import signal, time
    signal.signal(signal.SIGINT, signal.default_int_handler)

    @db.queue("mail").worker(concurrency=2, ttl=3600)
    def send(job):
        print("started")
        while signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
            time.sleep(0.01)
        print("signalled")
        os.read(0, 1)

    db.run()
"""


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_the_first_signal_lets_the_running_job_finish(db, mail, script, number):
    mail.enqueue(1)
    worker = script(WAITING_WORKER)
    assert worker.line() == "started"
    worker.send_signal(number)
    worker.proceed()
    assert worker.result() == "signalled"
    assert db.scan() == []


def test_a_second_ctrl_c_returns_the_job_uncounted(mail, script):
    id = mail.enqueue(1)
    worker = script(WAITING_WORKER)
    for line in ["started", "signalled"]:
        assert worker.line() == line
        worker.send_signal(signal.SIGINT)
    assert worker.wait(PATIENCE) == -signal.SIGINT
    wait_for(lambda: mail.get(id).state == "waiting")
    assert mail.get(id).attempts == 0


def test_a_worker_continues_after_the_end_of_its_lease(db, mail, script):
    worker = script("""
        db.queue("mail").worker(ttl=3)(lambda job: print(job.value))
        db.run()
    """)
    wait_for(lambda: db.scan("@queue:mail#worker#"))
    with frozen(worker.pid):
        wait_for(lambda: not db.scan("@queue:mail#worker#"))
    mail.enqueue("after the pause")
    assert worker.line() == "after the pause"


def test_a_schedule_ticks_until_it_is_deleted(db, mail):
    ticks = []
    mail.worker(ttl=PATIENCE)(ticks.append)
    mail.ensure_schedule("digest", {}, cron="30 2 * * *", zone="Europe/Berlin")
    mail.ensure_schedule("digest", {"n": 1}, every=0.2)
    with working(db):
        wait_for(lambda: len(ticks) >= 3)
        mail.delete_schedule("digest")
    assert len({job.due for job in ticks}) == len(ticks) and ticks[0].value == {"n": 1}
    with pytest.raises(concord_kv.NotFound):
        mail.delete_schedule("digest")
    for rule in [{}, {"cron": "61 * * * *"}, {"cron": "@daily", "every": 1}, {"cron": "@daily", "zone": "Mars"}]:
        with pytest.raises(concord_kv.Error, match="invalid_request"):
            mail.ensure_schedule("wrong", {}, **rule)


def test_closing_a_handle_ends_its_workers(db, directory, mail):
    other = concord_kv.open(directory, timeout=PATIENCE)
    other.queue("mail").worker(ttl=3600)(print)
    run = background(other.run, threading.Event())
    wait_for(lambda: mail.status().workers)
    other.close()
    assert run.result(PATIENCE) is None
    wait_for(lambda: not mail.status().workers)


def test_run_reports_what_cannot_work(db, mail):
    with pytest.raises(RuntimeError, match="no worker"):
        db.run()
    db.queue("other").worker()(print)
    assert "until=event" in str(background(db.run).exception(PATIENCE))
    mail.worker(attempts=0)(print)
    with pytest.raises(concord_kv.Error, match="attempts"):
        db.run(threading.Event())
