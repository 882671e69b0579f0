#!/usr/bin/env python3
"""Runs the regression tests with the last release and with this one. See system-tests/README.md."""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

FOLDER = Path(__file__).resolve().parent
CHECKOUT = FOLDER.parents[1]
# These tests of `python/tests` need no interface that the last release lacks.
PYTHON_TESTS = [
    "test_stamps.py::test_a_loop_that_computes_between_its_hits_keeps_its_lock_and_lets_timers_run",
    "test_stamps.py::test_a_greenlet_that_computes_between_its_hits_lets_timers_run",
    "test_aio.py::test_a_small_get_does_not_wait_for_the_large_values_of_others",
    "test_recipes.py::test_a_holder_notices_that_a_restore_has_changed_its_token",
    "test_servers.py::test_a_watch_and_a_waiter_report_a_lost_quorum_and_continue_where_they_were",
    "test_outages.py::test_a_watch_and_a_limiter_leave_a_node_that_is_not_ready",
    "test_credentials.py::test_a_watch_reports_its_expired_certificate_and_continues_with_the_renewed_one",
    "test_credentials.py::test_a_relative_directory_stays_the_same_after_a_change_of_the_working_directory",
    "test_django_cache.py::test_set_many_says_whether_it_has_written_a_part",
    "test_celery.py::test_a_worker_that_has_lost_its_lease_reconnects_and_later_stops_quietly",
    "test_celery.py::test_a_worker_that_starts_on_a_full_disk_waits_without_reconnecting",
    "test_celery.py::test_a_producer_does_not_wait_for_a_full_disk",
    "test_celery.py::test_a_result_reaches_its_caller_although_the_search_for_dropped_ones_fails",
    "test_celery_room.py::test_long_chains_hold_back_no_later_task_while_the_store_has_room",
    "test_celery_room.py::test_a_link_is_not_as_old_as_its_parent_while_the_store_has_room",
    "test_celery_room.py::test_chains_with_one_due_time_do_not_fill_the_store",
    "test_celery_room.py::test_waiting_links_leave_room_for_the_groups_of_prefetched_tasks",
    "test_celery_room.py::test_small_links_do_not_hold_many_chords_open",
    "test_celery_room.py::test_fresh_results_leave_room_for_the_writes_of_the_application",
    "test_registry.py::test_an_expired_instance_returns_when_its_quota_has_room_again",
    "test_registry.py::test_a_registration_does_not_take_its_earlier_lease_in_a_backup_for_a_replacement",
    "test_registry.py::test_a_registration_outlasts_its_predecessor_in_a_backup",
    "test_registry.py::test_an_observer_continues_in_an_empty_store",
    "test_registry.py::test_an_observer_continues_in_a_store_with_a_higher_revision",
    "test_registry.py::test_an_observer_whose_polls_are_refused_warns_and_reads_no_list",
    "test_credentials.py::test_a_token_file_is_read_as_the_command_line_reads_it",
    "test_servers.py::test_an_endpoint_without_a_scheme_uses_tls_if_certificates_are_given",
    "test_servers.py::test_no_endpoint_is_plain_if_certificates_are_given",
]
# The exit codes of pytest. Any other one means that it has not found or not imported the test.
OUTCOMES = {0: "passed", 1: "failed"}
# Most tests wait, for example for the end of a lease.
TESTS_AT_ONCE = 3


def all_tests() -> list[str]:
    tests = list(PYTHON_TESTS)
    for file in sorted(FOLDER.glob("test_*.py")):
        names = re.findall(r"^(?:async )?def (test_\w+)", file.read_text(), re.MULTILINE)
        if not names:
            sys.exit(f"{file} has no function whose name begins with `test_`")
        tests += [f"{file.name}::{name}" for name in names]
    return tests


def install_tools(folder: Path) -> Path:
    """Returns an interpreter that has the tools of the tests, and neither the package nor the program."""
    subprocess.run([sys.executable, "-m", "venv", folder], check=True)
    python = folder / "bin/python"
    pip = [python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-compile"]
    subprocess.run([*pip, "--requirement", CHECKOUT / "python/requirements-test.txt"], check=True)
    return python


def assemble(folder: Path, checkout: Path, program: Path) -> None:
    """Puts the package, the program and the manual of one release beside the present tests."""
    shutil.copytree(checkout / "python/src", folder / "src")
    shutil.copy(checkout / "python/pyproject.toml", folder)
    (folder / "docs").symlink_to((checkout / "docs").resolve(strict=True))
    (folder / "bin").mkdir()
    (folder / "bin/concord").symlink_to(program.resolve(strict=True))
    shutil.copytree(CHECKOUT / "python/tests", folder / "tests", ignore=shutil.ignore_patterns("__pycache__"))
    for file in FOLDER.glob("*.py"):
        if (folder / "tests" / file.name).exists():
            sys.exit(f"{file} would replace a file of python/tests: give it another name")
        shutil.copy(file, folder / "tests")


def run_test(python: Path, folder: Path, test: str) -> str:
    """Gives the test a pytest of its own, because a file that cannot be imported ends the whole run."""
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "PYTEST"))}
    variables["PATH"] = f"{folder / 'bin'}{os.pathsep}{os.environ['PATH']}"
    command = [python, "-m", "pytest", "--quiet", "--basetemp", tempfile.mkdtemp(dir=folder), f"tests/{test}"]
    with (folder / f"{test}.log").open("w") as log:
        status = subprocess.call(command, cwd=folder, env=variables, stdout=log, stderr=log)
    return OUTCOMES.get(status, "not run")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old_checkout", type=Path)
    parser.add_argument("old_program", type=Path)
    parser.add_argument("program", type=Path)
    parser.add_argument("--only", default="", metavar="TEXT", help="run the tests whose names contain this text")
    options = parser.parse_args()
    tests = [test for test in all_tests() if options.only in test]
    if not tests:
        parser.error(f"no test has `{options.only}` in its name")

    work = Path(tempfile.mkdtemp())
    assemble(work / "old", options.old_checkout, options.old_program)
    assemble(work / "new", CHECKOUT, options.program)
    python = install_tools(work / "tools")
    failures = []
    print(f"{'previous':9} {'new':9} test", flush=True)
    with ThreadPoolExecutor(TESTS_AT_ONCE) as pool:
        runs = [[pool.submit(run_test, python, work / name, test) for name in ("old", "new")] for test in tests]
        for test, (old, new) in zip(tests, runs, strict=True):
            print(f"{old.result():9} {new.result():9} {test}", flush=True)
            if new.result() != "passed":
                kind = "regression" if old.result() == "passed" else "passes with neither release"
                failures.append(f"{kind}: {test}")
    if failures:
        sys.exit("\n".join([*failures, f"the logs are in {work / 'old'} and {work / 'new'}"]))
    shutil.rmtree(work)


if __name__ == "__main__":
    main()
