"""Whatever a job does ends with its attempt. The next healthy job runs once, in each form of worker."""

import signal
import textwrap

import pytest
from processes import PATIENCE, Script, outlast, wait_for

PROGRAM = """
import asyncio, fcntl, logging, logging.handlers, os, sys, threading
import concord_kv, django.conf, django.db
from asgiref.sync import sync_to_async
from concord_kv import aio

django.conf.settings.configure(DATABASES={{"default": {{"ENGINE": "django.db.backends.sqlite3", "NAME": "sql"}}}})
# As an error tracker does, it keeps the exceptions.
logging.getLogger("concord_kv").addHandler(logging.handlers.BufferingHandler(100))
logging.basicConfig()

def take_lock():
    file = open("lock", "a")
    fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    return file

def query():
    django.db.connection.cursor().execute("select 1")

def lose_database():
    query()
    django.db.connection.connection.close()
    query()

async def leave():
    sys.exit(2)

async def ignore_cancellation():
    while True:
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            pass

db = {module}.open("data", timeout={patience})

@db.queue("mail").worker(attempts=1, **{options})
{definition} send(job):
    os.write(1, f"{{job.id}} {{job.attempt}}\\n".encode())
    if job.id == "healthy":
        take_lock().close()
        {query}
        return
{bad}
"""
FORMS = {
    "blocking": {"module": "concord_kv", "definition": "def", "query": "query()"},
    "asyncio": {"module": "aio", "definition": "async def", "query": "await sync_to_async(query)()"},
    "def under asyncio": {"module": "aio", "definition": "def", "query": "query()"},
}
ONE_SLOT = {"concurrency": 1, "ttl": PATIENCE}
# The code of a plain function, that of an `async def` function if it differs, and a part of the job's error.
BAD_JOBS = {
    "hangs": ("threading.Event().wait()", "await ignore_cancellation()", "time limit"),
    "raises with a lock held": ("file = take_lock()\nraise KeyError('to')", None, "KeyError"),
    "exits": ("sys.exit(2)", None, "SystemExit: 2"),
    "exits in a task": ("asyncio.run(leave())", "await asyncio.gather(leave())", "SystemExit: 2"),
    "blocks the loop": ("os.read(0, 1)", None, None),
    "loses its database": ("lose_database()", "await sync_to_async(lose_database)()", "closed database"),
}


def start_worker(directory, form, bad, options):
    plain, asynchronous, _ = BAD_JOBS[bad]
    code = textwrap.indent((asynchronous or plain) if form == "asyncio" else plain, "    ")
    (directory.parent / "shop.py").write_text(
        PROGRAM.format(**FORMS[form], bad=code, options=options, patience=PATIENCE)
    )
    command = "import sys\nfrom concord_kv.__main__ import main\nsys.argv[1:] = ['worker', 'shop']\nmain()"
    return Script([command], cwd=directory.parent)


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("bad", BAD_JOBS)
def test_the_next_healthy_job_runs_once(db, mail, directory, form, bad):
    error = BAD_JOBS[bad][2]
    options = {"hangs": ONE_SLOT | {"time_limit": 5}, "blocks the loop": {"concurrency": 2, "ttl": 4}}
    mail.enqueue(None, id="bad")
    with start_worker(directory, form, bad, options.get(bad, ONE_SLOT)) as worker:
        assert worker.line() == "bad 1"
        mail.enqueue(None, id="healthy")
        if bad == "blocks the loop":
            # Until the lease would have ended, and the store has taken back a claim that the worker has not read.
            outlast(db, 8)
            worker.proceed()
        wait_for(lambda: (left := mail.status()).waiting + left.running == 0 or worker.poll() is not None)
        worker.send_signal(signal.SIGTERM)
        assert worker.result() == "healthy 1"
    assert [(job.id, error in job.error) for job in mail.jobs("dead")] == ([("bad", True)] if error else [])


@pytest.mark.parametrize("form", FORMS)
def test_too_many_stuck_jobs_end_the_process_with_an_error(mail, directory, form, capfd):
    mail.enqueue_many([None] * 4)
    with start_worker(directory, form, "hangs", ONE_SLOT | {"time_limit": 2, "stuck_max": 1}) as worker:
        assert worker.wait(PATIENCE) == 1
        assert len(worker.stdout.readlines()) == 2
    assert "jobs_stuck" in capfd.readouterr().err
    assert (mail.status().workers, mail.status().running) == (0, 0)
