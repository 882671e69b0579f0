"""Lost answers: a write applies once, and its error says whether it may have."""

import itertools
import threading

import pytest
from processes import PATIENCE, frozen, program_of, wait_for, working
from relay import LOSE, rejection

import concord_kv


def test_each_write_gets_its_first_answer(relayed, relay):
    relay.faults = itertools.cycle([LOSE, None])
    mail = relayed.queue("mail")
    assert relayed.put("n", 0, absent=True) == relayed.record("n").mod_revision
    assert relayed.increment("n") == 1
    id = relayed.transaction(lambda tx: (tx.put("n", tx.get("n") + 1), tx.enqueue(mail, 1)))[1]
    with relayed.lock("report", ttl=3600, wait=0) as lock:
        lock.transaction(lambda tx: tx.add("n", 1))
    assert relayed.get("n") == 3
    assert relayed.delete("n")
    mail.cancel(id)
    mail.cancel(mail.enqueue(2))
    mail.ensure_schedule("digest", {}, every=3600)
    mail.delete_schedule("digest")
    assert relayed.scan() == []
    limiter = relayed.rate_limiter("api", 1, per=365 * 86400, burst=2)
    assert [bool(limiter.try_acquire()) for _ in range(3)] == [True, True, False]


@pytest.mark.parametrize(("route", "fault"), [("/claim", LOSE), ("/claim", (404, b"proxy")), ("/complete", LOSE)])
def test_a_job_commits_once_in_its_first_attempt(relayed, relay, route, fault):
    relay.path_part = route
    relay.faults = iter([fault])
    attempts = []

    @relayed.queue("mail").worker(ttl=6)
    def send(job):
        job.complete(lambda tx: tx.add("sent", 1))
        attempts.append(job.attempt)

    relayed.queue("mail").enqueue(1)
    with working(relayed):
        wait_for(lambda: attempts)
    assert (attempts, relayed.get("sent")) == ([1], 1)


def test_jobs_that_end_together_share_a_completion_and_a_cancelled_one_spoils_none(relayed, relay):
    mail = relayed.queue("mail")
    ids = [mail.enqueue(number) for number in range(8)]
    is_first_complete = threading.Event()
    jobs = []

    def delay_the_first_answer():
        mail.cancel(ids[3])
        is_first_complete.set()
        wait_for(lambda: len(jobs) == 8 and not any(job.is_held() for job in jobs))
        yield from [None, None, LOSE]

    @mail.worker(ttl=3600)
    def send(job):
        jobs.append(job)
        wait_for(lambda: len(jobs) == 8)
        if job.value > 0:
            is_first_complete.wait(PATIENCE)

    relay.path_part, relay.writes, relay.faults = "/complete", [], delay_the_first_answer()
    with working(relayed):
        wait_for(lambda: not relayed.scan("@queue:mail#job#"))
    assert sorted(job.id for job in jobs) == sorted(ids)
    assert len({headers["x-concord-write-id"] for headers in relay.writes}) < 8


def test_all_attempts_have_one_id(relayed, relay):
    unknown = rejection(504, "outcome_unknown", may_have_written=True)
    relay.faults = iter([LOSE, (502, b"<html>"), unknown, rejection(503, "overloaded", retryable=True)])
    assert relayed.increment("n") == 1
    assert len(relay.writes) >= 5
    assert len({headers["x-concord-write-id"] for headers in relay.writes}) == 1


@pytest.mark.parametrize(
    "later",
    [
        LOSE,
        rejection(503, "no_quorum", retryable=True),
        rejection(401, "unauthorized"),
        rejection(504, "outcome_unknown", may_have_written=True, reason="forgotten"),
    ],
    ids=["lost", "no quorum", "unauthorized", "forgotten"],
)
def test_no_later_failure_hides_a_lost_answer(remote, relay, later):
    relay.faults = itertools.chain([LOSE], itertools.repeat(later))
    with pytest.raises(concord_kv.OutcomeUnknown) as caught:
        concord_kv.connect(relay.url, timeout=3).increment("n")
    assert caught.value.may_have_written and not caught.value.retryable
    assert wait_for(lambda: remote.get("n")) == 1


def test_a_write_to_a_server_that_has_ended_is_unavailable(node):
    db = concord_kv.connect(node.url, timeout=3)
    db.put("key", 1)
    node.kill()
    with pytest.raises(concord_kv.Unavailable, match=node.address) as caught:
        db.put("key", 2)
    assert caught.value.retryable and not caught.value.may_have_written


def test_a_read_without_an_answer_names_the_failure_of_each_endpoint(node, dead_address):
    causes = f"{dead_address}: .*; {node.url}: timed out .*quorum"
    with frozen(node.process.pid), pytest.raises(concord_kv.Unavailable, match=causes):
        concord_kv.connect([dead_address, node.url], timeout=2).get("key")


def test_an_unknown_route_is_no_absent_key(node):
    db = concord_kv.connect(f"{node.url}/wrong", timeout=PATIENCE)
    for call in [lambda: db.get("key"), lambda: db.queue("mail").get("id"), lambda: db.put("key", 1)]:
        with pytest.raises(concord_kv.Error, match="unsupported"):
            call()


def test_a_proxy_can_have_a_path_and_a_user(relay):
    url = relay.url.replace("//", "//ada:p%40ss@") + "/below/"
    db = concord_kv.connect(url, "secret", PATIENCE)
    assert db.increment("n") == 1
    assert (relay.writes[0]["authorization"], relay.writes[0]["x-api-key"]) == ("Basic YWRhOnBAc3M=", "secret")
    assert repr(db) == f"<Concord {relay.url}/below>"


@pytest.mark.parametrize("exception", ["KeyboardInterrupt", "TimeoutError"])
def test_the_exception_of_a_signal_passes_and_leaves_no_stale_answer(directory, script, exception):
    caller = script(f"""
        import signal

        def interrupt(*_):
            raise {exception}

        signal.signal(signal.SIGALRM, interrupt)
        db.put("a", "first")
        db.put("b", "second")
        input("ready\\n")
        try:
            signal.setitimer(signal.ITIMER_REAL, 0.2)
            db.get("a")
        except {exception}:
            print("interrupted")
        print(db.get("b"))
    """)
    assert caller.line() == "ready"
    with frozen(program_of(directory)):
        caller.proceed()
        assert caller.line() == "interrupted"
    assert caller.result() == "second"
