"""The broker and the result backend, with real workers of Celery."""

import logging
import os
import pickle
import re
import signal
import subprocess
import sys
import time

import celery
import pytest
from celery import chord, group
from celery.app.task import Context
from celery.exceptions import ChordError, ImproperlyConfigured, TaskRevokedError
from celery.exceptions import TimeoutError as ResultTimeout
from celery_workers import is_drained, lasting_keys
from kombu.common import Broadcast
from kombu.exceptions import OperationalError
from processes import PATIENCE, Node, background, frozen, outlast, wait_for
from relay import rejection

from concord_kv.celery import _results

pools = pytest.mark.parametrize("pool", ["prefork", "solo", "threads", "gevent"])


def get(result, **options):
    return result.get(timeout=PATIENCE, **options)


def missing_events(shop, tasks):
    """Sends tasks, and returns those of their events that do not arrive."""
    missing = {(f"t{n}", f"task-{type}") for n in range(tasks) for type in ("received", "started", "succeeded")}
    deadline = time.monotonic() + PATIENCE
    with shop.app.connection() as connection:
        handlers = {"*": lambda event: missing.discard((event.get("uuid"), event["type"]))}
        receiver = shop.app.events.Receiver(connection, handlers=handlers)
        receiver.on_consume_ready = lambda *_, **__: [
            shop.s("echo", n).apply_async(task_id=f"t{n}") for n in range(tasks)
        ]
        for _ in receiver.itercapture(timeout=PATIENCE):
            if not missing or time.monotonic() > deadline:
                break
    return missing


def uri_of(node):
    return f"concord://{node.address}"


@pools
def test_tasks_canvas_commands_and_a_warm_shutdown(shop, db, pool):
    shop = shop()
    s = shop.s
    worker = shop.worker(pool=pool, concurrency=2)
    assert get(s("echo", {"a": ["\N{SNOWMAN}"]}).delay()) == {"a": ["\N{SNOWMAN}"]}
    assert get(s("again").delay()) == 2
    assert get(s("echo", "later").apply_async(countdown=0.3)) == "later"
    assert get(group(s("echo", number) for number in range(30)).delay()) == list(range(30))
    assert get((s("echo", 1) | group(s("echo"), s("echo")) | s("echo")).delay()) == [1, 1]
    with pytest.raises(ValueError, match="first"):
        get((s("fail", "first") | s("echo")).delay())
    shop.wait_until_ready()
    assert "echo" in shop.app.control.inspect(["w0@test"], timeout=PATIENCE).registered()["w0@test"]
    worker.terminate()
    assert worker.wait(PATIENCE) == 0
    assert db.queues() == [] and lasting_keys(db) == ["@celery:binding:celery:celery:celery"]
    assert "Traceback" not in shop.log().replace("Traceback (most recent call last)", "", 1)


@pools
def test_a_task_that_blocks_its_worker_beyond_the_ttl_and_into_a_shutdown_runs_once(shop, db, pool):
    shop = shop(task_acks_late=True, broker_transport_options={"ttl": 6})
    result = shop.s("compute", "long").delay()
    worker = shop.worker(pool=pool, concurrency=1)
    wait_for(lambda: shop.starts("long"))
    outlast(db, 4)
    worker.terminate()
    outlast(db, 7)
    assert (db.queue("celery").status().running, db.queue("celery").status().workers) == (1, 1)
    shop.open_gate()
    assert get(result) == "long" and worker.wait(PATIENCE) == 0
    assert shop.starts("long") == [False] and db.queues() == []


