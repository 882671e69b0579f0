"""Proxies, old and full nodes, and outages: what the transport and a worker's requests outlast."""

import asyncio
import itertools
import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import limits
import pytest
from processes import PATIENCE, background, finished, frozen, in_parallel, outlast, wait_for, working
from relay import LOSE, Relay, rejection

import concord_kv
import concord_kv.limits
from concord_kv import aio
from concord_kv._transport import semaphore

OVERLOADED = rejection(503, "overloaded", retryable=True)
RATE_LIMITED = rejection(429, "rate_limited", retryable=True, retry_after_ms=300)
FORGOTTEN = rejection(504, "outcome_unknown", may_have_written=True, reason="forgotten")
# What a node answers for a route that it lacks.
UNKNOWN_ROUTE = rejection(404, "not_found", retryable=False, route="/api/v1/other", path="/api/v1/other")


def refuse(relay, part, answers):
    """Lets the relay answer the next requests with this in their path. Returns the times of all such requests."""
    answers, times = iter(answers), []

    def intercept(path, _body):
        if part in path:
            times.append(time.monotonic())
            return next(answers, None)

    relay.intercept = intercept
    return times


def test_a_last_attempt_without_time_does_not_hide_the_answer_of_the_node(relay):
    ended = threading.Event()

    def intercept(*_):
        if time.monotonic() > began + 5.5:
            ended.wait(PATIENCE)
        return rejection(503, "no_quorum", retryable=True)

    relay.intercept = intercept
    with concord_kv.connect(relay.url, timeout=6) as db, pytest.raises(concord_kv.Unavailable) as raised:
        began = time.monotonic()
        db.get("key")
    ended.set()
    assert raised.value.code == "no_quorum"


def test_interim_answers_are_skipped(relayed, relay):
    relayed.put_many({str(number): number for number in range(8)})
    relay.interim = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\n"
    assert in_parallel(8, lambda number: {relayed.get(str(number)) for _ in range(5)}) == [{n} for n in range(8)]
    assert relayed.increment("n") == 1


@pytest.mark.parametrize("status", [404, 429])
def test_the_page_of_a_proxy_is_an_outage_only_after_a_first_answer(relayed, relay, remote, status):
    relay.intercept = lambda *_: (status, b"<html>")
    with pytest.raises(concord_kv.Error, match="bad_response.*check the endpoint"):
        relayed.get("key")
    relay.intercept = lambda *_: None

    def wait_for_lock():
        with relayed.lock("report", ttl=PATIENCE):
            return "acquired"

    with relayed.watch("key") as events:
        with remote.lock("report", ttl=PATIENCE):
            requests = refuse(relay, "/locks/", [None, *[(status, b"<html>")] * 3])
            waiter = background(wait_for_lock)
            wait_for(lambda: len(requests) > 4)
        assert waiter.result(PATIENCE) == "acquired"
        refuse(relay, "", [(status, b"<html>")] * 5)
        assert (relayed.increment("key"), next(events).value) == (1, 1)
        refuse(relay, "", [(status, b"<html>")] * 3)
        remote.increment("key")
        assert next(events).value == 2


def test_no_long_poll_exceeds_30_seconds(relayed, relay, remote):
    waits = {}

    def note(path, body):
        if isinstance(body, dict) and "wait" in body:
            waits[path.rpartition("/")[2]] = int(body["wait"].removesuffix("ms"))

    def wait_for_lock():
        with relayed.lock("report", ttl=3600):
            pass

    relay.intercept = note
    relayed.queue("mail").worker(ttl=3600)(print)
    with working(relayed), remote.lock("report", ttl=3600):
        waiter = background(wait_for_lock)
        wait_for(lambda: waits.keys() == {"claim", "report"})
    waiter.result(PATIENCE)
    assert max(waits.values()) <= 30_000


@pytest.mark.parametrize("answer", [OVERLOADED, UNKNOWN_ROUTE], ids=["full", "unknown route"])
@pytest.mark.parametrize("refuses", ["/", "/claim"], ids=["from the start", "later"])
def test_writes_and_workers_leave_a_node_that_refuses_them(relay, node, answer, refuses):
    refuse(relay, refuses, itertools.repeat(answer))
    assert concord_kv.connect([relay.url, node.url], timeout=PATIENCE).increment("n") == 1
    with concord_kv.connect([relay.url, node.url], timeout=PATIENCE) as db:
        db.queue("mail").worker(ttl=PATIENCE)(lambda job: job.complete(lambda tx: tx.add("sent", 1)))
        concord_kv.connect(node.url, timeout=PATIENCE).queue("mail").enqueue(1)
        with working(db):
            wait_for(lambda: node.call("POST", "/kv/bulk/get", {"keys": ["sent"]})["results"]["sent"])


def test_a_retry_does_not_go_to_a_node_that_ignores_write_ids(relay, node):
    with Relay(node) as old:
        refuse(old, "/write-position", itertools.repeat(UNKNOWN_ROUTE))
        relay.faults = iter([LOSE])
        assert concord_kv.connect([relay.url, old.url], timeout=PATIENCE).increment("n") == 1
        assert old.writes == []
        old.shutdown()


