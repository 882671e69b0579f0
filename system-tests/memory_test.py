#!/usr/bin/env python3
"""Checks that three nodes with full stores survive large requests, a slow bucket, files in memory and large indexes:

    system-tests/memory_test.py PROGRAM [MIB ...] [--only PART]

Each node runs in a cgroup with that much memory: 256, 512 and 2048 MiB by default. The test makes these cgroups below
its own, or below `--parent`, and removes them. With `--data-limit`, it uses RLIMIT_DATA and needs no rights.
The part `bucket` starts `minio` from PATH.

A wait lasts as long as the nodes make progress, so a slow program or a busy machine only makes the test longer.
"""

import argparse
import asyncio
import collections
import contextlib
import http.client
import json
import os
import pathlib
import resource
import secrets
import select
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from diskless.bucket import Bucket
from diskless.relay import Relay

MIB = 1 << 20
READERS = 500
# 500 values of this size are the largest request body.
VALUE_BYTES = 128 << 10
# A wait fails after this time without progress.
STALL_S = 300
# It also fails if the nodes have read and written this multiple of their memory, because they then work in a circle.
WORK_MAX = 50
TEXT = ("A line that compresses well. " * 7_000)[:200_000].encode()
SETTINGS = {
    "CONCORD_PEERS_SECRET": secrets.token_hex(),
    "CONCORD_REQUEST_TIMEOUT": "240s",
    # A build without optimization is busy for seconds with one large request.
    "CONCORD_TIMING_ELECTION_MIN": "5s",
    "CONCORD_TIMING_ELECTION_MAX": "10s",
    # A follower that was away needs a snapshot.
    "CONCORD_SNAPSHOT_LOG_ENTRIES_KEPT": "0",
}


def own_cgroup() -> pathlib.Path:
    """Returns the cgroup that limits the memory of this process."""
    groups = dict(line.split(":", 2)[1:] for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines())
    if "memory" in groups:
        return pathlib.Path("/sys/fs/cgroup/memory" + groups["memory"])
    return pathlib.Path("/sys/fs/cgroup" + groups[""])


@contextlib.contextmanager
def cgroup(parent: pathlib.Path, limit: int) -> Iterator[pathlib.Path]:
    """Makes a cgroup without swap, in version 1 or 2."""
    path = pathlib.Path(tempfile.mkdtemp(prefix="concord-memory-", dir=parent))
    try:
        first = {"memory.limit_in_bytes": limit, "memory.swappiness": 0}
        files = {
            name: value
            for name, value in (first | {"memory.max": limit, "memory.swap.max": 0}).items()
            if (path / name).exists()
        }
        assert files, f"{parent} gives its children no memory controller: name another cgroup with --parent"
        for name, value in files.items():
            (path / name).write_text(str(value))
        yield path
    finally:
        path.rmdir()


class Progress:
    """Follows what the nodes do. Work on the store reads or writes files, or changes the size of a process."""

    def __init__(self, memory: int) -> None:
        self.memory = memory
        self.nodes: list[Node] = []

    def look(self) -> tuple[int, int]:
        """Returns the MiB that the nodes have read and written, and their size in steps of 8 MiB."""
        moved = size = 0
        for node in self.nodes:
            # A node that has ended makes no progress.
            with contextlib.suppress(OSError, StopIteration):
                moved += node.figure("rchar", "io") + node.figure("wchar", "io")
                size += node.figure("RssAnon")
        return moved // MIB, size >> 13

    def wait(self, what: str, condition: Callable[[], Any]) -> Any:
        """Returns the first true result of a condition."""
        seen: dict[tuple[int, int], float] = {}
        while not (result := condition()):
            seen.setdefault(figures := self.look(), time.monotonic())
            assert time.monotonic() - max(seen.values()) < STALL_S, f"no progress for {STALL_S} s: {what}"
            assert (figures[0] - min(seen)[0]) * MIB < WORK_MAX * self.memory, f"endless work: {what}"
            time.sleep(0.5)
        return result