def test_after_each_kill_tasks_return_side_by_side_and_only_the_one_at_fault_dies(shop, db):
    shop = shop(task_acks_late=True, broker_transport_options={"ttl": 3})
    queue = db.queue("celery")
    shop.s("crash", "culprit", 5).delay()
    neighbours = [shop.s("neighbour", f"n{number}").delay() for number in range(5)]
    prefetched = [shop.s("note", f"p{number}").delay() for number in range(3)]
    for _ in range(5):
        assert shop.worker(concurrency=6).wait(PATIENCE) == -signal.SIGKILL
    shop.worker(concurrency=6)
    assert [get(result) for result in neighbours + prefetched] == ["n0", "n1", "n2", "n3", "n4", "p0", "p1", "p2"]
    wait_for(lambda: queue.status().dead == 1 and is_drained(db))
    assert shop.starts("culprit") == [False, True, True, True, True] and shop.starts("p0")[0]
    [job] = queue.jobs("dead")
    assert re.search(r"task crash\[.*\] has lost its process 4 times", job.error)
    queue.retry(job.id)
    wait_for(lambda: len(shop.starts("culprit")) == 6)


@pytest.mark.parametrize("start_method", ["fork", "spawn"])
def test_a_task_that_kills_each_child_dies_and_one_that_rejects_itself_does_not(shop, db, start_method):
    if start_method == "spawn" and celery.VERSION < (5, 7):
        pytest.skip("this release of Celery has no setting for it")
    shop = shop(task_acks_late=True, task_reject_on_worker_lost=True, worker_pool_start_method=start_method)
    shop.worker(pool="prefork", concurrency=2)
    shop.s("kill", "poison", False).delay()
    assert get(shop.s("reject", "shy", 8).delay()) == "shy" and shop.starts("shy") == [False] + [True] * 8
    wait_for(lambda: db.queue("celery").status().dead == 1 and is_drained(db))
    assert len(shop.starts("poison")) == 5


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_a_worker_whose_lease_may_have_run_out_starts_no_prefetched_task(shop, relay, remote, pool):
    uri = relay.url.replace("http", "concord")
    shop = shop(uri, task_ignore_result=True, broker_transport_options={"ttl": 4})
    queue, names = remote.queue("celery"), ["a", "b", "c"]
    shop.s("hold", "first").delay()
    for name in names:
        shop.s("note", name).delay()
    shop.worker(pool=pool, concurrency=1)
    wait_for(lambda: shop.starts("first") and queue.status().running + queue.status().waiting == len(names))
    wait_for(lambda: shop.log().count("received") > 1)
    relay.intercept = lambda *_: rejection(503, "no_quorum", retryable=True)
    wait_for(lambda: queue.status().workers == 0)
    shop.open_gate()
    wait_for(lambda: "succeeded" in shop.log())
    outlast(remote, 1)
    assert [shop.starts(name) for name in names] == [[]] * 3
    relay.intercept = lambda *_: None
    wait_for(lambda: is_drained(remote))
    wait_for(lambda: all(shop.starts(name) for name in names))
    assert [len(shop.starts(name)) for name in ["first", *names]] == [1] * 4


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_an_outage_beyond_the_ttl_repeats_no_task(shop, node, remote, pool):
    shop = shop(uri_of(node), task_acks_late=True, broker_transport_options={"ttl": 5})
    results = [shop.s("hold", name).delay() for name in "abc"]
    shop.worker(pool=pool, concurrency=1)
    wait_for(lambda: shop.starts("a") and shop.log().count("received") == 3)
    node.kill()
    killed_at = time.monotonic()
    wait_for(lambda: time.monotonic() > killed_at + 5)
    node.start()
    shop.open_gate()
    assert [get(result) for result in results] == ["a", "b", "c"]
    assert [len(shop.starts(name)) for name in "abc"] == [1] * 3


def test_a_busy_solo_worker_leaves_new_tasks_to_others(shop, db):
    shop = shop()
    shop.s("hold", "long").delay()
    early = shop.s("echo", "early").delay()
    shop.worker(pool="solo")
    wait_for(lambda: shop.starts("long"))
    shop.worker(pool="solo")
    assert [get(shop.s("echo", number).delay()) for number in range(4)] == [0, 1, 2, 3] and get(early) == "early"


def test_a_task_of_a_queue_without_acknowledgements_runs(shop, tmp_path):
    (tmp_path / "unacknowledged.py").write_text(
        "from celery_app import app\nfrom kombu import Queue\napp.conf.task_queues = [Queue('celery', no_ack=True)]"
    )
    shop = shop()
    shop.worker(app="unacknowledged")
    assert get(shop.s("echo", 1).delay()) == 1


