"""The examples of the manual run as they are written."""

import contextlib
import http.client
import os
import re
import signal
import subprocess
from pathlib import Path

import pytest
from processes import PATIENCE, Script, background, reserved_address, wait_for

ROOT = Path(__file__).parents[2]


def blocks(language, page):
    return re.findall(rf"```{language}\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)


def examples(page):
    return blocks("python", page)


@pytest.fixture(autouse=True)
def started(db, directory, monkeypatch):
    """The examples have the default timeout, which a start on a busy machine can exceed."""
    db.get("start the program")
    monkeypatch.chdir(directory.parent)


@pytest.mark.parametrize("page", ["python/README.md", "python/pypi.md"])
def test_the_example_of_the_package_counts_its_runs(page):
    for expected in ["run 1", "run 2"]:
        with Script(examples(page)[:1]) as example:
            assert example.result() == expected


def test_the_example_of_the_readme_runs_its_job():
    with Script(examples("README.md")) as example:
        assert example.line() == "mail 1 to ada"
        example.send_signal(signal.SIGINT)
        assert example.result() == ""


def run_page(name):
    with Script(examples(f"docs/guide/{name}.md")) as example:
        return example.result().splitlines()


def test_the_start_books_its_order_once_after_the_kill():
    Path("shop.py").write_text(examples("docs/guide/start-python.md")[0])
    session = "".join(blocks("console", "docs/guide/start-python.md"))
    assert "$ kill -9" in session
    with Script(["import os\nos.execvp('sh', ['sh'])"], env={**os.environ, "PYTHONUNBUFFERED": "1"}) as shell:
        for step in session.split("$ ")[1:]:
            command, *expected = step.splitlines()
            if command.startswith("kill"):
                # A person needs longer for the next command than the process needs to end.
                command += " && { wait $! || true; }"
            if not command.endswith("&"):
                command += "; echo status $?"
                expected.append("status 0")
            print(command, file=shell.stdin, flush=True)
            assert [background(shell.line).result(PATIENCE) for _ in expected] == expected, command


@pytest.mark.parametrize("name", ["jobs", "retries", "schedules", "rate-limits"])
def test_each_task_page_begins_with_rust_and_python(name):
    opening = (ROOT / f"docs/guide/{name}.md").read_text().partition("\n## ")[0]
    assert re.findall(r"```(\w+)\n", opening) == ["rust", "python"]


def test_the_page_on_jobs_runs(db):
    assert run_page("jobs") == ["attempt 1 of a mail to ada", "dropped"]
    assert db.get("count:sent") == 1
    assert [job.id for job in db.queue("pages").jobs()] == ["home"]


def test_the_page_on_retries_runs(db):
    *attempts, dead = run_page("retries")
    assert attempts == ["attempt 1", "attempt 2", "attempt 3"]
    assert dead.startswith("order-1 is dead:") and "the bank does not answer" in dead
    assert db.queue("charges").get("order-1").state == "waiting"


def test_the_page_on_schedules_runs():
    *reports, schedules = run_page("schedules")
    # At night, the other schedule can tick too.
    assert reports and set(reports) <= {"a report on stock", "a report on sales"}
    assert schedules == "['sales']"


def test_the_page_on_locks_runs(db):
    assert run_page("locks") == ["the lock is taken", "balance 80", "the leader is 10.0.0.1:8080"]
    assert db.get("dispatch:round") == 3


def test_the_cron_job_of_the_page_on_locks_runs_once_and_reports_an_outage(node, dead_address):
    (script,) = blocks("sh", "docs/guide/locks.md")
    # The day must not end during the test.
    command = ["sh", "-c", "date() { echo today; }\n" + script, "once-a-day", "report", "echo", "ran"]

    def run(endpoint, timeout=PATIENCE):
        variables = {**os.environ, "CONCORD_ENDPOINTS": endpoint, "CONCORD_TIMEOUT": f"{timeout:.0f}s"}
        done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
        return done.returncode, done.stdout, done.stderr

    machines = [background(run, node.url) for _ in range(3)]
    results = [machine.result(PATIENCE) for machine in machines] + [run(node.url)]
    assert sorted(results) == [(0, "", "")] * 3 + [(0, "ran\n", "")]
    code, output, error = run(dead_address, timeout=1)
    assert (code, output) == (1, "") and "unreachable" in error


def test_the_page_on_rate_limits_runs():
    assert run_page("rate-limits") == [*["granted"] * 3, "denied", "POST https://example.org", "True"]


def test_the_page_on_keys_runs(db):
    assert run_page("keys") == ["session:7 is active"]
    # The page on tables gives this form.
    assert [row.key for row in db.scan("invoice:")] == ["invoice:Ada$20Ltd#00000000000000000007"]


def test_the_page_on_watches_runs():
    assert run_page("watches") == ["put user:bob {}"]


def test_the_page_on_transactions_runs():
    assert run_page("transactions") == ["ada has 15"]


def test_the_page_on_tests_passes(pytester, monkeypatch):
    module, test = examples("docs/guide/testing.md")
    pytester.makepyfile(shop=module, test_shop=test)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.chdir(pytester.path)
    pytester.runpytest_subprocess("-p", "concord_kv.pytest_plugin").assert_outcomes(passed=1)
    assert not (pytester.path / "data").exists()


def test_the_module_of_the_page_on_workers_runs():
    (module,) = examples("docs/guide/python-jobs.md")
    with Script([module, "mail.enqueue({'to': 'ada'})\ndb.run_until_idle()"]) as example:
        assert example.result() == "sending to ada"


def test_the_first_task_of_the_page_on_celery_runs(celery_site, tmp_path, monkeypatch):
    (tmp_path / "tasks.py").write_text(examples("docs/guide/celery.md")[0])
    worker, caller = blocks("sh", "docs/guide/celery.md")[:2]
    monkeypatch.setenv("PYTHONPATH", str(celery_site), prepend=os.pathsep)
    with Script([f"import os\nos.system({worker!r})"]):
        assert subprocess.check_output(caller, shell=True, text=True, timeout=PATIENCE) == "5\n"


def test_the_example_of_services_runs():
    with Script(examples("docs/guide/python.md")[1:2]) as example:
        assert example.result() == "[('host-7', '10.0.0.7:80')]"


def test_the_application_of_the_page_on_configuration_answers_with_its_settings(db, directory):
    db.put("prod/infra/api/host", "10.0.0.8")
    db.put("prod/infra/api/port", 9000)
    parts = [*examples("docs/guide/configuration.md"), "print(app({}, lambda *_: None))"]
    with Script(parts, env={**os.environ, "CONCORD_DATA_DIR": str(directory)}) as example:
        assert example.result() == "[b'10.0.0.8:9000']"


def order(address):
    with contextlib.closing(http.client.HTTPConnection(address, timeout=PATIENCE)) as connection:
        try:
            connection.request("POST", "/orders/ada?cents=250")
        except ConnectionRefusedError:
            return None
        return connection.getresponse().status


def test_the_application_limits_books_and_reports(db):
    with reserved_address() as address:
        serve = f"import uvicorn\nuvicorn.run(app, port={address.partition(':')[2]}, access_log=False)"
        with Script([examples("docs/guide/python.md")[0], serve]) as server:
            statuses = [wait_for(lambda: order(address)) for _ in range(23)]
            # The bucket can gain one permit meanwhile.
            assert statuses[:20] == [202] * 20 and statuses.count(429) >= 2
            total = 250 * statuses.count(202)
            wait_for(lambda: db.get("total:ada") == total)
            db.queue("reports").delete_schedule("nightly")
            db.queue("reports").enqueue(None)
            wait_for(lambda: db.get("report") == total)
            server.terminate()
            server.wait(PATIENCE)
    assert db.scan("@queue:") == []
