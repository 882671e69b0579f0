"""Celery in a store that is full, or would be."""

import collections
import contextlib
import os
import random
import subprocess
import time
import uuid
from datetime import datetime, timedelta, timezone

import pytest
from celery import chain, chord, group
from celery.app.task import Context
from celery.exceptions import ChordError, TaskRevokedError
from celery_workers import fill_store, is_drained, set_limit, store_size
from kombu.exceptions import OperationalError
from processes import PATIENCE, outlast, wait_for
from relay import rejection

import concord_kv
from concord_kv.celery import ResultLost, StoreFull, _room, _share

LIMIT = 1 << 20


@pytest.fixture
def short_wait(tmp_path):
    """The name of an application whose writes wait for room for a second."""
    (tmp_path / "short_wait.py").write_text(
        "from celery_app import app\nfrom concord_kv.celery import _work\n_work.WAIT_SECONDS = _work.BRIEF_SECONDS = 1"
    )
    return "short_wait"


@pytest.fixture
def nothing_is_fresh(monkeypatch):
    monkeypatch.setattr(_share, "FRESH_SECONDS", 0)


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


def random_batch(shop, generator, size):
    """Returns a few signatures whose values grow up to this size."""

    def grow(size, **options):
        return shop.app.signature("grow", [size], options)

    def one():
        kind = generator.choice(["chain", "chord", "retry", "fan"])
        if kind == "chain":
            links = generator.randint(2, 4)
            return chain(grow(size >> left, retries=generator.choice([0, 0, 1])) for left in reversed(range(links)))
        if kind == "chord":
            return chord([grow(size) for _ in range(generator.choice([2, 5, 20]))], grow(100))
        if kind == "fan":
            return grow(size) | group(grow(size) for _ in range(3)) | grow(100)
        return grow(size, retries=2)

    return [one() for _ in range(generator.randint(4, 8))]


