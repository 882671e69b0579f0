"""The part `drains` of discovery.py: how long a drain takes on one node, alone and beside a fleet with state keys.

The drained instance is a `concord registry register`, which takes the same steps as a remote handle in Rust. The
fleet renews over HTTP, with one connection for each instance, so the part also counts the connections of that process.
"""

import asyncio
import resource
import statistics
import subprocess
import time
import urllib.request

from cluster_life import Node, cluster, wait
from discovery_fleet import RENEWAL_INTERVAL_S, Fleet, until

ROUNDS = 50
DRAIN = "/services/web/instances/drained/drain"


def is_listed(node: Node) -> bool:
    return bool(node.data("GET", "/kv?prefix=service:web%23drained")["items"])


def count_connections(node: Node) -> None:
    wait("the instance is listed", lambda: is_listed(node))
    # Its watch has taken over its first connection, and its first renewal opens the other one.
    time.sleep(RENEWAL_INTERVAL_S + 1)
    lines = (node.fetch("GET", "/metrics") or b"").decode().splitlines()
    metrics = dict(line.split() for line in lines if line.startswith("concord_http_connections"))
    # One connection is that of this request.
    used = int(float(metrics["concord_http_connections"])) - 1
    limit = int(float(metrics["concord_http_connections_max"]))
    print(f"a registered process has {used} connections, so {limit // used} of them fill the limit of {limit}")
    if used > 2:
        raise RuntimeError("a registered process should have two connections")


def measure_drains(node: Node, label: str) -> None:
    times = []
    for _ in range(ROUNDS):
        wait("the instance is listed", lambda: is_listed(node))
        began = time.monotonic()
        node.data("PUT", DRAIN, {})
        times.append((time.monotonic() - began) * 1e3)
        if is_listed(node):
            raise RuntimeError("the drain has returned, but the instance is listed")
        node.data("DELETE", DRAIN)
    print(f"a drain {label}: {statistics.median(times):.1f} ms in the median, and at most {max(times):.1f} ms")


def measure_views(node: Node, instances: int) -> None:
    """Measures what operators read, and checks that it counts every instance."""
    wait("the instance is listed", lambda: is_listed(node))
    for path in ("/api/v1/services/web?states=true", "/api/v1/services?states=true", "/metrics"):
        began = time.monotonic()
        with urllib.request.urlopen(f"http://127.0.0.1:{node.port}{path}") as answer:
            answer.read()
        print(f"GET {path}: {(time.monotonic() - began) * 1e3:.0f} ms")
    [service] = node.data("GET", "/services?states=true")["services"]
    if service["serving"] != instances:
        raise RuntimeError(f"{instances} instances should serve: {service}")


async def beside_fleet(node: Node, instances: int) -> None:
    fleet = Fleet([node], instances)
    async with asyncio.TaskGroup() as group:
        clients = [group.create_task(fleet.instance(number)) for number in range(instances)]
        await until(lambda: len(fleet.tokens) == instances)
        await fleet.phase(f"one node with {instances} instances", [node])
        # These times include the delays of this process, whose other thread renews the fleet.
        await asyncio.to_thread(measure_drains, node, f"beside {instances} instances")
        await asyncio.to_thread(measure_views, node, instances + 2)
        for client in clients:
            client.cancel()


def run(program: str, instances: int) -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with cluster(program, 1, {}) as [node]:
        node.data("PUT", "/services/web/instances/other", {"value": "address", "ttl": "1h"})
        command = [
            program,
            "--endpoints",
            f"127.0.0.1:{node.port}",
            "registry",
            "register",
            "web",
            "drained",
            "address",
        ]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
            try:
                count_connections(node)
                measure_drains(node, "beside one instance")
                asyncio.run(beside_fleet(node, instances))
            finally:
                process.kill()
