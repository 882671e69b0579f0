"""A plugin for pytest. It starts the stores of one process of `suites.py`, and writes each test's result to a file."""

import os
from pathlib import Path

import pytest
import servers
from suite_results import Results

reports = []


def results():
    return Results(Path(os.environ["SUITE_RESULTS"]))


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests():
    """Sets the variables before the suite's `conftest.py` reads them."""
    scratch = Path(os.environ["SUITE_SCRATCH"])
    # The tasks of Celery's suite report through Redis, whatever the broker is.
    redis = servers.Redis(scratch / "redis")
    uri = redis.uri if os.environ["SUITE_STORE"] == "redis" else servers.concord_uri(scratch / "concord")
    os.environ.update(REDIS_HOST="127.0.0.1", REDIS_PORT=str(redis.port), TEST_BROKER=uri, TEST_BACKEND=uri)


def pytest_collection_modifyitems(config, items):
    for item in items:
        item.add_marker(pytest.mark.timeout(config.getoption("timeout")), append=False)


@pytest.fixture(autouse=True)
def started_worker(request):
    """One class expects that an earlier test has started the worker."""
    if "::test_trace_log_arguments::" in request.node.nodeid:
        request.getfixturevalue("celery_session_worker")


def pytest_runtest_logstart(nodeid):
    reports.clear()
    results().write(nodeid, "failed", "The process has ended or hung in this test.")


def pytest_runtest_logreport(report):
    reports.append(report)


def pytest_runtest_logfinish(nodeid):
    outcomes = {report.outcome for report in reports}
    outcome = next(one for one in ["failed", "skipped", "passed"] if one in outcomes)
    details = [f"{sum(report.duration for report in reports):.1f} s"]
    details += [report.longreprtext for report in reports if report.longrepr]
    if outcome == "failed":
        details += [f"--- {title}\n{text}" for title, text in reports[-1].sections]
    results().write(nodeid, outcome, "\n".join(details))
