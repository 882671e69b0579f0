"""The interface for asyncio. The operations are those of the other tests, so these concern the driver."""

import asyncio
import inspect
import os

import pytest
from processes import PATIENCE, frozen, in_parallel, kill_program, program_of, wait_for

import concord_kv
from concord_kv import aio


@pytest.fixture
def adb(directory):
    handle = aio.open(directory, timeout=PATIENCE)
    yield handle
    asyncio.run(handle.close())


def eventually(condition):
    return asyncio.to_thread(wait_for, condition)


async def cancel(task):
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


def test_both_interfaces_have_the_same_names_and_parameters():
    def shape(item):
        if inspect.isclass(item):
            return {name: shape(one) for name, one in inspect.getmembers(item, inspect.isfunction) if name[0] != "_"}
        return [(one.name, one.kind, one.default) for one in inspect.signature(item).parameters.values()]

    assert aio.__all__ == concord_kv.__all__
    for name in aio.__all__:
        assert shape(getattr(aio, name)) == shape(getattr(concord_kv, name))


def test_successive_and_concurrent_loops_share_a_handle(adb, directory):
    assert asyncio.run(adb.increment("n")) == 1
    kill_program(directory)
    in_parallel(4, lambda _: [asyncio.run(adb.increment("n")) for _ in range(5)])
    assert asyncio.run(adb.get("n")) == 21


async def test_keys_watches_and_recipes_work(adb):
    async with adb.watch("key") as events:
        revision = await adb.put("key", b"1", ttl=3600, absent=True)
        assert await adb.scan("key") == [await adb.record("key")]
        assert await adb.delete("key", mod_revision=revision)
        assert [(await anext(events)).kind for _ in range(2)] == ["put", "delete"]
    assert [event async for event in events] == []
    async with adb.election("boss").campaign("me", ttl=PATIENCE) as leader:
        await leader.put("boss", await adb.election("boss").leader())
        assert await leader.transaction(lambda tx: tx.get("boss")) == "me"
    limiter = adb.rate_limiter("api", 2, per=365 * 86400)
    await limiter.acquire(2)
    assert not await limiter.try_acquire()


async def test_many_tasks_need_few_connections(adb):
    async def count():
        return await adb.increment("n"), len(os.listdir("/dev/fd"))

    before = len(os.listdir("/dev/fd"))
    for task in [asyncio.create_task(adb.get("n")) for _ in range(200)]:
        asyncio.get_running_loop().call_soon(task.cancel)
    sums, descriptors = zip(*await asyncio.gather(*(count() for _ in range(300))), strict=True)
    assert sorted(sums) == list(range(1, 301))
    assert max(descriptors) < before + 100


async def test_concurrent_reads_of_a_transaction_see_one_revision(adb):
    async def pay(tx):
        a, b, records = await asyncio.gather(tx.get("a", 0), tx.get("b", 0), tx.scan("a"))
        assert a == -b == sum(record.value for record in records)
        tx.put("a", a - 1)
        tx.add("b", 1)

    await asyncio.gather(*(adb.transaction(pay) for _ in range(30)))
    assert await adb.get("a") == -30


async def test_a_cancelled_call_leaves_no_stale_answer(adb, directory):
    await adb.put("a", "first")
    await adb.put("b", "second")
    with frozen(program_of(directory)), pytest.raises(asyncio.TimeoutError):
        await asyncio.wait_for(adb.get("a"), 0.1)
    assert await adb.get("b") == "second"


async def test_cancellation_releases_a_lock_and_leaves_its_queue(adb, db):
    async def hold():
        async with adb.lock("report", ttl=3600):
            await asyncio.Event().wait()

    holder = asyncio.create_task(hold())
    await eventually(lambda: len(db.scan("lock:")) == 1)
    waiter = asyncio.create_task(hold())
    await eventually(lambda: len(db.scan("lock:")) == 2)
    # As anyio does, which cancels at each `await`.
    while waiter.cancel():
        await asyncio.sleep(0)
    await eventually(lambda: len(db.scan("lock:")) == 1)
    await cancel(holder)
    await eventually(lambda: db.scan("lock:") == [])


