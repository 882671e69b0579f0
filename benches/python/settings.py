"""Measures `concord run` and `concord mirror`: `python benches/python/settings.py PROGRAM`.

The settings are under two prefixes of one node. It needs Linux.
"""

import argparse
import contextlib
import json
import os
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from cluster_life import LIMIT_S, Node, cluster, wait

PREFIXES = ["--prefix", "shared/", "--prefix", "web/"]
BULK_KEYS_MAX = 500
Settings = dict[str, str]


def fill(node: Node, count: int) -> Settings:
    """Each prefix gets half of the settings."""
    settings = {f"setting_{number}": f"value-{number}" for number in range(count)}
    items = [
        {"key": f"{'web' if number % 2 else 'shared'}/{name}", "value": value}
        for number, (name, value) in enumerate(settings.items())
    ]
    for first in range(0, count, BULK_KEYS_MAX):
        node.data("POST", "/kv/bulk", {"operations": items[first : first + BULK_KEYS_MAX]})
    return settings


def seconds_of_start(command: list[str], environment: Settings, variables: Settings) -> float:
    """The command prints its environment, which must have the variables."""
    began = time.perf_counter()
    ended = subprocess.run(command, env=environment, check=True, stdout=subprocess.PIPE, text=True, timeout=LIMIT_S)
    seconds = time.perf_counter() - began
    if not {f"{name}={value}" for name, value in variables.items()} <= set(ended.stdout.splitlines()):
        sys.exit("the command has not got all settings")
    return seconds


def added_to_start(program: str, environment: Settings, settings: Settings, rounds: int) -> list[float]:
    """Compares `run` with a direct start that has the same variables."""
    variables = {name.upper(): value for name, value in settings.items()}
    env = shutil.which("env") or sys.exit("env is not on the PATH")
    return [
        seconds_of_start([program, "run", *PREFIXES, "--", env], environment, variables)
        - seconds_of_start([env], environment | variables, variables)
        for _ in range(rounds)
    ]


@contextlib.contextmanager
def mirror(program: str, environment: Settings, file: Path) -> Iterator[int]:
    """Yields the id of the process, once the file exists."""
    with subprocess.Popen([program, "mirror", file, *PREFIXES], env=environment, stdout=subprocess.DEVNULL) as process:
        try:
            wait("the file exists", lambda: file.exists() or process.poll() is not None)
            if process.poll() is not None:
                sys.exit(f"mirror has exited with {process.returncode}")
            yield process.pid
        finally:
            process.kill()


def identity(file: Path) -> tuple[int, int]:
    status = file.stat()
    return status.st_ino, status.st_mtime_ns


def seconds_to_file(node: Node, file: Path, settings: Settings, value: str) -> float:
    """Counts from before the put until the file is replaced."""
    # After a pause, this is a lone change. It comes at any time between two reports of the other prefix's watch.
    time.sleep(0.2 + random.random() / 4)
    old = identity(file)
    began = time.perf_counter()
    node.data("PUT", "/kv/web%2Fsetting_1", {"value": value})
    while identity(file) == old and time.perf_counter() - began < LIMIT_S:
        time.sleep(0.0005)
    seconds = time.perf_counter() - began
    if json.loads(file.read_text()) != settings | {"setting_1": value}:
        sys.exit("the file does not have the settings")
    return seconds


def number_in(process: int, file: str, field: str) -> int:
    lines = Path(f"/proc/{process}/{file}").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"{field}:"))


def print_idle(process: int, file: Path, seconds: float) -> None:
    # The last change may still sync its folder.
    time.sleep(0.5)
    old = identity(file)
    before = number_in(process, "io", "write_bytes")
    time.sleep(seconds)
    written = number_in(process, "io", "write_bytes") - before
    state = "unchanged" if identity(file) == old else "REPLACED"
    print(f"  idle for {seconds:g} s: {written} bytes written to disk, file {state}")
    now, peak = (number_in(process, "status", field) / 1024 for field in ("VmRSS", "VmHWM"))
    private = number_in(process, "status", "RssAnon") / 1024
    print(f"  memory of mirror: {now:.1f} MiB, of which {private:.1f} MiB are private, at most {peak:.1f} MiB")


def print_times(what: str, seconds: list[float]) -> None:
    print(f"  {what}: median {statistics.median(seconds) * 1000:.1f} ms, highest {max(seconds) * 1000:.1f} ms")


def measure(program: str, count: int, rounds: int, idle_seconds: float) -> None:
    print(f"{count} settings")
    with cluster(program, 1, {}) as (node,), tempfile.TemporaryDirectory() as directory:
        settings = fill(node, count)
        # The folder keeps the contexts of the user out.
        environment = {"CONCORD_ENDPOINTS": f"127.0.0.1:{node.port}", "XDG_CONFIG_HOME": directory}
        print_times("run adds to a start", added_to_start(program, environment, settings, rounds))
        file = Path(directory, "settings.json")
        with mirror(program, environment, file) as process:
            times = [seconds_to_file(node, file, settings, f"new-{number}") for number in range(rounds)]
            print_times("from a change to the file", times)
            print_idle(process, file, idle_seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=os.path.abspath)
    parser.add_argument("--settings", type=int, nargs="+", default=[100, 10_000])
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--idle-seconds", type=float, default=10)
    options = parser.parse_args()
    if options.rounds < 1 or min(options.settings) < 2:
        parser.error("--rounds must be at least 1, and --settings at least 2")
    for count in options.settings:
        measure(options.program, count, options.rounds, options.idle_seconds)


if __name__ == "__main__":
    main()
