"""What a user runs and tests workers with: the command, `run_until_idle`, and the fixtures."""

import signal
import subprocess
import sys
import threading

import pytest
from processes import PATIENCE, command_lines, is_running, wait_for

import concord_kv


def test_due_jobs_run_in_the_calling_thread_until_none_is_left(db, mail):
    orders = db.queue("orders")
    seen = []
    mail.worker()(lambda job: seen.append((job.value, threading.current_thread())))

    @orders.worker()
    def book(job):
        if job.value == "not yet":
            raise concord_kv.Snooze(3600)
        mail.enqueue(job.value)

    orders.enqueue_many(["not yet", "now"])
    orders.enqueue("later", after=3600)
    assert db.run_until_idle() == 3
    assert seen == [("now", threading.current_thread())]
    assert [(status.name, status.delayed, status.workers) for status in db.queues()] == [("orders", 2, 0)]


@pytest.mark.parametrize("cancels", [False, True])
def test_the_successor_of_a_cancelled_job_runs_before_the_worker_is_idle(db, mail, cancels):
    seen = []

    @mail.worker(ttl=3600)
    def send(job):
        seen.append(job.value)
        if job.value < 2:
            if cancels:
                mail.cancel("a")
            mail.enqueue(job.value + 1, id="a", replace=not cancels)

    mail.enqueue(0, id="a")
    assert (db.run_until_idle(), seen, mail.status().due) == (3, [0, 1, 2], 0)


def test_the_exception_of_a_job_is_raised_with_its_variables_and_its_attempt_counts(db, mail):
    @mail.worker(backoff=(3600, 3600))
    def send(job):
        address = job.value
        raise KeyError(address)

    id = mail.enqueue("ada")
    with pytest.raises(KeyError) as caught:
        db.run_until_idle()
    assert caught.traceback[-1].locals["address"] == "ada"
    assert (mail.get(id).attempts, mail.get(id).error, db.run_until_idle()) == (1, "KeyError: 'ada'", 0)


def command(directory, *arguments):
    pipe = subprocess.PIPE
    line = [sys.executable, "-u", "-m", "concord_kv", "worker", *arguments]
    return subprocess.Popen(line, cwd=directory.parent, stdout=pipe, stderr=pipe, text=True)


MODULE = f"""
import concord_kv, threading
db = same = concord_kv.open("data", timeout={PATIENCE})
idle = concord_kv.open("other")

@db.queue("mail").worker()
def send(job):
    print("started")
    threading.Event().wait()
"""


@pytest.mark.parametrize("target", ["shop", "shop:db"])
def test_the_command_works_until_a_signal_and_its_grace_period(mail, directory, target):
    (directory.parent / "shop.py").write_text(MODULE)
    id = mail.enqueue(1)
    with command(directory, target, "--grace", "0.1") as worker:
        assert worker.stdout.readline() == "started\n"
        worker.send_signal(signal.SIGTERM)
        assert "returns to the queue" in worker.communicate(timeout=PATIENCE)[1]
    wait_for(lambda: mail.get(id).state == "waiting")
    assert (worker.returncode, mail.get(id).attempts) == (0, 0)


@pytest.mark.parametrize(
    ("arguments", "status", "message"),
    [
        (["absent"], 2, "there is no module absent"),
        (["shop.py"], 2, "not the name of a module"),
        (["shop:idle"], 2, "no handle with a worker"),
        (["shop", "--grace", "-1"], 2, "0 or more seconds"),
        (["two"], 2, "several handles"),
        (["broken"], 1, "No module named 'absent'"),
    ],
)
def test_the_command_names_what_is_wrong(directory, arguments, status, message):
    (directory.parent / "shop.py").write_text(MODULE)
    (directory.parent / "two.py").write_text("from shop import *\nidle.queue('a').worker()(print)")
    (directory.parent / "broken.py").write_text("import absent")
    with command(directory, *arguments) as worker:
        assert message in worker.communicate(timeout=PATIENCE)[1]
    assert worker.returncode == status


def test_the_command_sets_up_django(directory, monkeypatch):
    (directory.parent / "settings.py").write_text("INSTALLED_APPS = ['django.contrib.contenttypes']")
    (directory.parent / "shop.py").write_text("import django.contrib.contenttypes.models")
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    with command(directory, "shop") as worker:
        assert "no handle with a worker" in worker.communicate(timeout=PATIENCE)[1]


USERS_TESTS = """
import asyncio, os, signal, threading
import concord_kv, concord_kv.celery, kombu, pytest
from concord_kv import aio

application = aio.open("production")

def note_program(directory):
    with open("programs", "a") as programs:
        print((directory / "http.pid").read_text(), file=programs)

def test_a_worker_is_left_running(concord, concord_directory):
    assert concord_kv.from_env().increment("n") == concord.get("n") == 1
    concord.queue("mail").worker()(print)
    threading.Thread(target=concord.run, args=[threading.Event()], daemon=True).start()
    note_program(concord_directory)

def test_the_program_is_killed(concord, concord_directory):
    assert concord.increment("n") == 1
    note_program(concord_directory)
    os.kill(int((concord_directory / "http.pid").read_text()), signal.SIGKILL)

def test_the_store_is_not_used(concord):
    pass

def test_the_handle_of_the_application_is_redirected(concord, concord_redirect, concord_directory):
    assert asyncio.run(concord_redirect(application).increment("n")) == concord.get("n") == 1
    note_program(concord_directory)

def test_it_is_redirected_again(concord_redirect):
    assert "production" in repr(application)
    assert asyncio.run(concord_redirect(application).increment("n")) == 1

@pytest.mark.parametrize("run", [1, 2])
def test_an_adapter_follows_the_variables(concord, run):
    with kombu.Connection("concord://") as connection:
        connection.Producer().publish(run, routing_key="mail")
    assert concord.queue("mail").status().waiting == 1
"""


def test_the_fixtures_give_each_test_a_store_and_leave_no_process(pytester, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("CONCORD_TIMEOUT", str(PATIENCE))
    pytester.makepyfile(USERS_TESTS)
    pytester.runpytest_subprocess("-p", "concord_kv.pytest_plugin").assert_outcomes(passed=7)
    programs = (pytester.path / "programs").read_text().split()
    assert len(programs) == 3 and not any(is_running(pid) for pid in programs)
    assert not (pytester.path / "production").exists()
    assert not any(str(pytester.path) in word for words in command_lines().values() for word in words)