@pytest.mark.timeout(900)
@pytest.mark.parametrize(("seed", "pool", "acks_late"), [(1, "prefork", True), (2, "threads", False)])
def test_each_accepted_task_of_random_batches_ends_and_none_runs_again(
    shop, db, short_wait, nothing_is_fresh, seed, pool, acks_late
):
    seed = int(os.environ.get("CELERY_ROOM_SEED", seed))
    generator = random.Random(seed)
    set_limit(db, 8 * LIMIT)
    shop = shop(task_acks_late=acks_late, broker_transport_options={"ttl": 60})
    shop.worker("--loglevel", "warning", app=short_wait, pool=pool)
    outcomes, queue = [], db.queue("celery")
    wait_for(lambda: queue.status().workers)
    ballasts = generator.sample([0, 12, 20, 24, 32], 5)
    for size, ballast in zip([2000, 20_000, 60_000, 150_000, 400_000], ballasts, strict=True):
        queue.pause()
        results = [result for it in random_batch(shop, generator, size) if (result := is_accepted(it))]
        # Other data can take the room of tasks that were accepted.
        with contextlib.suppress(concord_kv.Error):
            for number in range(ballast):
                db.put(f"ballast{number}", generator.randbytes(LIMIT // 4))
        queue.resume()
        for result in results:
            try:
                outcomes.append(type(get(result)))
            except (StoreFull, ChordError) as error:
                outcomes.append(type(error))
        wait_for(lambda: is_drained(db))
        for number in range(ballast):
            db.delete(f"ballast{number}")
    get(shop.app.GroupResult("all", [shop.app.AsyncResult(id) for id in dict(shop.runs())]), propagate=False)
    print(collections.Counter(outcomes))
    assert str in outcomes and set(outcomes) != {str}
    assert len(shop.runs()) == len(set(shop.runs())) and queue.status().dead == 0


@pytest.mark.parametrize("kind", ["chain", "callback", "group", "chord"])
@pytest.mark.parametrize("is_near_limit", [False, True], ids=["room", "near_limit"])
def test_a_successor_has_the_position_of_its_parent_only_near_the_limit(shop, db, kind, is_near_limit):
    set_limit(db, 4 * LIMIT)
    # The store counts a quarter more, so these are 55 and 82 percent of it.
    for number in range(21 if is_near_limit else 14):
        db.put(f"other{number}", os.urandom(LIMIT // 8))
    shop = shop(worker_prefetch_multiplier=1)

    def note(name):
        return shop.s("grow", 4).set(task_id=name)

    first = {
        "chain": lambda: note("parent") | note("between") | note("successor"),
        "callback": lambda: note("parent").set(link=note("successor")),
        "group": lambda: note("parent") | group(note("between"), note("successor")),
        "chord": lambda: chord([note("parent")], note("successor")),
    }
    first[kind]().delay()
    others = [note(f"other{number}").delay() for number in range(20)]
    shop.worker(pool="prefork", concurrency=1)
    get(others[-1])
    get(shop.app.AsyncResult("successor"))
    order = [id for id, _ in shop.runs()]
    if is_near_limit:
        assert order.index("successor") < order.index("other10")
    else:
        assert order.index("successor") > order.index("other19")


def test_long_chains_hold_back_no_later_task_while_the_store_has_room(shop):
    shop = shop(task_acks_late=True, worker_prefetch_multiplier=1)
    for _ in range(2):
        chain(shop.s("grow", 4) for _ in range(20)).delay()
    plain = shop.s("grow", 4).delay()
    shop.worker(pool="prefork", concurrency=2)
    get(plain)
    assert [id for id, _ in shop.runs()].index(plain.id) < 20


def test_a_link_is_not_as_old_as_its_parent_while_the_store_has_room(shop, db, directory):
    shop = shop()
    parent = shop.s("echo", 1).set(eta=datetime.now(timezone.utc) - timedelta(minutes=20))
    (parent | shop.s("echo").set(queue="unread")).delay()
    assert "a job that has been due" in health(directory)
    shop.worker(pool="solo")
    wait_for(lambda: db.queue("unread").status().waiting)
    assert "a job that has been due" not in health(directory)


def test_a_successor_goes_first_if_the_token_may_not_read_the_size(shop, relay, remote):
    relay.intercept = lambda path, _: path.endswith("/cluster/limit") and rejection(403, "forbidden")
    shop = shop(relay.url.replace("http", "concord"))
    shop.s("echo", "later").set(queue="unread").delay()
    parent = shop.s("echo", 1).set(eta=datetime.now(timezone.utc) - timedelta(minutes=20))
    (parent | shop.s("echo").set(queue="unread", task_id="successor")).delay()
    shop.worker(pool="solo")
    wait_for(lambda: remote.queue("unread").status().waiting == 2)
    assert "successor" in remote.queue("unread").jobs("waiting")[0].value["message"]


@pytest.mark.parametrize("cause", ["parent", "eta"])
def test_chains_with_one_due_time_do_not_fill_the_store(shop, db, cause):
    set_limit(db, 4 * LIMIT)
    shop = shop()
    eta = {"eta": datetime.now(timezone.utc)} if cause == "eta" else {}
    ends = [f"save{number}" for number in range(60)]
    chains = [shop.s("grow", 100_000).set(**eta) | shop.s("grow", 4).set(task_id=end) for end in ends]
    for signature in chains if cause == "eta" else [shop.s("grow", 4) | group(chains)]:
        signature.delay()
    shop.worker("--loglevel", "warning", pool="prefork", concurrency=2)
    assert [len(get(shop.app.AsyncResult(end))) for end in ends] == [4] * 60


@pytest.mark.parametrize("queue_count", [1, 6])
def test_waiting_links_leave_room_for_the_groups_of_prefetched_tasks(shop, db, queue_count):
    set_limit(db, 4 * LIMIT)
    shop = shop()
    queues = [f"queue{number}" for number in range(queue_count)]
    ends = [[f"save{parent}-{member}" for member in range(25)] for parent in range(24)]
    for parent, ids in enumerate(ends):
        queue = queues[parent % queue_count]
        members = group(shop.s("grow", 4).set(task_id=id, queue=queue) for id in ids)
        (shop.s("grow", 8000).set(queue=queue) | members).delay()
    shop.worker("--loglevel", "warning", "--queues", ",".join(queues), pool="prefork", concurrency=2)
    wait_for(lambda: {id for ids in ends for id in ids} <= dict(shop.runs()).keys())


@pytest.mark.parametrize("shape", ["chain", "long_chain", "group", "chord", "chord_in_chain"])
def test_small_links_do_not_hold_many_chords_open(shop, db, shape):
    set_limit(db, 4 * LIMIT)
    shop = shop()

    def small():
        return shop.s("grow", 4)

    slow_member = {
        "chain": lambda: small() | small(),
        "long_chain": lambda: small() | small() | small() | small(),
        "group": lambda: group(small() | small(), small() | small()),
        "chord": lambda: chord([small(), small()], small()),
        "chord_in_chain": lambda: small() | chord([small() | small(), small()], small()) | small(),
    }[shape]
    for number in range(40):
        members = [shop.s("grow", 150_000).set(ignore_result=True), slow_member()]
        chord(members, shop.s("grow", 4).set(task_id=f"body{number}")).delay()
    shop.worker("--loglevel", "warning", pool="prefork", concurrency=2)
    sizes = []

    def have_all_bodies_run():
        sizes.append(store_size(db))
        return {f"body{number}" for number in range(40)} <= dict(shop.runs()).keys()

    wait_for(have_all_bodies_run)
    assert max(sizes) < 3 * LIMIT


@pytest.mark.parametrize(("other_eighths", "tasks"), [(5, 200), (7, 70)])
def test_fresh_results_leave_room_for_the_writes_of_the_application(shop, db, other_eighths, tasks):
    set_limit(db, 8 * LIMIT)
    shop = shop()
    for _ in range(tasks):
        shop.s("grow", 20_000).delay()
    # The store counts a quarter more.
    for number in range(other_eighths):
        db.put(f"other{number}", os.urandom(LIMIT * 4 // 5))
    shop.worker("--loglevel", "warning", pool="prefork", concurrency=2)

    def has_ended():
        db.put(f"order{uuid.uuid4()}", 1)
        assert store_size(db) < 8 * LIMIT
        return is_drained(db) and len(shop.runs()) == tasks

    wait_for(has_ended)
    assert db.record("@celery:evicted")


def test_a_task_that_keeps_sending_itself_starves_no_other(shop):
    shop, ways = shop(), ["delay", "retry", "replace", "chain", "link"]
    for way in ways:
        shop.s("loop", way).delay()
    shop.worker(pool="solo")
    wait_for(lambda: all(len(shop.starts(way)) > 2 for way in ways))
    assert get(shop.s("echo", 1).delay()) == 1


def test_chains_whose_values_exceed_the_store_together_all_succeed(shop, db):
    set_limit(db, 2 * LIMIT)
    shop = shop()
    results = [(shop.s("grow", 50_000) | shop.s("grow", 4)).delay() for _ in range(80)]
    shop.worker("--loglevel", "warning", pool="prefork", concurrency=2)
    wait_for(lambda: len(shop.runs()) == 160 and is_drained(db))
    assert [len(get(result)) for result in results] == [4] * 80 and len(set(shop.runs())) == 160
    assert get(shop.s("echo", 1).delay()) == 1
    assert results[0].parent.state == "PENDING"
    with pytest.raises(ResultLost, match="has ended with SUCCESS, but its result has expired early"):
        get(results[0].parent)


def test_a_chord_whose_parts_cannot_fit_fails_and_stops_no_other_task(shop, db):
    set_limit(db, 2 * LIMIT)
    shop = shop()
    early = shop.s("echo", "early").delay()
    large = chord([shop.s("grow", 50_000) for _ in range(60)], shop.s("note", "body")).delay()
    others = [(shop.s("echo", number) | shop.s("echo")).delay() for number in range(5)]
    shop.worker("--loglevel", "warning")
    with pytest.raises(ChordError, match="StoreFull"):
        get(large)
    assert [get(result) for result in [early, *others]] == ["early", *range(5)]
    wait_for(lambda: len(shop.runs()) == 60 and is_drained(db))
    assert get(shop.s("echo", 1).delay()) == 1 and shop.starts("body") == []
    assert [record.key.endswith(":ended") for record in db.scan("@celery:chord:")] == [True]


@pytest.mark.parametrize(("pool", "acks_late"), [("prefork", True), ("threads", False)])
def test_a_write_that_finds_room_within_its_wait_succeeds(shop, db, pool, acks_late):
    shop = shop(task_acks_late=acks_late)
    s = shop.s
    results = [
        shop.app.signature("grow", [4], {"retries": 1}).delay(),
        (s("grow", 3000) | s("grow", 4)).delay(),
        chord([s("grow", 3000), s("grow", 3000)], s("grow", 4)).delay(),
    ]
    fill_store(db)
    shop.worker(pool=pool)
    wait_for(lambda: len(shop.runs()) == 4)
    started = time.monotonic()
    wait_for(lambda: time.monotonic() > started + 1)
    db.delete("ballast")
    assert [len(get(result)) for result in results] == [4] * 3
    assert len(shop.runs()) == len(set(shop.runs())) == 7


@pytest.mark.parametrize(("pool", "acks_late"), [("prefork", True), ("threads", True), ("prefork", False)])
def test_in_a_full_store_each_write_ends_visibly_and_no_task_runs_again(
    shop, db, directory, short_wait, pool, acks_late
):
    shop = shop(task_acks_late=acks_late)
    s = shop.s
    large = s("grow", 5000).delay()
    linked = (s("grow", 4) | s("grow", 4)).delay()
    retried = shop.app.signature("grow", [4], {"retries": 2, "countdown": 600}).delay()
    senders = [s(name, name).delay() for name in ("decorated", "undecorated")]
    joined = chord([s("grow", 4) | s("grow", 4), s("grow", 3000)], s("grow", 4)).delay()
    fanned = (s("grow", 4) | group(s("grow", 4), s("grow", 4))).delay()
    fill_store(db)
    worker = shop.worker(app=short_wait, pool=pool)
    errors = [get(result, propagate=False) for result in (large, linked.parent, retried, *senders)]
    if acks_late:
        assert [type(error) for error in errors] == [ResultLost] * 2 + [StoreFull] * 3
        assert "has ended with SUCCESS, but the store was full" in str(errors[0])
    else:
        # Not even a failure fits, so the reserve has only their ids.
        assert [type(error) for error in errors] == [ResultLost] * 5
    for result in (linked, joined, *fanned.results):
        assert isinstance(get(result, propagate=False), StoreFull | ChordError)
    wait_for(lambda: is_drained(db))
    worker.terminate()
    assert worker.wait(PATIENCE) == 0
    assert len(shop.runs()) == len(set(shop.runs())) == 6
    assert shop.starts("decorated") == shop.starts("undecorated") == [False]
    assert f"[{large.id}] succeeded" not in shop.log() and "have expired early or were lost" in health(directory)


def test_callers_learn_the_end_of_many_tasks_although_no_state_fits(shop, db, short_wait):
    shop = shop()
    results = group(shop.s("echo", number) for number in range(70)).delay()
    fill_store(db)
    shop.worker("--loglevel", "critical", app=short_wait)
    assert [type(error) for error in get(results, propagate=False)] == [ResultLost] * 70
    assert len(db.scan("@celery:evicted#")) < 16


def test_no_fresh_result_expires_while_producers_are_admitted(shop, db, monkeypatch):
    # Within a second, the results could fill the rest of so small a store.
    monkeypatch.setattr(_room, "_READ_SECONDS", 0)
    set_limit(db, 2 * LIMIT)
    db.put("other", os.urandom(LIMIT * 6 // 5))
    shop = shop()
    shop.worker("--loglevel", "warning")
    results = []
    while result := is_accepted(shop.s("grow", 20_000)):
        results.append(result.id)
        wait_for(result.ready)
    assert store_size(db) > 2 * LIMIT * 7 / 8
    assert {len(get(shop.app.AsyncResult(id))) for id in results} == {20_000} and not db.get("@celery:evicted")


def test_new_tasks_are_refused_before_the_store_is_full(shop, db, short_wait):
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
    shop.worker(app=short_wait)
    with pytest.raises(StoreFull, match="keeps the rest"):
        get(flood)
    assert LIMIT * 0.92 < store_size(db) < LIMIT * 0.98


def test_the_oldest_results_expire_early_but_no_part_of_an_open_chord(shop, db, directory, caplog, nothing_is_fresh):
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
    app.backend.mark_as_started("running")
    assert "expired early" not in health(directory)
    for number in range(150):
        app.backend.mark_as_done(f"t{number}", os.urandom(5000).hex())
    left = {record.key.removeprefix("@celery:result:") for record in db.scan("@celery:result:")}
    assert left == {"lasting", *(f"t{number}" for number in range(151 - len(left), 150))}
    assert LIMIT * 0.4 < store_size(db) < LIMIT * 0.6
    assert "have expired early" in caplog.text and "have expired early" in health(directory)
    for wait in (app.AsyncResult("t0").get, app.GroupResult("all", [app.AsyncResult("t0")]).get):
        with pytest.raises(ResultLost, match="has ended with SUCCESS, but its result has expired early"):
            wait(timeout=PATIENCE)
    assert [app.AsyncResult(id).state for id in ("t1", "m1", "running")] == ["FAILURE", "PENDING", "PENDING"]
    app.AsyncResult("t1").forget()
    assert app.AsyncResult("t1").state == "PENDING"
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


def test_marks_keep_to_their_part_and_no_result_expires_in_vain(shop, db, nothing_is_fresh):
    set_limit(db, LIMIT)
    db.put("other", os.urandom(LIMIT // 2))
    backend = shop().app.backend
    for number in range(400):
        backend.mark_as_done(f"{number:036}", os.urandom(100).hex())
    results = len(db.scan("@celery:result:"))
    assert store_size(db) < LIMIT * 0.8 and 100 < len(db.scan("@celery:expired:")) < 300 and results > 40
    fill_store(db)
    assert not backend._share.trim() and len(db.scan("@celery:result:")) == results


def test_a_token_that_may_not_read_the_size_evicts_results_when_the_store_is_full(shop, relay, remote, caplog):
    set_limit(remote, LIMIT)
    relay.intercept = lambda path, _: path.endswith("/cluster/limit") and rejection(403, "forbidden")
    app = shop(relay.url.replace("http", "concord")).app
    for number in range(30):
        app.backend.mark_as_done(f"t{number}", os.urandom(50_000).hex(), Context(id=f"t{number}"))
    assert [app.AsyncResult(id).state for id in ("t0", "t29")] == ["FAILURE", "SUCCESS"]
    assert caplog.text.count("may not read the size") == 1 and "is dropped" not in caplog.text