async def test_a_blocked_loop_loses_its_lock_and_knows_it(adb, db):
    with pytest.raises(aio.Lost):
        async with adb.lock("report", ttl=2) as lock:
            with db.lock("report", ttl=PATIENCE):
                assert not lock.is_held()


async def test_a_job_is_cancelled_at_its_time_limit_and_frees_its_slot(adb):
    mail = adb.queue("mail")
    stop = asyncio.Event()
    ids = []

    @mail.worker(concurrency=1, time_limit=5, backoff=(0.01, 0.01), ttl=PATIENCE)
    async def send(job):
        if job.attempt == 1:
            await asyncio.Event().wait()
        error = (await mail.get(job.id)).error
        ids.append(await job.complete(lambda tx: tx.enqueue(mail, error, after=3600)))
        stop.set()

    await mail.enqueue(1)
    await adb.run(until=stop)
    assert "time limit" in (await mail.get(ids[0])).value


async def test_a_cancelled_run_returns_its_job_and_leaves_no_task(adb, db):
    started = asyncio.Event()

    @adb.queue("mail").worker(ttl=3600)
    async def send(job):
        started.set()
        await asyncio.Event().wait()

    id = await adb.queue("mail").enqueue(1)
    run = asyncio.create_task(adb.run(asyncio.Event()))
    await started.wait()
    await cancel(run)
    await eventually(lambda: db.queue("mail").get(id).state == "waiting")
    assert db.queue("mail").get(id).attempts == 0
    assert asyncio.all_tasks() == {asyncio.current_task()}


async def test_a_small_get_does_not_wait_for_the_large_values_of_others(relay, remote):
    large = {f"large{number}": str(number) * (1 << 19) for number in range(3)}
    remote.put_many({**large, "flag": True})
    relay.passes_large_answers.clear()
    async with aio.connect(relay.url, timeout=PATIENCE) as db:
        *others, flag = [asyncio.create_task(db.get(key)) for key in [*large, "flag"]]
        try:
            assert await asyncio.wait_for(flag, PATIENCE / 4)
            assert not any(other.done() for other in others)
        finally:
            relay.passes_large_answers.set()
        assert await asyncio.gather(*others) == list(large.values())


@pytest.mark.parametrize("name", ["enqueue", "submit", "cancel"])
async def test_a_transaction_with_a_forgotten_await_commits_nothing(adb, name):
    mail = adb.queue("mail")

    async def order(tx):
        tx.put("order", 1)
        getattr(tx, name)(mail, "a")

    with pytest.raises(RuntimeError, match=f"`Transaction.{name}` was not awaited"):
        await adb.transaction(order)
    assert await adb.scan() == []


@pytest.mark.parametrize("mistake", ["complete", "task", "enqueue"])
async def test_a_job_with_a_forgotten_await_is_dead_at_once(adb, mistake):
    mail = adb.queue("mail")

    async def record(tx):
        tx.put("sent", 1)
        if mistake == "enqueue":
            tx.enqueue(mail, "next")

    @mail.worker(backoff=(0, 0))
    async def send(job):
        completion = job.complete(record)
        if mistake == "task":
            tasks.append(asyncio.ensure_future(completion))
        elif mistake == "enqueue":
            await completion

    tasks = []
    await mail.enqueue(1, id="a")
    with pytest.raises(RuntimeError, match="was not awaited"):
        await adb.run_until_idle()
    await asyncio.gather(*tasks, return_exceptions=True)
    job = await mail.get("a")
    assert (job.state, job.attempts, await adb.get("sent")) == ("dead", 1, None)
    assert "was not awaited" in job.error


async def test_a_call_that_is_returned_or_gathered_counts_as_awaited(adb):
    mail, later = adb.queue("mail"), adb.queue("later")
    mail.worker()(lambda job: job.complete(lambda tx: tx.enqueue(later, job.value)))
    await adb.transaction(lambda tx: asyncio.gather(tx.enqueue(mail, 1), tx.enqueue(mail, 2)))
    assert (await adb.run_until_idle(), (await later.status()).waiting) == (2, 2)