class Node:
    """A process, which `limit` restricts before it runs the program."""

    def __init__(
        self, program: str, directory: pathlib.Path, ports: list[int], limit: pathlib.Path | int, progress: Progress
    ) -> None:
        self.program, self.directory, self.limit, self.progress = program, directory, limit, progress
        self.http, self.etcd, self.peer = ports
        self.log = directory.with_suffix(".log")
        self.settings: dict[str, str] = {}

    def start(self, seeds: list[int]) -> None:
        env = (
            SETTINGS
            | self.settings
            | {
                "CONCORD_ETCD_LISTEN": f"127.0.0.1:{self.etcd}",
                "CONCORD_PEERS_LISTEN": f"127.0.0.1:{self.peer}",
                "CONCORD_PEERS_SEEDS": ",".join(f"127.0.0.1:{port}" for port in seeds),
            }
        )
        if isinstance(self.limit, int):
            limited = ["prlimit", f"--data={self.limit}"]
        else:
            limited = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.limit / "cgroup.procs")]
        words = [*limited, self.program, "start", "--data-dir", str(self.directory), "--http", f"127.0.0.1:{self.http}"]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(words, env=env | {"PATH": os.environ["PATH"]}, stdout=log, stderr=log)
        self.progress.nodes.append(self)

    def kill(self) -> None:
        self.process.kill()
        if self in self.progress.nodes:
            self.progress.nodes.remove(self)
        self.process.wait()

    def send(self, method: str, path: str, body: bytes | dict[str, Any] | None = None) -> dict[str, Any]:
        """Returns the data of an answer, or its error. A large answer is only read."""
        kind = "application/json" if isinstance(body, dict) else "text/plain"
        if isinstance(body, bytes) and not body.isascii():
            kind = "application/octet-stream"
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.http, timeout=STALL_S)) as connection:
            connection.request(
                method, "/api/v1" + path, json.dumps(body) if isinstance(body, dict) else body, {"content-type": kind}
            )
            self.progress.wait(f"{method} {path}", lambda: select.select([connection.sock], [], [], 1)[0])
            text = connection.getresponse().read()
        answer = json.loads(text) if len(text) < 4 * MIB else {"data": {}}
        return answer["data"] if "data" in answer else answer.get("error", answer)

    def status(self) -> dict[str, Any]:
        try:
            return self.send("GET", "/status")
        except OSError:
            assert self.process.poll() is None, f"{self.directory.name} has ended with {self.process.returncode}"
            return {}

    def metric(self, name: str) -> float:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.http, timeout=STALL_S)) as connection:
            connection.request("GET", "/metrics")
            lines = connection.getresponse().read().decode().splitlines()
        return next(float(line.split()[-1]) for line in lines if line.startswith(f"concord_{name} "))

    def peak_mib(self) -> int:
        """Returns the most memory so far, without the pages of the program, which the system can reclaim."""
        return (self.figure("VmHWM") - self.figure("RssFile")) >> 10

    def figure(self, name: str, file: str = "status") -> int:
        lines = pathlib.Path(f"/proc/{self.process.pid}/{file}").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith(name + ":"))


