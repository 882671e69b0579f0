"""The outcome of an enqueue, batches, and the calls that watch and steer a queue."""

import contextlib
import os
import re
import subprocess
import threading
import time

import pytest
from processes import PATIENCE, Node, wait_for, working

import concord_kv
from concord_kv._operations import job_steps

ADDED, REPLACED, DROPPED = (True, False, False), (False, True, False), (False, False, True)


def outcome(job):
    return job.is_new, job.is_replaced, job.is_dropped


@contextlib.contextmanager
def jobs_in_each_state(db, mail):
    end = threading.Event()

    @mail.worker(concurrency=1, ttl=PATIENCE)
    def send(job):
        if job.id == "dead":
            raise concord_kv.GiveUp("why")
        end.wait()

    mail.enqueue("old", id="dead")
    with working(db, grace=0):
        wait_for(lambda: mail.status().dead)
        mail.enqueue("old", id="running")
        wait_for(lambda: mail.status().running)
        mail.enqueue("old", id="due")
        mail.enqueue("old", id="delayed", after=3600)
        yield
    end.set()


@pytest.mark.parametrize("name", ["mail", "acme#mail"])
@pytest.mark.parametrize("is_in_transaction", [False, True])
def test_the_caller_learns_the_outcome(db, name, is_in_transaction):
    mail = db.queue(name)

    def submit(id, **options):
        if is_in_transaction:
            return outcome(db.transaction(lambda tx: tx.submit(mail, "new", id=id, **options)))
        return outcome(mail.submit("new", id=id, **options))

    ids = ["dead", "running", "due", "delayed"]
    with jobs_in_each_state(db, mail):
        assert [submit(id) for id in [*ids, "a", None]] == [REPLACED] + [DROPPED] * 3 + [ADDED] * 2
        assert [mail.get(id).value for id in ids] == ["new", "old", "old", "old"]
        assert [submit(id, replace=True) for id in [*ids, "b"]] == [REPLACED] * 4 + [ADDED]
        assert [mail.get(id).value for id in ids] == ["new"] * 4


def test_enqueue_returns_a_plain_str_and_logs_a_dropped_job(db, mail, caplog):
    caplog.set_level("INFO", "concord_kv")
    with jobs_in_each_state(db, mail):
        caplog.clear()
        ids = [
            mail.enqueue(1, id="due"),
            db.transaction(lambda tx: (tx.put("a", 1), tx.enqueue(mail, 1, id="due")))[1],
        ]
        assert [(type(id), id) for id in ids] == [(str, "due")] * 2
        assert [record.levelname for record in caplog.records] == ["INFO", "INFO"]


def test_the_debounce_reaches_a_job_in_any_state(db, mail):
    def debounce(tx, id):
        assert not tx.submit(mail, "first", id=id, after=3600, replace=True).is_dropped
        assert tx.cancel(mail, id) and not tx.cancel(mail, id)
        assert outcome(tx.submit(mail, "other", id=id)) == ADDED
        assert outcome(tx.submit(mail, "new", id=id, after=3600, replace=True)) == REPLACED

    with jobs_in_each_state(db, mail):
        for id in ["absent", "due", "delayed", "dead", "running"]:
            db.transaction(lambda tx, id=id: debounce(tx, id))
        assert [job.value for job in mail.jobs()] == ["new"] * 5


def test_a_replacement_runs_after_the_cancelled_attempt(db, mail):
    events, end = [], threading.Event()

    @mail.worker(ttl=3)
    def send(job):
        events.append(f"start {job.value}")
        if job.value == "old":
            end.wait()
        events.append(f"end {job.value}")

    mail.enqueue("old", id="a")
    with working(db, grace=0):
        wait_for(lambda: events)
        mail.enqueue("new", id="a", replace=True)
        # A later job passes it.
        mail.enqueue("other")
        wait_for(lambda: "end other" in events)
        end.set()
        wait_for(lambda: "end new" in events)
    assert events == ["start old", "start other", "end other", "end old", "start new", "end new"]


