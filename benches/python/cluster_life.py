"""Measures nodes in their ordinary life: `python benches/python/cluster_life.py PROGRAM [--only PART]`.

All nodes have the default timing. The parts `slow-syncs` and `writers` need Linux and a C compiler.
"""

import argparse
import contextlib
import http.client
import itertools
import json
import os
import random
import secrets
import signal
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

# No wait lasts longer.
LIMIT_S = 180


class Node:
    """One process of `concord start`."""

    def __init__(self, program: str, directory: Path, port: int, variables: dict[str, str]) -> None:
        self.program = program
        self.directory = directory
        self.port = port
        self.variables = variables
        self.start()

    def start(self) -> None:
        command = [self.program, "start", "--data-dir", str(self.directory), "--http", f"127.0.0.1:{self.port}"]
        with self.directory.with_suffix(".log").open("ab") as log:
            self.process = subprocess.Popen(command, env=self.variables, stdout=log, stderr=log)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def fetch(self, method: str, path: str, body: object = None, headers: dict[str, str] | None = None) -> bytes | None:
        """Returns the body of a successful answer."""
        text = None if body is None else json.dumps(body)
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=LIMIT_S)
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request(method, path, text, {"content-type": "application/json"} | (headers or {}))
            answer = connection.getresponse()
            if answer.status < 300:
                return answer.read()
        return None

    def data(
        self, method: str, path: str, body: object = None, headers: dict[str, str] | None = None
    ) -> dict[str, Any]:
        """Returns the data of an answer of the API, which must be successful."""
        answer = self.fetch(method, f"/api/v1{path}", body, headers)
        if answer is None:
            raise RuntimeError(f"{method} {path} has failed")
        return dict(json.loads(answer)["data"])

    def status(self) -> dict[str, Any]:
        answer = self.fetch("GET", "/api/v1/status")
        return json.loads(answer)["data"] if answer else {}

    def put(self) -> bool:
        return self.fetch("PUT", "/api/v1/kv/key", {"value": secrets.token_hex(8)}) is not None

    def syncs(self) -> int:
        lines = (self.fetch("GET", "/metrics") or b"").decode().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("concord_log_sync_seconds_count "))

    def memory_mib(self) -> float:
        lines = Path(f"/proc/{self.process.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("RssAnon:")) / 1024


def wait(what: str, condition: Callable[[], object]) -> float:
    """Returns the seconds until a condition holds."""
    began = time.monotonic()
    while not condition():
        if time.monotonic() - began > LIMIT_S:
            raise TimeoutError(f"not within {LIMIT_S} s: {what}")
        time.sleep(0.01)
    return time.monotonic() - began


def wait_until_ready(nodes: list[Node]) -> float:
    return wait("all nodes are ready", lambda: all(node.status().get("ready") for node in nodes))


def leader_of(nodes: list[Node]) -> Node:
    return next(node for node in nodes if node.status().get("role") == "leader")


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


@contextlib.contextmanager
def cluster(program: str, count: int, variables: dict[str, str]) -> Iterator[list[Node]]:
    """Starts new nodes, and waits until they are ready."""
    ports = free_ports(2 * count)
    peers = [f"127.0.0.1:{port}" for port in ports[count:]]
    shared = {"CONCORD_PEERS_SECRET": secrets.token_hex(), "CONCORD_PEERS_SEEDS": ",".join(peers)}
    with contextlib.ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        nodes = []
        for number, peer in enumerate(peers):
            own = shared | {"CONCORD_PEERS_LISTEN": peer} if count > 1 else {}
            nodes.append(Node(program, root / f"node-{number}", ports[number], variables | own))
            stack.callback(nodes[-1].kill)
        wait_until_ready(nodes)
        yield nodes


def send(node: Node, method: str, path: str, body: object = None) -> None:
    if node.fetch(method, path, body) is None:
        raise RuntimeError(f"{method} {path} has failed")


def write_all(node: Node, keys: Sequence[str], value_bytes: int) -> None:
    for first in range(0, len(keys), 250):
        items = [{"key": key, "value": secrets.token_urlsafe(value_bytes)[:value_bytes]} for key in keys[first:][:250]]
        send(node, "POST", "/api/v1/kv/bulk", {"operations": items})


def memory_without_history(node: Node) -> float:
    send(node, "POST", "/api/v1/cluster/compact", {"revision": node.status()["revision"]})
    time.sleep(2)
    # A snapshot under load keeps replaced values for a moment. This request waits for its end.
    send(node, "POST", "/api/v1/cluster/snapshot")
    time.sleep(3)
    return node.memory_mib()


def memory(program: str) -> None:
    order = random.Random(1)
    keys = [f"key:{number:028}" for number in range(200_000)]
    with cluster(program, 1, {"CONCORD_CLUSTER_KEEP_HISTORY": "1 revisions"}) as [node]:
        write_all(node, order.sample(keys, len(keys)), 400)
        memory_without_history(node)
        node.kill()
        node.start()
        wait_until_ready([node])
        before = node.memory_mib()
        shuffled = order.sample(keys, len(keys))
        # Half of the keys is too little to make a snapshot due.
        write_all(node, shuffled[::2], 400)
        send(node, "POST", "/api/v1/cluster/snapshot")
        write_all(node, shuffled[1::2], 400)
        after = memory_without_history(node)
        print(f"before a random overwrite: {before:.0f} MiB; after it {after:.0f} MiB, {after / before:.2f} times")
        write_all(node, shuffled, 400)
        after = memory_without_history(node)
        print(f"after another one, with a snapshot under load: {after:.0f} MiB, {after / before:.2f} times")


def drift(program: str) -> None:
    """Fills a node to 48 MiB with values of one size after another, and deletes nine in ten of each at random."""
    order = random.Random(1)
    kept_bytes = 0
    with cluster(program, 1, {"CONCORD_LIMITS_MEMORY_BYTES": "256MiB"}) as [node]:
        for value_bytes in (1_000, 1_500, 2_200, 3_300, 5_000, 7_500):
            counted_bytes = value_bytes * 5 // 4 + 48
            keys = [f"{value_bytes}:{number:08}" for number in range(((48 << 20) - kept_bytes) // counted_bytes)]
            write_all(node, keys, value_bytes)
            print(f"values of {value_bytes} bytes: {memory_without_history(node):.0f} MiB of 256")
            deleted = order.sample(keys, len(keys) * 9 // 10)
            for first in range(0, len(deleted), 250):
                send(node, "POST", "/api/v1/kv/bulk/delete", {"keys": deleted[first:][:250]})
            memory_without_history(node)
            kept_bytes += (len(keys) - len(deleted)) * counted_bytes


def replace_leader(nodes: list[Node], how: signal.Signals) -> float:
    """Returns the seconds without writes after the leader has got this signal, and then restarts that node."""
    leader = leader_of(nodes)
    other = next(node for node in nodes if node is not leader)
    leader.process.send_signal(how)
    pause = wait("a write after the loss of the leader", other.put)
    leader.kill()
    leader.start()
    wait_until_ready(nodes)
    return pause


@contextlib.contextmanager
def delayed_syncs(delay_ms: int) -> Iterator[dict[str, str]]:
    """Gives the variables with which each sync of a process takes this much longer."""
    source = Path(__file__).parent.parent / "sync_delay.c"
    with tempfile.TemporaryDirectory() as folder:
        library = os.path.join(folder, "sync_delay.so")
        subprocess.run(["cc", "-shared", "-fPIC", f"-DDELAY_NS={delay_ms}000000L", source, "-o", library], check=True)
        yield {"LD_PRELOAD": library}


def slow_syncs(program: str) -> None:
    for delay_ms in (400, 1_200, 2_000):
        with delayed_syncs(delay_ms) as variables:
            began = time.monotonic()
            with cluster(program, 3, variables) as nodes:
                formed = time.monotonic() - began
                leader = leader_of(nodes)
                term = leader.status()["term"]
                put = statistics.median(wait("a write", leader.put) for _ in range(7))
                elections = leader.status()["term"] - term
                pause = replace_leader(nodes, signal.SIGKILL)
        print(
            f"syncs of {delay_ms} ms: a new cluster is ready in {formed:.0f} s; a put takes {put:.1f} s, "
            f"with {elections} elections; {pause:.1f} s without writes after a kill of the leader"
        )


def mean_put(node: Node) -> float:
    """Puts in a loop over one connection. Returns the mean seconds of a put."""
    count = 150
    connection = http.client.HTTPConnection("127.0.0.1", node.port, timeout=LIMIT_S)
    with contextlib.closing(connection):
        began = time.monotonic()
        for _ in range(count):
            body = json.dumps({"value": secrets.token_hex(50)})
            connection.request("PUT", "/api/v1/kv/key", body, {"content-type": "application/json"})
            answer = connection.getresponse()
            text = answer.read()
            if answer.status >= 300:
                raise RuntimeError(f"a put has failed: {text!r}")
        return (time.monotonic() - began) / count


def writers(program: str) -> None:
    delay_ms = 20
    for count in (1, 3):
        with delayed_syncs(delay_ms) as variables, cluster(program, count, variables) as nodes:
            leader = leader_of(nodes)
            followers = [node for node in nodes if node is not leader]
            for node in [leader, *followers[:1]]:
                for callers in (1, 4, 16):
                    with ThreadPoolExecutor(callers) as pool:
                        syncs = statistics.mean(pool.map(mean_put, [node] * callers)) * 1_000 / delay_ms
                    role = node.status()["role"]
                    print(f"{callers} callers at a {role} among {count}: a put takes {syncs:.2f} syncs")


def held_lock(program: str) -> None:
    seconds = 30
    with cluster(program, 3, {}) as nodes:
        endpoints = ",".join(f"127.0.0.1:{node.port}" for node in nodes)
        command = [program, "lock", "held", "--ttl", "10s", "--endpoints", endpoints, "--", "sleep", str(seconds + 8)]
        with subprocess.Popen(command) as holder:
            time.sleep(5)
            before = [node.syncs() for node in nodes]
            time.sleep(seconds)
            rates = [(node.syncs() - first) / seconds for node, first in zip(nodes, before, strict=True)]
        if holder.returncode != 0:
            raise RuntimeError("the lock was lost")
    print("syncs a second with one lock of 10 s:", ", ".join(f"{rate:.2f}" for rate in rates))


def syncs_of_free_lock(node: Node, has_lease: bool, has_key: bool) -> int:
    """Counts the syncs of an acquire and a release. A lone caller shares none, and so waits for them in a row."""

    def headers() -> dict[str, str]:
        return {"idempotency-key": secrets.token_hex(8)} if has_key else {}

    holder = {"lease": node.data("POST", "/leases", {"ttl": "10m"})["id"]} if has_lease else {"ttl": "1m"}
    before = node.syncs()
    held = node.data("POST", "/locks/free", holder | {"wait": "5s"}, headers())
    released = node.data("DELETE", f"/locks/free?lease={held['lease']}&token={held['token']}", None, headers())
    if released["revision"] <= held["token"]:
        raise RuntimeError(f"the release has written nothing: {held}, {released}")
    return node.syncs() - before


def free_lock(program: str) -> None:
    with cluster(program, 1, {}) as [node]:
        for has_lease, has_key in itertools.product((False, True), repeat=2):
            syncs = statistics.mean(syncs_of_free_lock(node, has_lease, has_key) for _ in range(100))
            case = ("the client's lease" if has_lease else "ttl") + (" and idempotency keys" if has_key else "")
            print(f"an acquire and a release with {case}: {syncs:.2f} syncs")


def failover(program: str) -> None:
    with cluster(program, 3, {}) as nodes:
        for how in (signal.SIGKILL, signal.SIGSTOP):
            pauses = []
            for _ in range(7):
                # A node that has just started does not vote yet.
                time.sleep(2)
                pauses.append(replace_leader(nodes, how))
            print(f"without writes after {how.name}: {statistics.median(pauses):.2f} s, at most {max(pauses):.2f} s")


PARTS = {
    "memory": memory,
    "drift": drift,
    "slow-syncs": slow_syncs,
    "writers": writers,
    "held-lock": held_lock,
    "free-lock": free_lock,
    "failover": failover,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--only", choices=PARTS, action="append", help="run only this part")
    options = parser.parse_args()
    for name in options.only or PARTS:
        PARTS[name](os.path.abspath(options.program))


if __name__ == "__main__":
    main()