def test_a_call_asks_each_full_node_once_and_a_quota_ends_it_at_once(node):
    with Relay(node) as first, Relay(node) as second:
        for answer, expected in [(OVERLOADED, [1, 1]), (RATE_LIMITED, [1, 0])]:
            requests = [refuse(relay, "/kv/", itertools.repeat(answer)) for relay in (first, second)]
            with pytest.raises(concord_kv.Unavailable):
                concord_kv.connect([first.url, second.url], timeout=PATIENCE).put("key", 1)
            assert list(map(len, requests)) == expected
        first.shutdown()
        second.shutdown()


ENDS = {
    "returns": lambda job: None,
    "completes": lambda job: job.complete(lambda tx: tx.add("sent", 1)),
    "reads and completes": lambda job: job.complete(lambda tx: tx.add("sent", 1) or tx.get("other")),
    "fails": lambda job: 1 / 0,
}


@pytest.mark.parametrize("module", [concord_kv, aio], ids=["blocking", "asyncio"])
def test_finished_work_outlasts_an_outage_that_is_longer_than_the_timeout(node, remote, module, caplog):
    db = module.connect(node.url, timeout=1)
    is_down = threading.Event()
    runs = []

    @db.queue("mail").worker(attempts=1, ttl=PATIENCE)
    def send(job):
        runs.append(job.id)
        is_down.wait()
        ENDS[job.id](job)

    mail = remote.queue("mail")
    mail.enqueue_many([None] * 4, ids=list(ENDS))
    with working(db):
        wait_for(lambda: len(runs) == 4)
        node.kill()
        is_down.set()
        # Each warning follows three calls that have timed out.
        wait_for(lambda: caplog.text.count("the end of a job in 'mail' waits") == 3)
        wait_for(lambda: "'reads and completes' in 'mail' waits" in caplog.text)
        node.start()
        wait_for(lambda: mail.status().running == 0)
    assert (sorted(runs), remote.get("sent"), mail.status().waiting) == (sorted(ENDS), 2, 0)
    assert [(job.id, job.error) for job in mail.jobs("dead")] == [("fails", "ZeroDivisionError: division by zero")]


@pytest.mark.parametrize("end", ENDS)
def test_an_end_obeys_a_quota_and_keeps_its_write_id(relayed, relay, end):
    mail = relayed.queue("mail")
    runs = []
    mail.worker(attempts=1, ttl=PATIENCE)(lambda job: (runs.append(job.id), ENDS[end](job)))
    mail.enqueue(1)
    relay.path_part, relay.writes = "/fail" if end == "fails" else "/complete", []
    relay.faults = iter([RATE_LIMITED])
    times = refuse(relay, relay.path_part, [RATE_LIMITED])
    with working(relayed):
        wait_for(lambda: len(times) >= 3)
    assert min(times[1] - times[0], times[2] - times[1]) >= 0.3
    assert len({headers["x-concord-write-id"] for headers in relay.writes}) == 1
    assert (len(runs), mail.status().waiting, relayed.get("sent", 1)) == (1, 0, 1)


@pytest.mark.parametrize("has_applied", [False, True])
def test_a_completion_whose_write_id_is_forgotten_applies_once_and_is_honest(relayed, relay, has_applied):
    relayed.queue("mail").worker(ttl=PATIENCE)(ENDS["completes"])
    relayed.queue("mail").enqueue(1)
    if has_applied:
        relay.path_part, relay.faults = "/complete", iter([FORGOTTEN])
        with pytest.raises(concord_kv.OutcomeUnknown):
            relayed.run_until_idle()
    else:
        refuse(relay, "/complete", [FORGOTTEN])
        assert relayed.run_until_idle() == 1
    assert (relayed.get("sent"), relayed.queues()) == (1, [])


def test_a_claim_whose_answer_is_lost_gets_its_job_without_waiting_for_the_ttl(relayed, relay):
    attempts = []
    relayed.queue("mail").worker(ttl=3600)(lambda job: attempts.append(job.attempt))
    relayed.queue("mail").enqueue(1)
    relay.path_part, relay.faults = "/claim", iter([LOSE, (502, b"<html>")])
    with working(relayed):
        assert wait_for(lambda: attempts) == [1]


def test_a_renewal_names_the_last_revision(relayed, relay):
    bodies = []
    answers = iter([(200, json.dumps({"data": {"cancelled": [], "lost": [], "revision": 41}}).encode())])

    def intercept(path, body):
        if path.endswith("/renew"):
            bodies.append(body)
            return next(answers, None)

    relay.intercept = intercept
    relayed.queue("mail").worker(ttl=6)(print)
    with working(relayed):
        wait_for(lambda: len(bodies) >= 3)
    assert bodies[1] == {"claims": [], "revision": 41}
    assert bodies[2]["revision"] not in (0, 41)


