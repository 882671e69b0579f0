"""Concurrent gets under asyncio share a request. Each keeps its own result, error, timeout and cancellation."""

import asyncio
import os
import secrets
import subprocess
import threading
from time import monotonic

import pytest
from histories import KEY, Writes, stale_read
from processes import PATIENCE, Node, frozen, in_parallel, wait_for

import concord_kv
from concord_kv import aio
from concord_kv._operations import gets, joined_gets


@pytest.fixture
async def adb(relay):
    async with aio.connect(relay.url, timeout=PATIENCE) as handle:
        await handle.put_many({"a": 1, "b": [2], "c": b"3", "d": None})
        yield handle
    assert not joined_gets._running


@pytest.fixture
def requests(adb, relay):
    """The key of each lone get, and the keys of each batch."""
    seen = []
    relay.intercept = lambda path, body: seen.append(body["keys"] if body else path.rpartition("/")[2])
    return seen


class HeldAnswer:
    """Holds back the answer to the first batch, which the node has already given."""

    def __init__(self, relay):
        self._has_arrived = threading.Event()
        self.proceed = threading.Event()
        relay.path_part = "/bulk/get"
        relay.faults = self

    def __next__(self):
        if not self._has_arrived.is_set():
            self._has_arrived.set()
            self.proceed.wait(PATIENCE)

    async def arrival(self):
        assert await asyncio.to_thread(self._has_arrived.wait, PATIENCE)


def start(db, keys):
    return [asyncio.create_task(db.get(key)) for key in keys]


async def outcomes(db, keys):
    found = await asyncio.gather(*map(db.get, keys), return_exceptions=True)
    return [(type(it), str(it)) if isinstance(it, Exception) else it for it in found]


async def test_concurrent_gets_share_bounded_requests_and_a_lone_one_has_its_own(adb, requests):
    found = await asyncio.gather(*(adb.get(key, number) for number, key in enumerate("abbcdee")))
    assert found == [1, [2], [2], b"3", None, 5, 6] and found[1] is not found[2]
    assert sorted(requests, key=len) == ["a", list("bcde")]
    requests.clear()
    assert [await adb.get(key) for key in "ac"] == [1, b"3"] and requests == ["a", "c"]
    requests.clear()
    assert await outcomes(adb, map(str, range(40))) == [None] * 40
    assert sorted(map(len, requests)) == [1, 7, 16, 16]


async def test_each_get_has_the_outcome_that_it_has_alone(adb):
    for odd in ["", "k" * 2000, 7, [], "\ud83d", "\ud83d\ude00", "bulk", "a/b?c%"]:
        keys = ["a", "b", odd, "c"]
        assert await outcomes(adb, keys) == [(await outcomes(adb, [key]))[0] for key in keys]


async def test_gets_succeed_behind_a_proxy_that_refuses_batches(adb, relay):
    relay.intercept = lambda path, body: body and (403, b"only GET")
    assert await outcomes(adb, "abc") == [1, [2], b"3"]


async def test_large_values_pause_the_batches_and_are_no_failure_of_their_node(adb, remote, requests, monkeypatch):
    large = secrets.token_hex(gets.BATCH_BYTES_MAX)
    remote.put("large", large)
    failures = []
    monkeypatch.setattr(adb._client.pool(), "fail_over", failures.append)
    monkeypatch.setattr(joined_gets, "_PAUSE_SECONDS", PATIENCE)
    batches = []
    for _ in range(2):
        requests.clear()
        assert await outcomes(adb, ["a", "large", "b"]) == [1, large, [2]]
        batches.append([request for request in requests if isinstance(request, list)])
    assert batches == [[["large", "b"]], []] and failures == []


async def test_a_get_never_joins_a_request_that_was_sent(adb, relay):
    held = HeldAnswer(relay)
    early = start(adb, "abc")
    await held.arrival()
    await adb.put("b", "new")
    assert await outcomes(adb, "bb") == ["new", "new"]
    held.proceed.set()
    assert await asyncio.gather(*early) == [1, [2], b"3"]


async def test_a_cancellation_ends_only_its_own_get(adb, relay):
    held = HeldAnswer(relay)
    lone, before, during, *others = start(adb, "abcbc")
    await asyncio.sleep(0)
    before.cancel()
    await held.arrival()
    during.cancel()
    await asyncio.wait([before, during])
    held.proceed.set()
    assert await asyncio.gather(lone, *others) == [1, [2], b"3"]
    assert before.cancelled() and during.cancelled()


async def test_the_last_cancellation_ends_the_request(adb, relay):
    held = HeldAnswer(relay)
    calls = start(adb, "abc")
    await held.arrival()
    (request,) = [task for task in asyncio.all_tasks() if task.get_name() == "concord-gets"]
    for get in calls:
        get.cancel()
    await asyncio.wait([request, *calls])
    held.proceed.set()
    assert request.cancelled()


async def test_a_failed_batch_gives_no_get_more_time(node, monkeypatch):
    timeouts = []
    fetch = joined_gets.fetch
    monkeypatch.setattr(joined_gets, "fetch", lambda *given: timeouts.extend(given[3:]) or fetch(*given))
    async with aio.connect(node.url, timeout=0.6) as db:
        with frozen(node.process.pid):
            errors = await asyncio.gather(*map(db.get, "abc"), return_exceptions=True)
    assert [(type(it), it.code) for it in errors] == [(concord_kv.Unavailable, "timeout")] * 3
    assert len(set(errors)) == 3 and len(timeouts) == 2 and max(timeouts) < 0.45


async def test_a_forbidden_key_fails_alone_and_a_revoked_token_reads_nothing(tmp_path):
    root = f"sk_concord_{secrets.token_urlsafe(32)}"
    with Node(tmp_path / "node", CONCORD_AUTH_MODE="on", CONCORD_ROOT_TOKEN=root) as node:
        wait_for(node.is_ready)

        def concord(*arguments):
            variables = {**os.environ, "CONCORD_TOKEN": root, "CONCORD_ENDPOINTS": node.url}
            return subprocess.check_output(["concord", *arguments], env=variables, text=True, timeout=PATIENCE).strip()

        concord("tenant", "create", "shop")
        token = concord("token", "create", "--name", "shop", "--role", "tenant_shop")
        async with aio.connect(node.url, token=token, timeout=PATIENCE) as db:
            await db.put("shop:k", 1)
            keys = ["shop:k", "hidden", "shop:k"]
            found = await asyncio.gather(*map(db.get, keys), return_exceptions=True)
            assert [getattr(it, "code", it) for it in found] == [1, "forbidden", 1]
            concord("token", "revoke", "shop")
            found = await asyncio.gather(*map(db.get, keys), return_exceptions=True)
            assert [it.code for it in found] == ["unauthorized"] * 3


def test_the_tasks_of_two_loops_read_linearizably_through_a_restart(node, remote):
    db = aio.connect(node.url, timeout=PATIENCE)
    writes = Writes()
    reads = []
    last = 60

    async def read():
        value = None
        while value != last:
            called = monotonic()
            value = await db.get(KEY)
            reads.append({"called": called, "value": value, "returned": monotonic()})

    async def read_in_tasks():
        await asyncio.gather(*(read() for _ in range(8)))

    def write():
        for value in range(last + 1):
            with writes.of(value):
                remote.put(KEY, value)
            if value == last // 2:
                node.kill()
                node.start()

    in_parallel(3, lambda number: asyncio.run(read_in_tasks()) if number else write())
    asyncio.run(db.close())
    assert stale_read(writes, reads) is None
