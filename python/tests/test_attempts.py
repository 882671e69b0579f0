"""What a worker logs and frees at the end of an attempt, and how it stops."""

import asyncio
import logging
import queue
import sys
import threading
import types
import weakref
from functools import partial

import anyio
import pytest
from processes import PATIENCE, background, finished, wait_for, working

import concord_kv
from concord_kv import aio


@pytest.fixture(params=[concord_kv, aio], ids=["blocking", "asyncio"])
def either(request, db, directory):
    handle = request.param.open(directory, timeout=PATIENCE)
    yield handle
    finished(handle.close())


def logged(caplog, part):
    return [record for record in caplog.records if part in record.getMessage()]


def test_an_overrun_is_logged_while_it_lasts_and_its_slot_is_replaced(either, mail, caplog):
    jobs = queue.Queue()
    end = threading.Event()

    @either.queue("mail").worker(concurrency=1, attempts=2, backoff=(0.01, 0.01), time_limit=2, ttl=PATIENCE)
    def send(job):
        jobs.put(job)
        end.wait()

    id = mail.enqueue(1)
    with working(either):
        wait_for(lambda: len(logged(caplog, "time limit of 2 s")) == 2 and mail.get(id).state == "dead")
        assert [record.levelname for record in logged(caplog, "time limit of 2 s")] == ["WARNING", "ERROR"]
        with pytest.raises(concord_kv.Lost):
            jobs.get().complete()
        end.set()


def test_a_thread_that_returns_late_no_longer_counts_as_stuck(db, mail):
    @mail.worker(concurrency=1, attempts=1, time_limit=1, ttl=PATIENCE, stuck_max=1)
    def send(job):
        wait_for(lambda: not job.is_held() and mail.get(job.id).state == "dead")

    mail.enqueue_many(range(4))
    with working(db):
        wait_for(lambda: mail.status().dead == 4)


def test_a_death_is_an_error_with_its_exception_and_its_text_stays_text(either, mail, caplog):
    @either.queue("mail").worker(attempts=2, backoff=(0.01, 0.01), ttl=PATIENCE)
    def send(job):
        raise {"fails": KeyError, "gives up": concord_kv.GiveUp}[job.id](job.value)

    mail.enqueue_many(["why\nERROR forged \x1b[2J"] * 2, ids=["fails", "gives up"])
    with working(either):
        wait_for(lambda: mail.status().dead == 2)
    failures = [(record.levelname, record.exc_info[0].__name__) for record in logged(caplog, "of the job")]
    assert sorted(failures) == [("ERROR", "GiveUp"), ("ERROR", "KeyError"), ("WARNING", "KeyError")]
    text = "\n".join(map(logging.Formatter().format, caplog.records))
    assert "in send" in text and "concord_kv.GiveUp: why\n    | ERROR forged \\x1b[2J" in text
    assert "\nERROR" not in text and "\x1b" not in text


def test_a_pause_that_the_store_refuses_counts_as_a_failure(db, mail):
    @mail.worker(attempts=2, backoff=(0.01, 0.01), ttl=PATIENCE)
    def send(job):
        raise concord_kv.Snooze(1e30)

    id = mail.enqueue(1)
    with working(db):
        wait_for(lambda: mail.get(id).state == "dead")
    assert "after must be" in mail.get(id).error


def test_the_variables_of_chained_exceptions_are_freed_but_another_task_continues(db, mail, directory):
    class Memory:
        pass

    async def allocate():
        memory = Memory()
        references.append(weakref.ref(memory))
        raise KeyError

    async def reader(failed, go_on):
        try:
            raise OSError("broken")
        except OSError as error:
            failed.set_exception(error)
        await go_on.wait()
        return "continues"

    async def main():
        adb = aio.open(directory, timeout=PATIENCE)
        failed, stop = asyncio.Future(), asyncio.Event()
        task = asyncio.create_task(reader(failed, stop))

        @adb.queue("mail").worker(attempts=1, ttl=PATIENCE)
        async def send(job):
            try:
                await (allocate() if job.value == "allocates" else failed)
            except KeyError as error:
                raise ValueError from error

        run = asyncio.create_task(adb.run(stop))
        await asyncio.to_thread(wait_for, lambda: mail.status().dead == 2)
        assert references[0]() is None
        stop.set()
        await run
        return await task

    references = []
    mail.enqueue_many(["allocates", "awaits the reader"])
    assert asyncio.run(main()) == "continues"