class Trial:
    """Large requests, with the data directories on a disk."""

    def __init__(self, nodes: list[Node], progress: Progress) -> None:
        self.nodes, self.memory, self.wait, self.keys = nodes, progress.memory, progress.wait, 0
        self.seeds = [node.peer for node in nodes]

    def prepare(self, stack: contextlib.ExitStack, work: pathlib.Path) -> None:
        """Sets up what the nodes need. `stack` ends after them."""

    def steps(self) -> list[Callable[[], str]]:
        writes = [self.begin, self.restart, self.largest_requests, self.restore, self.overwrites, self.catch_up]
        return [*writes, self.readers, self.watchers]

    def leader(self) -> Node:
        def leading() -> Node | None:
            return next(
                (node for node in self.nodes if node.process.poll() is None and node.status().get("role") == "leader"),
                None,
            )

        return self.wait("a leader", leading)

    def size(self) -> dict[str, Any]:
        return self.leader().status()["storage"]["size"]

    def put(self, node: Node, key: str, size: int = VALUE_BYTES) -> dict[str, Any]:
        return node.send("PUT", f"/kv/{key}?compress=false", secrets.token_hex(size // 2).encode())

    def fill(self) -> str:
        leader = self.leader()
        with ThreadPoolExecutor(4) as pool:
            while True:
                answers = list(
                    pool.map(lambda number: self.put(leader, f"data:{number}"), range(self.keys, self.keys + 16))
                )
                if errors := {answer["code"] for answer in answers if "code" in answer}:
                    assert errors == {"quota_exceeded"}, answers
                    return f"{self.size()['data_bytes'] // MIB} MiB of data"
                self.keys += 16

    def largest_write(self) -> int:
        """Returns the size that the nodes permit now. Each refusal names a smaller limit."""
        size = 16 * MIB
        while "code" in (answer := self.put(self.leader(), "large", size)):
            size = answer["details"]["limit_bytes"] - 1_000
        return size

    def start(self) -> int:
        """Returns the limit of the store."""
        for node in self.nodes:
            node.start(self.seeds)
        return self.wait("the limit", lambda: self.size().get("limit_bytes"))

    def restart(self) -> str:
        revision = self.leader().status()["revision"]
        for node in self.nodes:
            node.kill()
        self.start()
        self.wait("the data", lambda: all(node.status().get("revision", 0) >= revision for node in self.nodes))
        return "all nodes were killed, and have their data again"

    def begin(self) -> str:
        limit = self.start()
        assert limit // MIB == (self.memory // MIB - 128) // 3 * 3 // 2, limit
        assert "code" not in self.leader().send("PUT", "/kv/text", TEXT)
        self.largest_write()
        return self.fill()

    def largest_requests(self) -> str:
        size = self.largest_write()
        self.fill()
        count, leader = min(500, self.keys), self.leader()

        def bulk(node: Node) -> dict[str, Any]:
            items = [{"key": f"data:{number}", "value": "x" * (VALUE_BYTES - 2)} for number in range(count)]
            return node.send("POST", "/kv/bulk?compress=false", {"operations": items})

        while "code" in (answer := bulk(leader)):
            count = answer["details"]["limit_bytes"] // (VALUE_BYTES + 100)
        outcomes: collections.Counter[str] = collections.Counter()
        with ThreadPoolExecutor(3) as pool:
            for write in [lambda node: self.put(node, "large", size), bulk] * 2:
                outcomes.update(answer.get("code", "ok") for answer in pool.map(write, self.nodes))
        assert outcomes["ok"] and set(outcomes) <= {"ok", "overloaded"}, outcomes
        keys = min(500, self.keys)
        while "code" in (
            answer := leader.send("POST", "/kv/bulk/get", {"keys": [f"data:{number}" for number in range(keys)]})
        ):
            assert answer["code"] == "batch_too_large", answer
            keys -= keys // 20
        return f"MiB in a value {size / MIB:.0f}, in a write {count // 8}, in a read {keys // 8}; {dict(outcomes)}"

    def restore(self) -> str:
        self.fill()
        leader = self.leader()
        name = leader.send("POST", "/backups")["name"]
        refused = leader.send("POST", f"/backups/{name}/restore", {})
        assert refused.get("code") == "quota_exceeded" and "--data-dir" in refused["message"], refused
        return "a backup is made, and its restore is refused"

    def overwrites(self) -> str:
        """Snapshots and backups read the keys in order. So they keep most if the last keys are replaced first."""
        keys = sorted((f"data:{number}" for number in range(self.keys)), reverse=True)
        leader = self.leader()
        with ThreadPoolExecutor(8) as pool:
            snapshots = [pool.submit(node.send, "POST", "/cluster/snapshot") for node in self.nodes]
            backup = pool.submit(leader.send, "POST", "/backups")
            for answer in pool.map(lambda key: self.put(leader, key, VALUE_BYTES - 2), keys):
                assert "code" not in answer, answer
        assert not any("code" in snapshot.result() for snapshot in snapshots), [it.result() for it in snapshots]
        assert (outcome := backup.result().get("code", "ok")) in {"ok", "overloaded"}, backup.result()
        return f"all values are replaced during snapshots and a backup, whose result is {outcome}"

    def catch_up(self) -> str:
        leader = self.leader()
        follower = next(node for node in self.nodes if node is not leader)
        follower.kill()
        for number in range(self.keys // 4):
            assert "code" not in (answer := self.put(leader, f"data:{number}", VALUE_BYTES - 2)), answer
        for node in self.nodes:
            if node is not follower:
                assert "code" not in (answer := node.send("POST", "/cluster/snapshot")), answer
                self.wait("a purged log", lambda node=node: (log := node.status()["log"])["purged"] == log["snapshot"])
        revision = leader.status()["revision"]
        follower.start(self.seeds)
        self.wait("the catch-up", lambda: follower.status().get("revision", 0) >= revision)
        assert "receiving a snapshot" in follower.log.read_text()
        return "a follower has installed a snapshot"

    def readers(self) -> str:
        node = self.leader()
        everything = b'{"key":"AA==","range_end":"AA==","limit":16}'
        requests = {
            "value": (node.http, request("GET /api/v1/kv/text")),
            "largest": (node.http, request("GET /api/v1/kv/large")),
            "scan": (node.http, request("GET /api/v1/kv?prefix=data:")),
            "range": (node.etcd, request("POST /v3/kv/range", everything)),
        }
        found = {name: asyncio.run(read_at_once(*target)) for name, target in requests.items()}
        assert all(statuses[200] and set(statuses) <= {200, 429, 503} for statuses in found.values()), found
        return ", ".join(f"{name} {dict(statuses)}" for name, statuses in found.items())

    def watchers(self) -> str:
        """Most watchers never read. One that reads must get every change."""
        node = self.leader()
        # The new values may compress less, and a full store would refuse them.
        assert "code" not in (answer := node.send("DELETE", "/kv/large")), answer
        kinds = [
            (node.etcd, request("POST /v3/watch", b'{"create_request":{"key":"dGV4dA=="}}')),
            (node.http, request("GET /api/v1/watch?key=text")),
        ]
        with contextlib.ExitStack() as stack:
            for port, text in kinds * (READERS // 2):
                paused = stack.enter_context(slow_socket())
                paused.settimeout(STALL_S)
                paused.connect(("127.0.0.1", port))
                paused.sendall(text)
                assert paused.recv(12).endswith(b"200")
            after = node.status()["revision"]
            written = [node.send("PUT", "/kv/text", b"%02d" % number + TEXT[2:])["revision"] for number in range(12)]
            seen: list[int] = []

            def has_all() -> bool:
                answer = node.send("GET", f"/watch?key=text&wait=10s&after={seen[-1] if seen else after}")
                assert answer.get("code", "overloaded") == "overloaded", answer
                seen.extend(event["mod_revision"] for event in answer.get("events", []))
                return seen == written

            self.wait("all changes", has_all)
        return f"{READERS} paused watchers"

    def run(self) -> None:
        for step in self.steps():
            began, outcome = time.monotonic(), step()
            assert "code" not in (answer := self.put(self.leader(), "data:0", VALUE_BYTES - 2)), answer
            for node in self.nodes:
                assert node.status(), f"{node.directory.name} does not answer"
                assert "code" not in (answer := node.send("GET", "/kv/data:0")), answer
            peaks, threads = (
                [node.peak_mib() for node in self.nodes],
                max(node.figure("Threads") for node in self.nodes),
            )
            print(f"{self.memory // MIB} MiB, {step.__name__}: {outcome}", flush=True)
            print(f"    {time.monotonic() - began:.0f} s, peaks of {peaks} MiB, {threads} threads", flush=True)


class RandomValues(Trial):
    """Its values do not compress, so its files are as large as they can be."""

    def put(self, node: Node, key: str, size: int = VALUE_BYTES) -> dict[str, Any]:
        return node.send("PUT", f"/kv/{key}?compress=false", secrets.token_bytes(size))

    def write_all(self) -> None:
        leader = self.leader()
        with ThreadPoolExecutor(4) as pool:
            for answer in pool.map(
                lambda number: self.put(leader, f"data:{number}", VALUE_BYTES - 2), range(self.keys)
            ):
                assert "code" not in answer, answer


class SlowBucket(RandomValues):
    """Backups and the archive go to a bucket that takes 3 MB/s on each connection."""

    def prepare(self, stack: contextlib.ExitStack, work: pathlib.Path) -> None:
        bucket = stack.enter_context(contextlib.closing(Bucket("minio", work)))
        bucket.create()
        relay = stack.enter_context(contextlib.closing(Relay(bucket.address, upload_bytes_per_s=3e6)))
        for node in self.nodes:
            node.settings = bucket.settings("memory") | {
                "CONCORD_BACKUP_S3_ENDPOINT": f"http://{relay.address}",
                "CONCORD_BACKUP_CONTINUOUS": "true",
                "CONCORD_BACKUP_ARCHIVE_CHECK_INTERVAL": "20s",
            }

    def steps(self) -> list[Callable[[], str]]:
        return [self.proof, self.backups, self.restart, self.no_proof]

    def proof(self) -> str:
        """The store has the size that capacity.md allows with an archive, and all the history that it can keep."""
        self.start()
        self.keys = (self.memory - 128 * MIB) // 3 // (VALUE_BYTES * 5 // 4 + 100)
        self.write_all()
        self.write_all()
        revision = self.leader().status()["revision"]
        self.wait("a proof", lambda: any(node.metric("archive_proven_revision") >= revision for node in self.nodes))
        return f"the archive of {self.size()['data_bytes'] // MIB} MiB of data is proven"

    def backups(self) -> str:
        filled, leader = self.fill(), self.leader()
        with ThreadPoolExecutor(1) as pool:
            backup = pool.submit(leader.send, "POST", "/backups")
            self.write_all()
        assert (outcome := backup.result().get("code", "ok")) in {"ok", "overloaded"}, backup.result()
        assert "code" not in (answer := leader.send("POST", "/backups")), answer
        return f"{filled}; a backup beside overwrites has the result {outcome}, and the next one is made"

    def no_proof(self) -> str:
        self.wait("a check", lambda: any(node.metric("archive_unreplayed") for node in self.nodes))
        assert not any(node.metric("archive_damaged") for node in self.nodes)
        report = json.dumps(self.leader().send("GET", "/cluster/health"))
        # The replay may give way to other work before it has reached the size of the store.
        assert "does not fit twice" in report or "requests needed the memory" in report, report
        assert "cannot be read back" not in report, report
        return "the archive of the full store is intact, and lacks only a replay"


class FilesInMemory(RandomValues):
    """The data directories are on tmpfs, so their files count against the cgroups."""

    refused_s = 0.0

    def prepare(self, stack: contextlib.ExitStack, _work: pathlib.Path) -> None:
        shared = stack.enter_context(tempfile.TemporaryDirectory(prefix="concord-memory-", dir="/dev/shm"))
        for node in self.nodes:
            node.directory = pathlib.Path(shared) / node.directory.name

    def steps(self) -> list[Callable[[], str]]:
        return [self.full_store, self.catch_up, self.restart, self.full_directory]

    def put(self, node: Node, key: str, size: int = VALUE_BYTES) -> dict[str, Any]:
        """The log can fill the part for files before a large snapshot ends. Writes must then resume."""
        put, began = super().put, time.monotonic()

        def attempt() -> dict[str, Any] | None:
            answer = put(node, key, size)
            if self.memory > 512 * MIB and answer.get("details", {}).get("reason") == "disk_full":
                self.refused_s = max(self.refused_s, time.monotonic() - began)
                return None
            return answer

        return self.wait("room for the log", attempt)

    def full_store(self) -> str:
        self.start()
        filled = self.fill()
        for _ in range(4):
            self.write_all()
        return f"{filled} on tmpfs, replaced four times; writes were refused for up to {self.refused_s:.1f} s"

    def full_directory(self) -> str:
        """Backups go into the data directory by default."""
        leader, names = self.leader(), []
        while "code" not in (answer := leader.send("POST", "/backups")):
            names.append(answer["name"])
            assert len(names) < 7, "the backups must not fit"
        assert "no space left" in answer["message"], answer
        for name in names:
            assert "code" not in (answer := leader.send("DELETE", f"/backups/{name}")), answer
        self.wait("a write", lambda: "code" not in self.put(leader, "data:0", VALUE_BYTES - 2))
        return f"backup {len(names) + 1} in the data directory is refused"


class LargeIndexes(Trial):
    """A tenant with a quota of 2 MB writes records with 1,000 index entries each."""

    def steps(self) -> list[Callable[[], str]]:
        return [self.tenant, self.others, self.restart]

    def tenant(self) -> str:
        limit, leader = self.start(), self.leader()
        assert "code" not in self.put(leader, "data:0")
        for path, body in [
            ("/indexes", {"name": "tags", "extractor": "($.org, $.tags[*])"}),
            ("/tenants", {"id": "acme", "max_storage_bytes": 2_000_000}),
        ]:
            assert "code" not in (answer := leader.send("POST", path, body)), answer
        count, record = 0, {"value": {"org": "acme", "tags": list(range(1_000))}}
        while "code" not in (answer := leader.send("PUT", f"/kv/acme:{count:0105}", record)):
            count += 1
            if self.size()["index_bytes"] > limit // 2:
                raise AssertionError(f"the entries of {count} records take more than half of the store")
        assert answer["code"] == "quota_exceeded", answer
        # A large store has room for all entries of 2 MB of records.
        assert "index entries" in answer["message"] or self.memory > 512 * MIB, answer
        return f"{count} records with {self.size()['index_bytes'] // MIB} MiB of index entries"

    def others(self) -> str:
        filled, leader = self.fill(), self.leader()
        assert self.keys * VALUE_BYTES > self.size()["limit_bytes"] // 4, self.keys
        assert "code" not in (answer := leader.send("POST", "/indexes/tags/reindex")), answer
        refused = leader.send("POST", "/leases", {"ttl": "11m"})
        assert "10 minutes" in refused["message"], refused
        return f"others fill the rest, to {filled}"


class SlowApply(Trial):
    """A follower receives the log much faster than it can apply it."""

    def prepare(self, _stack: contextlib.ExitStack, _work: pathlib.Path) -> None:
        for node in self.nodes:
            node.settings = {"CONCORD_SNAPSHOT_AFTER_BYTES": "4GiB"}

    def steps(self) -> list[Callable[[], str]]:
        return [self.backlog]

    def backlog(self) -> str:
        self.start()
        leader = self.leader()
        assert "code" not in (answer := leader.send("POST", "/indexes", {"name": "n", "extractor": "$.n[*]"})), answer
        follower = next(node for node in self.nodes if node is not leader)
        follower.kill()
        text = secrets.token_hex(VALUE_BYTES // 2)
        for number in range(384 * MIB // (4 * VALUE_BYTES)):
            value = {"text": text, "n": list(range(number * 1_000, (number + 1) * 1_000))}
            items = [{"key": f"indexed:{key}", "value": value} for key in range(4)]
            assert "code" not in (answer := leader.send("POST", "/kv/bulk?compress=false", {"operations": items})), (
                answer
            )
        revision = leader.status()["revision"]
        follower.start(self.seeds)
        self.wait("the catch-up", lambda: follower.status().get("revision", 0) >= revision)
        assert "receiving a snapshot" not in follower.log.read_text()
        return "a follower has applied 384 MiB of the log"


class RollingRestarts(Trial):
    """Small values fill nine tenths of the store. All are replaced five times, each time after a rolling restart."""

    BATCH = 500

    def steps(self) -> list[Callable[[], str]]:
        return [self.load, self.rounds]

    def write_batch(self, node: Node, first: int) -> None:
        items = [
            {"key": f"small:{key:08}", "value": secrets.token_hex(200)} for key in range(first, first + self.BATCH)
        ]
        assert "code" not in (answer := node.send("POST", "/kv/bulk", {"operations": items})), answer

    def load(self) -> str:
        limit, leader = self.start(), self.leader()
        while self.size()["data_bytes"] < limit * 9 // 10:
            self.write_batch(leader, self.keys)
            self.keys += self.BATCH
        return f"{self.keys} keys fill 90 % of the store"

    def rounds(self) -> str:
        used = []
        for _ in range(5):
            for node in self.nodes:
                node.process.terminate()
                node.process.wait()
                node.kill()
                node.start(self.seeds)
                self.wait("a ready node", lambda node=node: node.status().get("ready"))
            leader = self.leader()
            for first in range(0, self.keys, self.BATCH):
                self.write_batch(leader, first)
            for node in self.nodes:
                self.wait("no old state", lambda node=node: node.metric("oldest_view_age_seconds") == 0)
            used.append(max(node.peak_mib() for node in self.nodes))
        assert max(used[2:]) <= max(used[:2]) * 1.15, used
        return f"all keys are replaced five times, with peaks of {used} MiB"


PARTS = {
    "requests": Trial,
    "bucket": SlowBucket,
    "tmpfs": FilesInMemory,
    "indexes": LargeIndexes,
    "apply": SlowApply,
    "restarts": RollingRestarts,
}


def request(line: str, body: bytes = b"") -> bytes:
    return f"{line} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {len(body)}\r\n\r\n".encode() + body


def slow_socket() -> socket.socket:
    """Returns a socket whose buffer takes little of an answer, so that the rest stays in the node."""
    slow = socket.socket()
    slow.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 << 10)
    return slow


async def read_at_once(port: int, text: bytes) -> collections.Counter[int]:
    """Sends a request on many connections. They stay open, and read only their status, until all have one."""
    loop = asyncio.get_running_loop()

    async def status(connection: socket.socket) -> int:
        connection.setblocking(False)
        await loop.sock_connect(connection, ("127.0.0.1", port))
        await loop.sock_sendall(connection, text)
        return int((await loop.sock_recv(connection, 12))[9:] or 0)

    with contextlib.ExitStack() as stack:
        pending = answers = [asyncio.create_task(status(stack.enter_context(slow_socket()))) for _ in range(READERS)]
        while pending:
            done, pending = await asyncio.wait(pending, timeout=STALL_S)
            assert done, f"no progress for {STALL_S} s: {len(pending)} readers wait"
        return collections.Counter(answer.result() for answer in answers)


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def try_size(options: argparse.Namespace, part: type[Trial], memory: int) -> None:
    work, ports, nodes = pathlib.Path(tempfile.mkdtemp(prefix="concord-memory-")), free_ports(9), []
    progress = Progress(memory)
    with contextlib.ExitStack() as stack:
        for number in range(3):
            limit = (
                memory if options.data_limit else stack.enter_context(cgroup(options.parent or own_cgroup(), memory))
            )
            own_ports = ports[3 * number : 3 * number + 3]
            nodes.append(Node(options.program, work / f"node-{number}", own_ports, limit, progress))
        trial = part(nodes, progress)
        trial.prepare(stack, work)
        try:
            trial.run()
        except BaseException:
            print(f"exit codes: {[node.process.poll() for node in nodes]}; the logs are in {work}")
            raise
        finally:
            for node in nodes:
                node.kill()
                shutil.rmtree(node.directory, ignore_errors=True)
    shutil.rmtree(work)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("sizes", metavar="MIB", type=int, nargs="*", default=[256, 512, 2048])
    parser.add_argument("--parent", type=pathlib.Path, help="a cgroup whose children get the memory controller")
    parser.add_argument("--data-limit", action="store_true", help="limit the nodes with RLIMIT_DATA")
    parser.add_argument("--only", choices=PARTS, action="append", help="run only this part")
    options = parser.parse_intermixed_args()
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    for size in options.sizes:
        for name in options.only or PARTS:
            # Files do not count against RLIMIT_DATA, and a large store needs too long for a slow bucket.
            if options.only or not (name == "tmpfs" and options.data_limit or name == "bucket" and size > 512):
                try_size(options, PARTS[name], size * MIB)


if __name__ == "__main__":
    main()