def test_a_reply_of_the_backend_rpc_can_be_polled_after_a_get(shop):
    shop = shop(backend="rpc://")
    shop.worker()
    assert get(shop.s("echo", 1).delay()) == 1
    wait_for(shop.s("echo", 2).delay().ready)


def test_a_group_is_read_although_its_results_exceed_one_answer(shop, db, relay, remote):
    app = shop(relay.url.replace("http", "concord")).app
    for number in range(9):
        app.backend.mark_as_done(f"t{number}", number)
    too_large = rejection(413, "batch_too_large")
    relay.intercept = lambda path, body: "/bulk/get" in path and len(body["keys"]) > 2 and too_large
    assert get(app.GroupResult("g", [app.AsyncResult(f"t{number}") for number in range(9)])) == list(range(9))


@pytest.mark.parametrize("pool", ["threads", "gevent"])
def test_a_worker_that_has_lost_its_lease_reconnects_and_later_stops_quietly(shop, db, pool):
    shop = shop(task_acks_late=True, broker_transport_options={"ttl": 3})
    worker = shop.worker(pool=pool)
    result = shop.s("hold", "a").delay()
    wait_for(lambda: shop.starts("a"))
    with frozen(worker.pid):
        wait_for(lambda: db.queue("celery").status().workers == 0)
    wait_for(lambda: shop.starts("a")[-1] and "Connection to broker lost" in shop.log())
    shop.open_gate()
    assert get(result) == "a"
    shop.wait_until_ready()
    wait_for(lambda: is_drained(db))
    worker.terminate()
    assert worker.wait(PATIENCE) == 0 and "Exception ignored" not in shop.log()


def test_a_connection_of_gevent_closes_after_the_end_of_the_thread_that_has_opened_it(script):
    """The thread that renews the leases of a worker leaves such connections when the worker reconnects."""
    code = """
        import gc, gevent, socket
        from concord_kv._drivers.native import native_threads
        from concord_kv._transport.connection import Connection

        async def connect():
            made.extend([gevent.get_hub(), *(Connection(driver, socket.socket()) for _ in range(2))])

        # Two threads that import the loop of gevent at once can block each other.
        gevent.get_hub()
        made, errors, driver = [], [], native_threads()
        sys.unraisablehook = errors.append
        driver.spawn(connect(), "renewals")
        while not made or made[0].loop:
            gevent.sleep(0.01)
        made.pop().close()
        made.clear()
        gc.collect()
        print(errors)
    """
    assert script(code, before="import gevent.monkey\ngevent.monkey.patch_all()").result() == "[]"


def test_an_idle_worker_binds_its_queue_again_after_a_restore(shop, db, directory, tmp_path):
    concord = ["concord", "--dir", directory, "backup"]
    db.put("before", "the worker")
    subprocess.run([*concord, "create", "--to", tmp_path / "early.backup"], check=True)
    shop = shop()
    shop.worker()
    wait_for(lambda: db.queue("celery").status().workers)
    subprocess.run([*concord, "restore", tmp_path / "early.backup", "--yes"], check=True)
    wait_for(lambda: db.get("@celery:binding:celery:celery:celery"))
    assert get(shop.s("echo", 1).apply_async(exchange="celery", routing_key="celery", declare=[])) == 1
    shop.wait_until_ready()


@pytest.mark.parametrize("serializer", ["json", "pickle"])
def test_a_revocation_waits_for_a_worker_and_lasts_beyond_the_due_time(shop, db, serializer):
    shop = shop(task_serializer=serializer, accept_content=["json", serializer])
    now, far = shop.s("note", "now").delay(), shop.s("note", "far").apply_async(countdown=86400)
    shop.app.control.revoke([now.id, far.id])
    hours = {record.key: (record.expires_at - time.time()) / 3600 for record in db.scan("@celery:revoked:")}
    assert hours == pytest.approx({f"@celery:revoked:{now.id}": 3, f"@celery:revoked:{far.id}": 27}, abs=0.1)
    shop.worker()
    with pytest.raises(TaskRevokedError):
        get(now)
    wait_for(lambda: db.queue("celery").status().running == 0)
    assert now.state == "REVOKED" and shop.starts("now") == [] and db.queue("celery").status().delayed == 1


