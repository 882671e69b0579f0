"""Runs the suites of kombu, Celery and Django's cache. What passes on Redis must pass on Concord. `run` starts it."""

import argparse
import collections
import importlib.metadata
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import servers
from suite_results import Results

HERE = Path(__file__).parent
ISOLATED_PYTHON = [HERE / "isolated", sys.executable]
# The first file needs Azure's libraries, and tests only that backend.
ARGUMENTS = {
    "celery": ["--ignore=t/integration/test_backend.py", "t/integration"],
    "kombu": ["t/integration/test_any_broker.py"],
}


def fetch(package):
    """Unpacks the source of the installed version, without the package itself, and returns its directory."""
    version = importlib.metadata.version(package)
    top = Path(f"{package}-{version}").resolve()
    if not top.exists():
        download = ["download", "--quiet", "--no-deps", "--no-binary", package, f"{package}=={version}"]
        subprocess.run([sys.executable, "-m", "pip", *download], check=True)
        with tarfile.open(f"{top}.tar.gz") as archive:
            members = [one for one in archive if not f"{one.name}/".startswith(f"{top.name}/{package}/")]
            archive.extractall(members=members, filter="data")
    return top


def lift_skips(source):
    """Lets the tests run on Concord that Celery skips for all result backends but Redis."""
    for file in (source / "t/integration").glob("test_*.py"):
        text = file.read_text()
        condition = r"""((?:\.result_backend|not url)\.startswith)\((?:['"]redis['"]|\(('redis', 'rpc')\))\)"""
        lifted = re.sub(condition, lambda found: f"{found[1]}(('concord', {found[2] or repr('redis')}))", text)
        if lifted != text:
            file.write_text(lifted)


class Suite:
    """One suite for pytest, on one store."""

    def __init__(self, name, source, store, options):
        self.name = name
        self.source = source
        self.store = store
        self.options = options
        self.results = Results(Path("results", store, name).resolve())

    def pytest(self, arguments, log):
        """Runs pytest with stores of its own, and ends it if it prints nothing for too long."""
        command = [*ISOLATED_PYTHON, "-u", "-m", "pytest", "-p", "suite_plugin", "-p", "celery.contrib.pytest"]
        command += ["-p", "no:cacheprovider", "--tb=short", "--disable-warnings", f"--timeout={self.options.timeout}"]
        command += ["-o", "python_classes=test_*"]
        with tempfile.TemporaryDirectory(dir=Path.cwd()) as scratch, log.open("w") as output:
            variables = {"SUITE_STORE": self.store, "SUITE_RESULTS": self.results.directory, "SUITE_SCRATCH": scratch}
            # Some tests read the worker's log.
            variables["WORKER_LOGLEVEL"] = "INFO"
            process = subprocess.Popen(
                [*command, f"--basetemp={scratch}/tmp", *arguments],
                cwd=self.source,
                env=os.environ | variables,
                stdout=output,
                stderr=output,
            )
            while process.poll() is None:
                if time.time() - log.stat().st_mtime > 2 * self.options.timeout:
                    process.kill()
                time.sleep(0.5)
            if (server_log := Path(scratch, "concord/concord.log")).exists():
                shutil.copy(server_log, log.with_suffix(".concord.log"))
        return process.returncode

    def collect(self):
        log = self.results.directory / "collection.log"
        status = self.pytest(["--collect-only", "--quiet", "-k", self.options.k, *ARGUMENTS[self.name]], log)
        # With status 5, the selection is empty.
        assert status in (0, 5), f"cannot collect the tests: see {log}"
        return [line for line in log.read_text().splitlines() if re.match(r"t/\S+::", line)]

    def run_shard(self, name, tests):
        """Continues in a new process after a test that has ended its own."""
        while tests:
            log = self.results.directory / f"shard-{name}-{len(tests)}.log"
            self.pytest(["--verbose", *tests], log)
            left = [test for test in tests if self.results.outcome(test) is None]
            assert left != tests, f"no test has run: see {log}"
            tests = left

    def run(self, tests):
        """Celery's own runs repeat a test that fails, so this does too."""
        for attempt in range(self.options.attempts):
            if attempt:
                tests = [test for test in tests if self.results.outcome(test) == "failed"]
                for test in tests:
                    self.results.set_aside(test)
            count = self.options.processes if self.name == "celery" else 1
            names = [f"{attempt}-{number}" for number in range(count)]
            with ThreadPoolExecutor(count) as threads:
                list(threads.map(self.run_shard, names, [tests[number::count] for number in range(count)]))

    def summarize(self, tests):
        counts = collections.Counter(self.results.outcome(test) or "not run" for test in tests)
        print(f"{self.name} on {self.store}: {dict(counts)} of {len(tests)}", flush=True)
        for test in tests:
            if self.results.outcome(test) == "passed" and self.results.has_failed_earlier(test):
                print(f"  passed only when repeated: {test}")