@pytest.mark.parametrize("moves", ["before the lookup", "before the commit"])
def test_a_transaction_runs_again_if_its_job_moves(db, mail, moves):
    outcomes = []

    @mail.worker(ttl=PATIENCE)
    def send(job):
        raise concord_kv.GiveUp("why")

    def move(when):
        if when == moves and mail.get("a").state == "waiting":
            with pytest.raises(concord_kv.GiveUp):
                db.run_until_idle()

    def replace(tx):
        tx.get("fixes the revision")
        move("before the lookup")
        outcomes.append(outcome(tx.submit(mail, "new", id="a")))
        move("before the commit")

    mail.enqueue("old", id="a")
    db.transaction(replace)
    assert (len(outcomes), outcomes[-1], mail.get("a").value) == (2, REPLACED, "new")


def test_a_completion_can_enqueue_the_id_of_its_job(db, mail):
    outcomes = []
    mail.worker()(lambda job: outcomes.append(job.complete(lambda tx: tx.submit(mail, 2, id=job.id, after=3600))))
    mail.enqueue(1, id="a")
    assert (db.run_until_idle(), outcome(outcomes[0]), mail.get("a").value) == (1, ADDED, 2)


@pytest.mark.parametrize("is_slow", [False, True])
def test_a_transaction_returns_the_ids_of_its_jobs(db, mail, monkeypatch, is_slow):
    def add(tx):
        tx.put("a", 1)
        return [tx.enqueue(mail, number, at=4e9, id="given" if number == 1 else None) for number in range(20)]

    if is_slow:
        monkeypatch.setattr(job_steps, "_WRITE_ID_AGE_SECONDS_MAX", 0)
    other = db.queue("other")
    other.worker()(lambda job: ids.extend(job.complete(add)))
    other.enqueue(None)
    with db.lock("report", ttl=PATIENCE) as lock:
        ids = db.transaction(add) + lock.transaction(add)
    db.run_until_idle()
    assert [mail.get(id).value for id in ids] == [*range(20)] * 3
    assert ids[2:20] == sorted(ids[2:20])


def test_a_token_that_may_only_enqueue_can_use_a_transaction(tmp_path):
    root = subprocess.check_output(["concord", "token", "generate"], text=True).strip()
    with Node(tmp_path / "node", CONCORD_AUTH_MODE="on", CONCORD_ROOT_TOKEN=root) as node:
        admin = concord_kv.connect(node.url, root, PATIENCE)
        admin.get("wait for the start")
        create = ["concord", "token", "create", "--name", "shop", "--permissions", "write", "--endpoints", node.url]
        created = subprocess.check_output(create, env={**os.environ, "CONCORD_TOKEN": root}, text=True)
        producer = concord_kv.connect(node.url, max(re.findall(r"\S+", created), key=len), PATIENCE)
        id = producer.transaction(lambda tx: tx.enqueue(producer.queue("mail"), "hello"))
        assert admin.queue("mail").get(id).value == "hello"
        with pytest.raises(concord_kv.Error, match="forbidden"):
            producer.queue("mail").get(id)


def test_a_batch_has_an_outcome_for_each_job_and_is_listed_in_pages(mail):
    assert mail.enqueue_many([]) == []
    jobs = mail.enqueue_many(iter([b"\xff", *range(249)]), after=3600)
    assert {job.id: job.value for job in mail.jobs()} == dict(
        zip([job.id for job in jobs], [b"\xff", *range(249)], strict=True)
    )
    assert len(mail.jobs(limit=120)) == 120 and mail.jobs(limit=0) == []
    again = mail.enqueue_many([1, 2, 3], ids=[jobs[0].id, "new", "new"])
    assert [outcome(job) for job in again] == [DROPPED, ADDED, DROPPED]
    with pytest.raises(concord_kv.Error, match="invalid_request"):
        mail.enqueue_many([1, 2], ids=["valid", ""])
    assert mail.get("valid") is None


def test_many_keys_are_written_together_and_read_in_pages(db):
    values = {"none": None, "bytes": b"", "a/b": "text"} | {str(number): number for number in range(600)}
    revision = db.put_many(values, ttl=3600)
    assert db.get_many(["absent", *values]) == values
    assert {(record.mod_revision, bool(record.expires_at)) for record in db.scan()} == {(revision, True)}
    assert (db.get_many([]), db.put_many({})) == ({}, revision)