async def test_renewals_do_not_wait_for_the_executor_of_the_application(node, remote):
    is_over = threading.Event()
    loop = asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(1))
    busy = loop.run_in_executor(None, is_over.wait)
    try:
        # Each new connection needs a lookup of this name.
        async with aio.connect(node.url.replace("127.0.0.1", "localhost"), timeout=PATIENCE) as db:
            async with db.lock("report", ttl=4) as lock:
                await asyncio.wrap_future(background(outlast, remote, 5))
                assert lock.is_held()
    finally:
        is_over.set()
        await busy


@pytest.mark.parametrize("kind", ["rate_limiter", "concord://", "async+concord://"])
def test_a_rate_limiter_fails_quickly_once_an_outage_is_known(relay, kind):
    if kind == "rate_limiter":
        hit = concord_kv.connect(relay.url, timeout=2).rate_limiter("api", 1000).try_acquire
    else:
        storage = limits.storage.storage_from_string(relay.url.replace("http://", kind), timeout=2)

        def hit():
            return finished(storage.incr("key", 3600))

    def works():
        try:
            return hit()
        except concord_kv.Error:
            return False

    requests = refuse(relay, "", itertools.repeat((503, b"<html>")))
    assert not works()
    requests.clear()
    # The last attempt of the first call can arrive after its timeout.
    assert not any(works() for _ in range(5)) and len(requests) <= 5 + 1
    refuse(relay, "", [])
    wait_for(works)


def test_a_silent_server_is_asked_only_now_and_then(node):
    limiter = concord_kv.connect(node.url, timeout=3).rate_limiter("api", 1000)
    with frozen(node.process.pid):
        for message in ["timed out", "timed out", "nothing was sent"]:
            with pytest.raises(concord_kv.Unavailable, match=message):
                limiter.try_acquire()


def test_the_check_of_a_storage_tries_each_server_once(relay, dead_address):
    requests = refuse(relay, "", itertools.repeat((503, b"<html>")))
    uri = relay.url.replace("http://", f"concord://{dead_address},")
    assert not limits.storage.storage_from_string(uri, timeout=PATIENCE).check()
    assert len(requests) == 1


def test_a_permit_that_a_signal_has_left_behind_expires(node, remote, monkeypatch):
    def interrupted(*_):
        raise KeyboardInterrupt

    db = concord_kv.connect(node.url, timeout=2)
    with monkeypatch.context() as patch:
        patch.setattr(semaphore.Semaphore, "release", interrupted)
        for _ in range(64):
            with pytest.raises(KeyboardInterrupt):
                db.get("key")
    outlast(remote, 3)
    assert db.get("key") is None


NOT_READY = rejection(503, "not_ready", retryable=True)


def test_a_watch_and_a_limiter_leave_a_node_that_is_not_ready(relay, node, remote):
    with concord_kv.connect([relay.url, node.url], timeout=PATIENCE) as db, db.watch("key") as events:
        polls = refuse(relay, "/watch", itertools.repeat(NOT_READY))
        remote.put("key", 1)
        assert next(events).value == 1 and len(polls) == 1
    requests = refuse(relay, "/limiters/", itertools.repeat(NOT_READY))
    concord_kv.connect([relay.url, node.url], timeout=PATIENCE).rate_limiter("api", 1).acquire()
    assert len(requests) == 1


@pytest.mark.parametrize("kind", ["locks", "elections"])
def test_a_waiter_keeps_its_position_when_it_leaves_a_node_that_is_not_ready(relay, node, remote, kind):
    def hold(db):
        return db.lock("a", ttl=PATIENCE) if kind == "locks" else db.election("a").campaign(1, ttl=PATIENCE)

    def token_of(db):
        with hold(db) as guard:
            return guard.token

    def lose_cluster(path, body):
        """Leaves the waiter in the queue, as a node without a quorum must."""
        if kind in path and "wait" in body:
            entries.append(background(node.call, "POST", f"/{kind}/a", body))
            wait_for(lambda: len(node.call("GET", f"/{kind}/a")["waiting"]) == 2)
            return NOT_READY

    entries = []
    relay.intercept = lose_cluster
    with concord_kv.connect([relay.url, node.url], timeout=PATIENCE) as db:
        with hold(remote):
            first = background(token_of, db)
            (waiting,) = wait_for(lambda: node.call("GET", f"/{kind}/a")["waiting"])
            second = background(token_of, remote)
            wait_for(lambda: db._client.pool().endpoint.name == node.url)
        assert waiting["token"] == first.result(PATIENCE) < second.result(PATIENCE)
    assert len(entries) == 1


def test_a_waiter_whose_renewals_have_failed_keeps_its_position_if_its_lease_is_alive(relayed, relay, node, remote):
    def token_of():
        with relayed.lock("report", ttl=PATIENCE) as guard:
            return guard.token

    with remote.lock("report", ttl=PATIENCE):
        waiter = background(token_of)
        (waiting,) = wait_for(lambda: node.call("GET", "/locks/report")["waiting"])
        # This is the state after an outage, by which the store has extended the lease.
        (lease,) = relayed._client.pool().leases
        lease._renewed_at -= PATIENCE
    assert waiter.result(PATIENCE) == waiting["token"]
