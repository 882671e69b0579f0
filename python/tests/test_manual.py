"""The examples of the manual run as they are written."""

import contextlib
import http.client
import os
import re
import signal
import subprocess
from pathlib import Path

import pytest
from processes import PATIENCE, Script, reserved_address, wait_for

ROOT = Path(__file__).parents[2]


def examples(page):
    return re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)


@pytest.fixture(autouse=True)
def started(db, directory, monkeypatch):
    """The examples have the default timeout, which a start on a busy machine can exceed."""
    db.get("start the program")
    monkeypatch.chdir(directory.parent)


def test_the_example_of_the_package_counts_its_runs():
    for expected in ["run 1", "run 2"]:
        with Script(examples("python/README.md")[:1]) as example:
            assert example.result() == expected


def test_the_example_of_the_readme_runs_its_job():
    with Script(examples("README.md")) as example:
        assert example.line() == "mail 1 to ada"
        example.send_signal(signal.SIGINT)
        assert example.result() == ""


def test_the_short_examples_of_the_guide_run_in_their_order(db):
    with Script(examples("docs/guide/python.md")[1:]) as example:
        assert example.result().splitlines() == ["put user:bob {}", "host-1", "sending paid", "True"]
    assert db.get("sent") == 1


def test_the_examples_of_the_page_on_jobs_run_in_their_order(db):
    module, *others, _ = examples("docs/guide/python-jobs.md")
    with Script([module, *others, "print(db.run_until_idle())"]) as example:
        assert example.result().splitlines() == ["dropped", "sending to ada", "POST https://example.org", "2"]
    assert [job.id for job in db.queue("pages").jobs()] == ["home"]


def test_the_example_of_a_test_passes(pytester, monkeypatch):
    module, *_, test = examples("docs/guide/python-jobs.md")
    pytester.makepyfile(shop=module, test_shop=test)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.chdir(pytester.path)
    pytester.runpytest_subprocess("-p", "concord_kv.pytest_plugin").assert_outcomes(passed=1)
    assert not (pytester.path / "data").exists()


def test_the_first_task_of_the_page_on_celery_runs(celery_site, tmp_path, monkeypatch):
    (tmp_path / "tasks.py").write_text(examples("docs/guide/celery.md")[0])
    worker, caller = re.findall(r"```sh\n(.*?)```", (ROOT / "docs/guide/celery.md").read_text(), re.DOTALL)[:2]
    monkeypatch.setenv("PYTHONPATH", str(celery_site), prepend=os.pathsep)
    with Script([f"import os\nos.system({worker!r})"]):
        assert subprocess.check_output(caller, shell=True, text=True, timeout=PATIENCE) == "5\n"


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