def test_events_and_broadcast_tasks_reach_everybody_and_idle_workers_write_no_key(shop, db):
    shop = shop(broker_transport_options={})
    for _ in range(2):
        shop.worker("--task-events", "--heartbeat-interval", "1")
    shop.wait_until_ready(2)
    wait_for(lambda: db.queue("celery").status().workers == 2 and len(db.scan("@celery:binding:reply")) == 0)
    revision = db.put("start", None)
    outlast(db, 2.5)
    assert db.put("end", None) == revision + 3

    assert missing_events(shop, tasks=1) == set()
    shop.app.control.add_consumer("second", reply=True, limit=2, timeout=PATIENCE)
    assert get(shop.s("echo", 2).apply_async(queue="second")) == 2


@pools
def test_each_task_has_all_its_events(shop, pool):
    shop = shop()
    shop.worker("--task-events", "--heartbeat-interval", "1", pool=pool)
    shop.wait_until_ready()
    assert missing_events(shop, tasks=50) == set()


def test_a_broadcast_task_runs_on_each_worker(shop, db, tmp_path):
    (tmp_path / "broadcasting.py").write_text(
        "from celery_app import app\nfrom kombu.common import Broadcast\napp.conf.task_queues = [Broadcast('news')]"
    )
    shop = shop()
    for _ in range(2):
        shop.worker(app="broadcasting")
    wait_for(lambda: len(db.scan("@celery:binding:news:")) == 2)
    shop.s("note", "news").apply_async(queue=Broadcast("news"))
    wait_for(lambda: len(shop.starts("news")) == 2)
    assert db.queues() == []


def test_chords_keep_order_and_shape_and_leave_only_an_expiring_key(shop, db):
    shop = shop()
    s = shop.s
    shop.worker()
    slow_first = chord([s("hold", "a"), s("note", "b"), s("echo", 3)], s("echo")).delay()
    wait_for(lambda: shop.starts("b"))
    shop.open_gate()
    assert get(slow_first) == ["a", "b", 3]
    assert get(chord((s("echo", number) for number in range(150)), s("echo")).delay()) == list(range(150))
    # Celery gives an added task the position of its parent. Release 5.5 also does that for a replacement.
    assert get(chord([s("echo", 1), s("spread", [2, 2])], s("echo")).delay()) == [1, [2, 2]]
    assert set(get(chord([s("recruit", "recruited")], s("echo")).delay())) == {"recruiter", "recruited"}
    assert get(chord([s("echo", 1), chord([s("echo", 2)], s("echo"))], s("echo")).delay()) == [1, [2]]
    assert get(chord([s("echo", 1, ignore_result=True)], s("echo")).delay()) == [1]
    failed = chord([s("echo", 1), s("fail", "member")], s("note", "body")).delay()
    with pytest.raises(ValueError, match="member"):
        get(failed)
    assert isinstance(get(failed, propagate=False), ChordError) and shop.starts("body") == []

    again = chord([s("echo", 1), s("echo", 2)], s("note", "frozen"))
    again.freeze()
    for runs in (1, 2):
        wait_for(lambda: is_drained(db))
        again.delay()
        wait_for(lambda runs=runs: len(shop.starts("frozen")) == runs)
    wait_for(lambda: all(record.key.endswith(":ended") for record in db.scan("@celery:chord:")))
    assert "chord_unlock" not in shop.log().partition("ready")[2]
    wait_for(lambda: lasting_keys(db) == ["@celery:binding:celery:celery:celery"])


def member(shop, index, body):
    return Context(id=f"m{index}", group="g", group_index=index, chord=dict(body), ignore_result=False)


