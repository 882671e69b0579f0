"""Celery in a store that is full, or would be."""

import os
import subprocess

import celery
import pytest
from celery import chord
from celery.app.task import Context
from celery.exceptions import TaskRevokedError
from celery_workers import fill_store, is_drained, set_limit, store_size
from kombu.exceptions import OperationalError
from processes import PATIENCE, outlast, wait_for
from relay import rejection

LIMIT = 1 << 20


def get(result, **options):
    return result.get(timeout=PATIENCE, **options)


def is_accepted(signature):
    try:
        return signature.delay()
    except OperationalError as error:
        assert "quota_exceeded" in str(error)
        return None


def health(directory):
    return subprocess.run(["concord", "--dir", directory, "health"], capture_output=True, text=True).stdout


@pytest.mark.skipif(celery.VERSION < (5, 7), reason="it takes a minute, so only the newest Celery runs it")
@pytest.mark.timeout(900)
def test_2000_tasks_end_in_a_store_that_holds_a_tenth_of_their_results(shop, db):
    set_limit(db, LIMIT)
    shop = shop(task_acks_late=True, broker_transport_options={"ttl": 30})
    shop.worker("--loglevel", "warning")

    def noise(name, **options):
        return shop.app.signature("noise", [name, LIMIT * 10 // 2000], options, immutable=True)

    def send(make):
        while not is_accepted(make()):
            outlast(db, 1)

    for number in range(200):
        send(lambda: noise("retried", retries=1))
        send(lambda: noise("link") | noise("link") | noise("chain"))
        send(lambda n=number: chord([noise("member") for _ in range(5)], noise(f"body{n}")))
    wait_for(lambda: len(shop.starts("chain")) == 200)
    wait_for(lambda: is_drained(db))
    assert len(shop.starts("retried")) == len(shop.starts("chain")) == 200 and len(shop.starts("member")) >= 1000
    assert [len(shop.starts(f"body{number}")) for number in range(200)] == [1] * 200
    assert db.queue("celery").status().dead == 0 and "is dropped" not in shop.log()
    assert "have expired early" in shop.log() and store_size(db) < LIMIT * 3 / 4


@pytest.mark.parametrize(("pool", "acks_late"), [("prefork", True), ("threads", False)])
def test_a_retry_a_next_link_and_a_chord_outlast_a_full_store(shop, db, pool, acks_late):
    shop = shop(task_acks_late=acks_late)
    s = shop.s
    results = [
        shop.app.signature("noise", ["retried", 4], {"retries": 1}).delay(),
        (s("noise", "link", 3000) | s("noise", "chain", 4)).delay(),
        chord([s("noise", "member", 3000), s("noise", "member", 3000)], s("noise", "body", 4)).delay(),
    ]
    fill_store(db)
    shop.worker(pool=pool)
    wait_for(lambda: shop.log().count("returns to its queue" if acks_late else "waits for room") >= 4)
    status = db.queue("celery").status()
    assert status.waiting + status.running == (4 if acks_late else 0)
    db.delete("ballast")
    assert [len(get(result)) for result in results] == [4] * 3
    wait_for(lambda: is_drained(db))
    assert [len(shop.starts(name)) for name in ("retried", "chain", "body")] == [1] * 3
    assert acks_late or [len(shop.starts(name)) for name in ("link", "member")] == [1, 2]


def test_new_tasks_are_refused_before_the_store_is_full(shop, db):
    set_limit(db, LIMIT)
    shop = shop()
    while is_accepted(shop.s("echo", os.urandom(5000).hex(), queue="unread")):
        pass
    assert LIMIT * 0.85 < store_size(db) < LIMIT * 0.9
    with pytest.raises(OperationalError, match="keeps the rest for tasks that it has accepted"):
        chord([shop.s("echo", 1)], shop.s("echo")).delay()
    assert db.scan("@celery:chord:") == []
    db.queue("unread").cancel(db.queue("unread").jobs("waiting", limit=1)[0].id)
    db.queue("unread").cancel(db.queue("unread").jobs("waiting", limit=1)[0].id)
    flood = shop.s("flood").delay()
    shop.worker()
    with pytest.raises(OperationalError, match="keeps the rest"):
        get(flood)
    assert LIMIT * 0.92 < store_size(db) < LIMIT * 0.98


def test_the_oldest_results_expire_early_but_no_part_of_an_open_chord(shop, db, directory, caplog):
    set_limit(db, LIMIT)
    shop(result_expires=None).app.backend.mark_as_done("lasting", 1)
    shop = shop()
    app, body = shop.app, shop.s("echo")

    def finish_member(index):
        request = Context(id=f"m{index}", group="g", group_index=index, chord=dict(body), ignore_result=False)
        app.backend.mark_as_done(f"m{index}", f"part {index}", request)

    app.backend.apply_chord(("g", [app.AsyncResult("m0"), app.GroupResult("inner", [app.AsyncResult("m1")])]), body)
    app.backend.set_chord_size("g", 2)
    finish_member(1)
    assert "expired early" not in health(directory)
    for number in range(150):
        app.backend.mark_as_done(f"t{number}", os.urandom(5000).hex())
    left = {record.key.removeprefix("@celery:result:") for record in db.scan("@celery:result:")}
    assert left == {"lasting", *(f"t{number}" for number in range(151 - len(left), 150))}
    assert LIMIT * 0.4 < store_size(db) < LIMIT * 0.6
    assert "have expired early" in caplog.text and "have expired early" in health(directory)
    finish_member(0)
    assert "['part 0', ['part 1']]" in db.queue("celery").jobs("waiting")[0].value["message"]

    # They also yield to other data.
    db.put("other", os.urandom(LIMIT * 2 // 5))
    assert store_size(db) > LIMIT * 7 / 8
    # A producer reads the size once a second.
    outlast(db, 1.5)
    shop.s("echo", 1).delay()
    assert store_size(db) < LIMIT * 0.8 and app.AsyncResult("t149").state == "SUCCESS"


def test_in_a_full_store_workers_start_store_results_and_obey_commands(shop, db):
    shop = shop(task_acks_late=True)
    results = [shop.s("note", number, "task").delay() for number in range(10)]
    revoked, held = shop.s("note", "revoked").delay(), shop.s("hold", "held").delay()
    shop.app.send_task("unknown")
    fill_store(db)
    with pytest.raises(OperationalError, match="quota_exceeded"):
        shop.s("echo", 1).delay()
    db.delete("@celery:binding:celery:celery:celery")
    revoked.revoke()
    worker = shop.worker(pool="prefork", concurrency=2)
    assert [get(result) for result in results] == list(range(10))
    wait_for(lambda: shop.starts("held"))
    inspect = shop.app.control.inspect(["w0@test"], timeout=PATIENCE)
    assert (
        inspect.ping() == {"w0@test": {"ok": "pong"}} and inspect.conf(with_defaults=True)["w0@test"]["task_acks_late"]
    )
    held.revoke(terminate=True, signal="KILL")
    for result in (revoked, held):
        with pytest.raises(TaskRevokedError):
            get(result)
    assert shop.starts("revoked") == [] and len(shop.starts("task")) == len(results)
    db.delete("ballast")
    wait_for(lambda: len(db.scan("@celery:revoked:")) == 2 and not db.scan("@celery:revoked#"))
    fill_store(db)
    shop.app.control.shutdown()
    assert worker.wait(PATIENCE) == 0


@pytest.fixture
def short_wait(tmp_path):
    """The name of an application whose results wait for room for a second."""
    (tmp_path / "short_wait.py").write_text(
        "from celery_app import app\nfrom concord_kv.celery import _backend\n_backend._RESULT_WAIT_SECONDS = 1"
    )
    return "short_wait"


def test_a_result_without_room_becomes_a_failure_and_stops_no_worker(shop, db, directory, short_wait):
    shop = shop(task_acks_late=True)
    results = [shop.s("noise", "task", 5000).delay() for _ in range(5)]
    fill_store(db)
    shop.worker(app=short_wait, pool="solo")
    wait_for(lambda: shop.log().count("is dropped") == len(results) and is_drained(db))
    assert len(shop.starts("task")) == len(results)
    wait_for(lambda: "have expired early" in health(directory))
    for result in results:
        with pytest.raises(OperationalError, match="has ended with SUCCESS, but the store was full"):
            get(result)


def test_a_task_waits_if_not_even_a_failure_fits(shop, db, short_wait):
    shop = shop(task_acks_late=False)
    results = [shop.s("noise", "task", 5000).delay() for _ in range(3)]
    fill_store(db)
    shop.worker(app=short_wait, pool="solo")
    wait_for(lambda: "waits for room" in shop.log())
    db.delete("ballast")
    assert [len(get(result)) for result in results] == [5000] * 3
    assert len(shop.starts("task")) == len(results) and "is dropped" not in shop.log()


def test_a_token_that_may_not_read_the_size_evicts_results_when_the_store_is_full(shop, relay, remote, caplog):
    set_limit(remote, LIMIT)
    relay.intercept = lambda path, _: path.endswith("/cluster/limit") and rejection(403, "forbidden")
    app = shop(relay.url.replace("http", "concord")).app
    for number in range(30):
        app.backend.mark_as_done(f"t{number}", os.urandom(50_000).hex(), Context(id=f"t{number}"))
    assert [app.AsyncResult(id).state for id in ("t0", "t29")] == ["PENDING", "SUCCESS"]
    assert caplog.text.count("may not read the size") == 1 and "is dropped" not in caplog.text
