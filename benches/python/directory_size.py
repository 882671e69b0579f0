"""Measures the directory of one node beside a file of SQLite: `python benches/python/directory_size.py PROGRAM`.

Each store is filled, overwritten ten times, and emptied, with values that do not compress. After each phase the node
rests, and is killed and started again. The exit code is 1 if a figure misses its target. It needs Linux.
"""

import argparse
import contextlib
import http.client
import json
import os
import socket
import sqlite3
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

MB = 1_000_000
MIB = 1 << 20
OVERWRITES = 10
# A directory rests if its node has written nothing for this time. It must do so within a minute.
QUIET_SECONDS = 6
REST_SECONDS_MAX = 60


def directory_bytes(directory: Path) -> int:
    total = 0
    for folder, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += Path(folder, name).stat().st_size
    return total


class Node:
    """A node with the default settings, except those in `variables`."""

    def __init__(self, program: Path, directory: Path, variables: dict[str, str]) -> None:
        self.program, self.directory, self.variables = program, directory, variables
        self.start()

    def start(self) -> None:
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            port = probe.getsockname()[1]
        variables = {"CONCORD_DATA_DIR": str(self.directory), "CONCORD_HTTP_LISTEN": f"127.0.0.1:{port}"}
        self.process = subprocess.Popen(
            [self.program, "start"],
            env={"CONCORD_LOGGING_FILTER": "error", **variables, **self.variables},
            stdout=subprocess.DEVNULL,
        )
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=120)
        while self.process.poll() is None:
            with contextlib.suppress(OSError):
                if self.status()["ready"]:
                    return
            self.connection.close()
            time.sleep(0.05)
        raise RuntimeError("the node has ended")

    def kill(self) -> None:
        self.connection.close()
        self.process.kill()
        self.process.wait()

    def send(self, method: str, path: str, body: bytes | None = None) -> bytes:
        headers = {"content-type": "application/octet-stream"} if body else {}
        self.connection.request(method, f"/api/v1/{path}", body, headers)
        response = self.connection.getresponse()
        content = response.read()
        if response.status >= 300:
            raise OSError(f"{method} {path}: {content[:300]!r}")
        return content

    def status(self) -> dict[str, Any]:
        return dict(json.loads(self.send("GET", "status"))["data"])

    def state_bytes(self) -> int:
        storage = self.status()["storage"]
        return int(storage["bytes"] + storage["history_bytes"])

    def counter(self, name: str) -> int:
        """Returns the bytes that the process has read (`rchar`) or written (`wchar`)."""
        lines = Path(f"/proc/{self.process.pid}/io").read_text().splitlines()
        return int(dict(line.split(": ") for line in lines)[name])

    def rest(self) -> None:
        self.connection.close()
        began = changed = time.monotonic()
        files = None
        while time.monotonic() < min(changed + QUIET_SECONDS, began + REST_SECONDS_MAX):
            time.sleep(0.2)
            now = (directory_bytes(self.directory), self.counter("wchar") // 4096)
            if now != files:
                files, changed = now, time.monotonic()


@contextlib.contextmanager
def sampled(directory: Path) -> Iterator[list[int]]:
    """Collects the sizes of a directory."""
    sizes, ended = [directory_bytes(directory)], threading.Event()

    def sample() -> None:
        while not ended.wait(0.02):
            sizes.append(directory_bytes(directory))

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield sizes
    finally:
        ended.set()
        thread.join()


class Run:
    """The same writes to a node and to SQLite."""

    def __init__(self, node: Node, root: Path, keys: int, value_bytes: int) -> None:
        self.node, self.keys, self.value_bytes = node, [f"k{key:031}" for key in range(keys)], value_bytes
        self.sqlite_directory = root / "sqlite"
        self.sqlite_directory.mkdir()
        self.sqlite = sqlite3.connect(self.sqlite_directory / "data.db")
        self.sqlite.execute("pragma journal_mode = wal")
        self.sqlite.execute("pragma synchronous = full")
        self.sqlite.execute("create table kv (key text primary key, value blob)")
        self.missed: list[str] = []

    def check(self, what: str, found: float, target: float) -> None:
        if found > target:
            self.missed.append(f"{what}: {found:.0f} exceeds {target:.0f}")

    def write(self, rounds: int) -> None:
        node, times = self.node, []
        written, state = node.counter("wchar"), node.state_bytes()
        with sampled(node.directory) as sizes:
            for key in self.keys * rounds:
                value, began = os.urandom(self.value_bytes), time.perf_counter()
                node.send("PUT", f"kv/{key}", value)
                times.append(time.perf_counter() - began)
            state = max(state, node.state_bytes())
            node.rest()
        factor = (node.counter("wchar") - written) / (len(times) * self.value_bytes)
        print(
            f"  peak {max(sizes) / MIB:.0f} MiB, {factor:.1f} bytes written for each byte,"
            f" {len(times) / sum(times):.0f} puts/s, slowest put {max(times) * 1000:.0f} ms"
        )
        self.check("peak", max(sizes), 4 * state + 32 * MIB)
        if rounds > 1 and len(self.keys) * self.value_bytes == 40 * MB:
            self.check("bytes written for 100 bytes", factor * 100, 400)
        for key in self.keys * rounds:
            with self.sqlite:
                self.sqlite.execute("replace into kv values (?, ?)", (key, os.urandom(self.value_bytes)))

    def empty(self) -> None:
        """The compaction stands for the hour after which the history expires."""
        for key in self.keys:
            self.node.send("DELETE", f"kv/{key}")
        self.node.send("POST", "cluster/compact")
        self.node.rest()
        with self.sqlite:
            self.sqlite.execute("delete from kv")

    def report(self, phase: str, keys: int) -> None:
        node = self.node
        state, size = node.state_bytes(), directory_bytes(node.directory)
        node.kill()
        node.start()
        read = node.counter("rchar")
        if node.status()["storage"]["keys"] != keys:
            raise RuntimeError("the node has lost keys")
        print(
            f"  {phase}: state {state / MIB:.0f} MiB, directory {size / MIB:.0f} MiB,"
            f" a start reads {read / MIB:.0f} MiB, SQLite {directory_bytes(self.sqlite_directory) / MIB:.0f} MiB",
            flush=True,
        )
        self.check(f"{phase}, directory", size, 2.5 * state + 16 * MIB)
        self.check(f"{phase}, start", read, 2.5 * state + 16 * MIB)

    def all_phases(self) -> None:
        self.write(1)
        self.report("filled", len(self.keys))
        self.write(OVERWRITES)
        self.report("overwritten", len(self.keys))
        self.empty()
        self.report("emptied", 0)
        self.sqlite.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("--store-mb", type=int, nargs="+", default=[1, 40, 400])
    parser.add_argument("--value-bytes", type=int, default=100_000)
    parser.add_argument("--keep-history", help="the setting cluster.keep_history, such as '10 revisions'")
    options = parser.parse_args()
    variables = {"CONCORD_CLUSTER_KEEP_HISTORY": options.keep_history} if options.keep_history else {}
    missed = []
    for store_mb in options.store_mb:
        print(f"{store_mb} MB")
        with tempfile.TemporaryDirectory() as temporary, contextlib.ExitStack() as stack:
            node = Node(options.program.resolve(), Path(temporary, "concord"), variables)
            stack.callback(node.kill)
            run = Run(node, Path(temporary), store_mb * MB // options.value_bytes, options.value_bytes)
            run.all_phases()
            missed += [f"{store_mb} MB, {miss}" for miss in run.missed]
    sys.exit("\n".join(missed) or None)


if __name__ == "__main__":
    main()