@pytest.mark.parametrize("body_tasks", [1, 3])
def test_a_chord_counts_each_member_once_and_a_crash_sends_no_body_twice(shop, db, monkeypatch, body_tasks):
    shop = shop()
    backend = shop.app.backend
    body = shop.s("echo") if body_tasks == 1 else group([shop.s("echo") for _ in range(body_tasks)])
    body.freeze()
    backend.apply_chord(("g", []), body)
    backend.set_chord_size("g", 2)
    for _ in range(3):
        backend.mark_as_done("m1", "second", member(shop, 1, body))
    assert db.queues() == []
    with monkeypatch.context() as patch, pytest.raises(SystemExit):
        patch.setattr("concord_kv.celery._chords.Chord.end", lambda _: exit())
        backend.mark_as_done("m0", "first", member(shop, 0, body))
    for index in (0, 1, 0):
        backend.mark_as_done(f"m{index}", "again", member(shop, index, body))
    jobs = db.queue("celery").jobs("waiting")
    assert len(jobs) == body_tasks and all("['first', 'second']" in job.value["message"] for job in jobs)
    assert [record.key for record in db.scan("@celery:chord:")] == ["@celery:chord:g:state:ended"]


def test_a_chord_lasts_while_its_members_return(shop, db):
    shop = shop(result_expires=20)
    backend, body = shop.app.backend, shop.s("echo")
    backend.apply_chord(("g", []), body)
    backend.set_chord_size("g", 3)
    backend.mark_as_done("m0", 0, member(shop, 0, body))
    # As if most of their time had passed.
    for record in db.scan("@celery:chord:"):
        db.put(record.key, record.value, ttl=15)
    db.delete("@celery:chord:g:state:fresh")
    backend.mark_as_done("m1", 1, member(shop, 1, body))
    last = db.record("@celery:result:m1")
    assert all(record.expires_at > last.expires_at for record in db.scan("@celery:chord:"))


def test_get_waits_on_a_watch_and_passes_on_every_state(shop, db, monkeypatch):
    shop = shop()
    result = shop.s("progress", "p").delay()
    with pytest.raises(ResultTimeout):
        result.get(timeout=0)
    shop.worker()
    wait_for(lambda: shop.starts("p"))
    states = []
    assert get(result, on_message=lambda meta: states.append((meta["status"], meta["result"]))) == "done"
    assert states == [("PROGRESS", 0), ("PROGRESS", 1), ("PROGRESS", 2), ("SUCCESS", "done")]
    assert shop.app.AsyncResult(result.id).get(timeout=0, on_message=lambda _: None) == "done"
    waiting = background(lambda: get(shop.s("hold", "h").delay(), interval=10 * PATIENCE))
    wait_for(lambda: shop.starts("h"))
    shop.open_gate()
    assert waiting.result(PATIENCE) == "h"


def test_results_expire_are_forgotten_and_keep_a_success(shop, db):
    backend = shop(result_expires="600").app.backend
    for id in ("a", "ü" * 2000):
        backend.mark_as_started(id)
        backend.mark_as_done(id, 1)
        backend.mark_as_failure(id, ValueError())
        assert backend.get_task_meta(id, cache=False)["result"] == 1
    assert db.record("@celery:result:a").expires_at - time.time() == pytest.approx(600, abs=PATIENCE)
    backend.expire(backend.get_key_for_task("a"), 6000)
    assert db.record("@celery:result:a").expires_at - time.time() == pytest.approx(6000, abs=PATIENCE)
    backend.forget("a")
    assert pickle.loads(pickle.dumps(backend)).get_state("a") == "PENDING"
    lasting = shop(result_expires=None, result_serializer="pickle", accept_content=["pickle"]).app
    lasting.backend.mark_as_done("b", {1, 2})
    lasting.GroupResult("g", [lasting.AsyncResult("b")]).save()
    assert get(lasting.GroupResult.restore("g", app=lasting)) == [{1, 2}]
    assert lasting_keys(db) == ["@celery:group:g", "@celery:result:b"]