def is_exception(test):
    exceptions = tomllib.loads((HERE / "exceptions.toml").read_text())["exception"]
    name = test.removeprefix("t/integration/").partition("[")[0]
    return any(name in exception["tests"] for exception in exceptions)


def compare(name, source, options):
    """Returns the number of selected tests, and the faults. It reuses the results that Redis already has."""
    redis, concord = (Suite(name, source, store, options) for store in servers.STORES)
    tests = redis.collect()
    redis.run([test for test in tests if redis.results.outcome(test) is None])
    redis.summarize(tests)
    if options.only_redis:
        return len(tests), []
    passing = [test for test in tests if redis.results.outcome(test) == "passed"]
    required = [test for test in passing if not is_exception(test)]
    chosen = tests if options.all else required
    if options.failed:
        chosen = [test for test in chosen if concord.results.outcome(test) != "passed"]
    for test in chosen:
        concord.results.forget(test)
    concord.run(chosen)
    concord.summarize(tests if options.all else required)
    print(f"  exceptions: {len(passing) - len(required)}")
    faults = [test for test in required if concord.results.outcome(test) != "passed"]
    return len(tests), [f"{test}: see {concord.results.path(test)}" for test in faults]


def run_kombu(options):
    source = fetch("kombu")
    shutil.copy(HERE / "kombu_suite.py", source / ARGUMENTS["kombu"][0])
    return compare("kombu", source, options)


def run_celery(options):
    source = fetch("celery")
    lift_skips(source)
    return compare("celery", source, options)


def run_django(options):
    """All of these tests pass on Redis, so they run only on Concord, and only as a whole."""
    if options.only_redis or options.k:
        return 0, []
    source = fetch("django")
    with tempfile.TemporaryDirectory(dir=Path.cwd()) as scratch:
        command = [*ISOLATED_PYTHON, HERE / "django_cache_suite.py", source, servers.concord_uri(f"{scratch}/concord")]
        status = subprocess.run(command, timeout=10 * options.timeout).returncode
    return 1, ["Django's tests of caches"] if status else []


def main():
    suites = {"kombu": run_kombu, "django": run_django, "celery": run_celery}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--suite", choices=suites, action="append")
    parser.add_argument("-k", default="", metavar="EXPRESSION", help="selects tests of kombu and Celery, as in pytest")
    parser.add_argument("--failed", action="store_true", help="leaves out the tests that have passed on Concord")
    parser.add_argument("--all", action="store_true", help="adds the exceptions, and what does not pass on Redis")
    parser.add_argument("--only-redis", action="store_true")
    parser.add_argument("--processes", type=int, default=6)
    parser.add_argument("--attempts", type=int, default=3)
    # One of Celery's tests waits for 147 seconds on any store.
    parser.add_argument("--timeout", type=int, default=240, help="the seconds for one test")
    options = parser.parse_args()
    counts, faults = zip(*(suites[name](options) for name in options.suite or suites), strict=True)
    if not any(counts):
        sys.exit("no test is selected")
    if any(faults):
        sys.exit("\n".join(["These pass on Redis, and not on Concord:", *sum(faults, [])]))


if __name__ == "__main__":
    main()