def test_a_queue_is_counted_listed_retried_and_paused(db, mail):
    assert mail.status() == concord_kv.QueueStatus(name="mail")
    db.queue("mail2").enqueue(1)
    with jobs_in_each_state(db, mail):
        status = mail.status()
        assert (status.waiting, status.due, status.delayed, status.running, status.dead) == (2, 1, 1, 1, 1)
        assert [status.name for status in db.queues()] == ["mail", "mail2"]
        assert [job.id for job in mail.jobs("running")] == ["running"]
        (dead,) = mail.jobs("dead")
        assert (dead.error, dead.failed_at) == ("why", pytest.approx(time.time(), abs=PATIENCE))
        assert [mail.pause(), mail.pause(), mail.status().is_paused] == [True, False, True]
        mail.retry("dead")
        with pytest.raises(concord_kv.NotFound):
            mail.retry("dead")
    assert db.run_until_idle() == 0
    assert [mail.resume(), mail.resume()] == [True, False]


def test_clear_leaves_running_jobs_and_schedules(db, mail):
    mail.ensure_schedule("digest", None, cron="0 0 29 2 *")
    with jobs_in_each_state(db, mail):
        assert [mail.clear("dead"), mail.clear("dead"), mail.clear()] == [1, 0, 2]
        status = mail.status()
        assert (status.waiting, status.running, status.dead, status.schedules) == (0, 1, 0, 1)


def test_a_schedule_keeps_skip_overlaps_unless_it_is_given(db, mail):
    def skips(**options):
        mail.ensure_schedule("digest", len(options), every=3600, **options)
        return db.get("@queue:mail#schedule#digest").get("skips_overlaps", False)

    assert [skips(), skips(skip_overlaps=True), skips(), skips(skip_overlaps=False)] == [False, True, True, False]
    (schedule,) = mail.schedules()
    assert schedule.next % 3600 == 0 and not schedule.is_overdue


def test_a_negative_delay_has_passed(db, mail):
    mail.enqueue(1, after=-0.2)
    assert (mail.status().due, concord_kv.Snooze(-0.2).after) == (1, 0)


def test_each_staggered_denial_waits_one_permit_longer(db):
    year = 365 * 86400
    limiter = db.rate_limiter("api", 1, per=year, stagger=True)
    assert limiter.try_acquire()
    pauses = [limiter.try_acquire().retry_after for _ in range(3)]
    assert [round((pause - pauses[0]) / year) for pause in pauses] == [0, 1, 2]


def test_any_text_can_be_part_of_a_name(db):
    texts = ["ada", "acme#ada", "acme%23ada", "\n\udcff", "x" * 1000, "x" * 1001]
    assert all(db.rate_limiter(concord_kv.escape_name(text), 1, per=86400).try_acquire() for text in texts)
    assert all(record.key.startswith("rate-limiter:") for record in db.scan())
    assert concord_kv.escape_name("ada") == "ada"


def test_wrong_options_fail_before_anything_is_sent(dead_address):
    db = concord_kv.connect(dead_address, timeout=1)
    mail = db.queue("mail")
    mail.worker()(print)
    for call in [
        lambda: mail.worker(stuck_max=-1),
        lambda: mail.worker()("no function"),
        lambda: db.run(threading.Event(), grace=-1),
        lambda: db.run(30),
        lambda: mail.jobs("complete"),
        lambda: mail.clear("running"),
        lambda: mail.enqueue_many("text"),
        lambda: mail.enqueue_many([1, 2], ids=["one"]),
        lambda: mail.enqueue_many([1, object()]),
        lambda: mail.enqueue(1, after=1e308),
        lambda: db.get_many("key"),
        lambda: db.put_many([("key", 1)]),
    ]:
        with pytest.raises((TypeError, ValueError)):
            call()
    for call, message in [
        (lambda: mail.enqueue_many(range(3334)), "batch_too_large"),
        (lambda: db.put_many(dict.fromkeys(map(str, range(10_001)))), "batch_too_large"),
        (lambda: db.put("key", {"text": ["\ud800"]}), "invalid_value: .* surrogate"),
        (lambda: mail.enqueue(1, id="\udcff"), "invalid_value: .* surrogate"),
        (lambda: db.lock("orders:a#b"), "invalid_request: .* concord_kv.escape_name"),
        (lambda: db.rate_limiter("acme#a#b", 1), "invalid_request: .* concord_kv.escape_name"),
    ]:
        with pytest.raises(concord_kv.Error, match=message):
            call()