def test_under_asyncio_only_plain_functions_leave_the_loop(db, directory):
    adb = aio.open(directory, timeout=PATIENCE)
    threads = {}

    async def note(name, job):
        threads[name] = threading.current_thread()
        await job.complete(lambda tx: tx.add("completed", 1))

    class Callable:
        async def __call__(self, job):
            await note("object", job)

    def plain(job):
        threads["plain"] = threading.current_thread()
        job.complete(lambda tx: tx.add("completed", 1))

    functions = [partial(note, "partial"), Callable(), lambda job: note("lambda", job), plain]
    for number, function in enumerate(functions):
        adb.queue(str(number)).worker(ttl=PATIENCE)(function)
        db.queue(str(number)).enqueue(None)
    assert asyncio.run(adb.run_until_idle()) == db.get("completed") == 4
    assert [name for name, thread in threads.items() if thread is not threading.current_thread()] == ["plain"]


@pytest.mark.parametrize("grace", [0, 0.2])
def test_after_the_grace_period_a_job_returns_uncounted(either, mail, grace, caplog):
    jobs = queue.Queue()
    end = threading.Event()

    @either.queue("mail").worker(ttl=3600)
    def send(job):
        jobs.put(job)
        end.wait()

    id = mail.enqueue(1)
    with working(either, grace=grace):
        job = jobs.get(timeout=PATIENCE)
    wait_for(lambda: mail.get(id).state == "waiting")
    assert (mail.get(id).attempts, job.is_held(), len(logged(caplog, "returns to the queue"))) == (0, False, 1)
    end.set()


def test_a_process_that_exits_beside_its_worker_returns_the_job_uncounted(mail, script):
    id = mail.enqueue(1)
    reloaded = script(
        """
        import threading
        started = threading.Event()
        db.queue("mail").worker(ttl=3600)(lambda job: (started.set(), threading.Event().wait()))
        worker = threading.Thread(target=db.run, args=[threading.Event()], kwargs={"grace": 0}, daemon=True)
        worker.start()
        started.wait()
        sys.exit(3)
    """,
        before="""
        import atexit, threading
        # This runs after the handler of the package, and gives the worker all the time to take the job again.
        atexit.register(lambda: worker.join())
    """,
    )
    assert reloaded.wait(PATIENCE) == 3
    wait_for(lambda: mail.get(id).state == "waiting")
    assert mail.get(id).attempts == 0


@pytest.mark.parametrize("ends_by", ["run", "close", "both"])
async def test_a_cancelled_scope_of_anyio_releases_all_queues(db, directory, ends_by):
    adb = aio.open(directory, timeout=PATIENCE)
    for name in "abc":
        adb.queue(name).worker(ttl=3600)(lambda job: asyncio.Event().wait())
        db.queue(name).enqueue(None, id="job")

    def all_are(state):
        return asyncio.to_thread(wait_for, lambda: all(db.queue(name).get("job").state == state for name in "abc"))

    async def run_and_close():
        async with adb:
            await adb.run(asyncio.Event())

    async with anyio.create_task_group() as group:
        if ends_by == "run":
            group.start_soon(adb.run, asyncio.Event())
        elif ends_by == "both":
            group.start_soon(run_and_close)
        else:
            run = asyncio.create_task(adb.run(asyncio.Event(), grace=0))
        await all_are("running")
        group.cancel_scope.cancel()
        if ends_by == "close":
            await adb.close()
    await all_are("waiting")
    if ends_by == "close":
        await run
    await asyncio.to_thread(wait_for, lambda: not any(status.workers for status in db.queues()))


def test_a_thread_of_uwsgi_without_its_option_refuses_to_work(db, mail, monkeypatch):
    monkeypatch.setitem(sys.modules, "uwsgi", types.SimpleNamespace(has_threads=0))
    mail.worker()(print)
    assert "--enable-threads" in str(background(db.run, threading.Event()).exception(PATIENCE))