def test_workers_wait_through_an_outage_at_their_start_and_for_their_results(shop, node, monkeypatch):
    monkeypatch.setenv("CONCORD_TIMEOUT", "2s")
    shop = shop(uri_of(node), task_acks_late=True, broker_transport_options={"ttl": 30})
    result = (shop.s("hold", "a") | shop.s("note", "b")).delay()
    node.kill()
    with pytest.raises(OperationalError, match=node.address):
        shop.s("echo", 1).delay()
    with pytest.raises(ResultTimeout, match="did not answer"):
        shop.app.AsyncResult("unknown").get(timeout=0.1)
    shop.worker(pool="prefork", concurrency=1, timeout=2)
    wait_for(lambda: "Cannot connect" in shop.log())
    node.start()
    wait_for(lambda: shop.starts("a"))
    node.kill()
    shop.open_gate()
    wait_for(lambda: "a worker of Celery waits for the store" in shop.log())
    node.start()
    wait_for(node.is_ready)
    assert get(result) == "a" and shop.starts("a") == shop.starts("b") == [False]


def test_a_worker_that_starts_on_a_full_disk_waits_without_reconnecting(shop, relay, remote):
    shop = shop(relay.url.replace("http", "concord"))
    result = shop.s("echo", 1).delay()
    refused = []

    def refuse_new_data(path, body):
        if body is not None and path.endswith(("/txn", "/leases", "/workers")):
            refused.append(path)
            return rejection(503, "overloaded", retryable=True, reason="disk_full")
        return None

    relay.intercept = refuse_new_data
    shop.worker()
    wait_for(lambda: len(refused) > 3)
    relay.intercept = lambda *_: None
    assert get(result) == 1 and "Connection to broker lost" not in shop.log()


def test_a_producer_does_not_wait_for_a_full_disk(shop, relay, remote, monkeypatch):
    monkeypatch.delitem(sys.modules, "celery.apps.worker", raising=False)
    shop = shop(relay.url.replace("http", "concord"))
    full = rejection(503, "overloaded", retryable=True, reason="disk_full")
    relay.intercept = lambda path, _: path.endswith("/txn") and full
    began = time.monotonic()
    with pytest.raises(OperationalError, match="overloaded"):
        shop.s("echo", 1).delay()
    assert time.monotonic() - began < 10


def test_a_result_reaches_its_caller_although_the_search_for_dropped_ones_fails(shop, relay, remote, monkeypatch):
    monkeypatch.setattr(_results, "_DROPPED_SECONDS", 0)
    app = shop(relay.url.replace("http", "concord")).app
    app.backend.mark_as_done("finished", 7)
    failures = iter([rejection(429, "rate_limited", retryable=True)])
    relay.intercept = lambda path, _: next(failures, None) if "evicted" in path else None
    found = app.backend.get_many(["finished"], timeout=PATIENCE, max_iterations=3)
    assert [meta["result"] for _, meta in found] == [7] and next(failures, None) is None


@pytest.mark.parametrize("pool", ["prefork", "gevent"])
def test_a_worker_with_events_stops_during_an_outage(shop, node, pool):
    shop = shop(uri_of(node))
    worker = shop.worker("--task-events", "--heartbeat-interval", "1", "--loglevel", "debug", pool=pool, timeout=2)
    shop.wait_until_ready()
    node.kill()
    wait_for(lambda: "worker.heartbeat is dropped" in shop.log())
    worker.terminate()
    assert worker.wait(PATIENCE) == 0


def test_a_result_is_stored_although_the_store_has_forgotten_its_write_id(shop, relay, remote):
    backend = shop(relay.url.replace("http", "concord")).app.backend
    pages = iter([rejection(504, "outcome_unknown", may_have_written=True, reason="forgotten")] * 2)
    relay.intercept = lambda path, _: next(pages, None) if "/txn" in path else None
    backend.mark_as_done("a", 7, Context(id="a", ignore_result=False))
    assert backend.get_result("a") == 7 and next(pages, None) is None


def test_what_is_too_large_or_unreadable_stops_no_worker(shop, db, directory, caplog):
    directory.mkdir()
    (directory / "concord.toml").write_text("[limits]\nvalue_bytes_max = '64KiB'\n")
    shop = shop()
    with pytest.raises(OperationalError, match="value_too_large"):
        shop.s("echo", "x" * 100_000).delay()
    db.queue("celery").enqueue_many([None, {"task": [1]}])
    with shop.app.producer_or_acquire() as producer:
        for headers in ({}, {"task": "echo", "id": "broken"}, {"task": "unknown", "id": "unknown"}):
            producer.publish("{", routing_key="celery", content_type="application/json", headers=headers)
    shop.worker(pool="solo")
    for fails in (False, True):
        result = shop.s("large", 100_000, fails).delay()
        assert "too large" in str(get(result, propagate=False)) and result.state == "FAILURE"
        with pytest.raises(Exception, match="too large"):
            get(chord([shop.s("large", 100_000, fails)], shop.s("echo")).delay(), follow_parents=False)
    wait_for(lambda: is_drained(db))

    from concord_kv.celery._publisher import _warn_of_priorities

    _warn_of_priorities.cache_clear()
    with caplog.at_level(logging.WARNING):
        assert [get(shop.s("echo", number).apply_async(priority=5)) for number in range(2)] == [0, 1]
    assert caplog.text.count("changes no order") == 1


def test_a_queue_without_the_keyprefix_is_refused_only_once(shop, tmp_path):
    root = subprocess.check_output(["concord", "token", "generate"], text=True).strip()
    secured = {"CONCORD_AUTH_MODE": "on", "CONCORD_ROOT_TOKEN": root, "CONCORD_AUDIT_ENABLED": "true"}
    with Node(tmp_path / "secured", **secured) as node:
        wait_for(node.is_ready)

        def concord(command):
            arguments = ["concord", "--endpoints", node.url, *command.split()]
            return subprocess.check_output(arguments, env={**os.environ, "CONCORD_TOKEN": root}, text=True).strip()

        concord("role create celery --permissions read,write,delete --at @celery:* --at @queue:live:celery#*")
        token = concord("token create --name celery --role celery")
        live = shop(f"concord://:{token}@{node.address}", broker_transport_options={"global_keyprefix": "live:"})
        with live.app.connection() as connection:
            for _ in range(3):
                connection.default_channel._maintain(["celery"])
        assert len(concord("audit export --result denied").splitlines()) == 1


def test_a_refused_token_stops_the_start_and_no_output_has_a_token(shop, tmp_path):
    root = subprocess.check_output(["concord", "token", "generate"], text=True).strip()
    with pytest.raises(ImproperlyConfigured, match="result_backend: the URI") as raised:
        _ = shop("concord://user:SECRET@host").app.backend
    assert "SECRET" not in str(raised.value)
    with Node(tmp_path / "secured", CONCORD_AUTH_MODE="on", CONCORD_ROOT_TOKEN=root) as node:
        wait_for(node.is_ready)
        concord = ["concord", "--endpoints", node.url]
        variables = {**os.environ, "CONCORD_TOKEN": root}
        role = "role create celery --permissions read,write,delete --at @celery:* --at @queue:celery#*"
        subprocess.run([*concord, *role.split()], env=variables, check=True)
        create = "token create --name celery --role celery"
        token = subprocess.check_output([*concord, *create.split()], env=variables, text=True).strip()
        right, wrong = (f"concord://:{it}@{node.address}" for it in (token, "SECRET"))
        working = shop(right)
        working.worker()
        working.wait_until_ready()
        assert get(working.s("echo", 1).delay()) == 1
        assert get(chord([working.s("echo", 1)], working.s("echo")).apply_async(countdown=0)) == [1]
        inspect = working.app.control.inspect(["w0@test"], timeout=PATIENCE)
        shown = f"{inspect.stats()} {inspect.conf()} {inspect.report()}"
        assert node.address in shown and token not in shown
        for settings in ({"uri": wrong}, {"uri": right, "backend": wrong}):
            before = len(working.log())
            assert shop(**settings).worker().wait(PATIENCE) != 0
            assert "unauthorized" in working.log()[before:]
    assert "SECRET" not in working.log() and token not in working.log()
