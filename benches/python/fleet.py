"""Measures how a fleet of one tenant starts and follows: `python benches/python/fleet.py PROGRAM`.

The tenant has the default rate, and its settings are under two prefixes of one node. It needs Linux.
The exit code is 1 if a client gets old settings, or if a part misses its time.
"""

import argparse
import asyncio
import contextlib
import json
import os
import random
import resource
import secrets
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from cluster_life import LIMIT_S, Node, free_ports, wait

PREFIXES = ["acme:shared/", "acme:web/"]
OPTIONS = [word for prefix in PREFIXES for word in ["--prefix", prefix]]
KEY = "acme:web/VERSION"
SETTINGS = 100
START_S_MAX = 3
CHANGE_S_MAX = 2


class Tenant:
    def __init__(self, node: Node, root: str, directory: Path) -> None:
        self.node = node
        self.directory = directory
        self.is_in_time = True
        self.version = ""
        self._headers = {"authorization": f"Bearer {root}"}
        # The folder keeps the contexts of the user out.
        self.variables = {"CONCORD_ENDPOINTS": f"127.0.0.1:{node.port}", "XDG_CONFIG_HOME": str(directory)}
        as_root = self.variables | {"CONCORD_TOKEN": root}
        subprocess.run([node.program, "tenant", "create", "acme"], env=as_root, check=True, capture_output=True)
        create = [node.program, "token", "create", "--role", "tenant_acme"]
        self.token = subprocess.run(create, env=as_root, check=True, capture_output=True, text=True).stdout.strip()
        self.variables["CONCORD_TOKEN"] = self.token
        items = [{"key": f"{PREFIXES[number % 2]}group/s{number}", "value": "value"} for number in range(SETTINGS - 1)]
        node.data("POST", "/kv/bulk", {"operations": items}, self._headers)

    def change(self) -> None:
        self.version = secrets.token_hex(8)
        self.node.data("POST", "/kv/bulk", {"operations": [{"key": KEY, "value": self.version}]}, self._headers)

    def report(self, what: str, began: float, seconds_max: float) -> None:
        seconds = time.perf_counter() - began
        self.is_in_time &= seconds <= seconds_max
        print(f"{what}: {seconds:.2f} s{'' if seconds <= seconds_max else f', OVER {seconds_max} s'}", flush=True)


class Client:
    """One connection to the HTTP API. It reads and waits for the rate as `concord run` does."""

    def __init__(self, tenant: Tenant) -> None:
        self._tenant = tenant
        self._revision = 0

    async def _ask(self, method: str, path: str, body: str = "") -> dict[str, Any]:
        head = f"{method} /api/v1{path} HTTP/1.1\r\nhost: 127.0.0.1\r\nauthorization: Bearer {self._tenant.token}\r\n"
        jitter = 0.02
        while True:
            self._writer.write(
                f"{head}content-type: application/json\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode()
            )
            fields = (await self._reader.readuntil(b"\r\n\r\n")).lower()
            length = int(fields.partition(b"content-length:")[2].split()[0])
            answer = json.loads(await self._reader.readexactly(length))
            if "data" in answer:
                return dict(answer["data"])
            if answer["error"]["code"] != "rate_limited":
                sys.exit(f"a client has failed: {answer['error']}")
            await asyncio.sleep(answer["error"]["details"]["retry_after_ms"] / 1000 + random.uniform(0, jitter))
            jitter = min(jitter * 2, 1)

    async def start(self) -> None:
        self._reader, self._writer = await asyncio.open_connection("127.0.0.1", self._tenant.node.port)
        steps = [{"get": {"prefix": prefix}} for prefix in PREFIXES]
        answer = await self._ask("POST", "/txn", json.dumps({"success": steps}))
        values = {item["key"]: item["value"] for step in answer["results"] for item in step["get"]["records"]}
        if len(values) != SETTINGS or values[KEY] != self._tenant.version:
            sys.exit("a client has not got the newest settings")
        self._revision = answer["revision"]

    async def follow(self) -> None:
        page = await self._ask("GET", f"/watch?prefix=acme:&whole=true&after={self._revision}&wait=60s")
        if [event["value"] for event in page["events"]] != [self._tenant.version]:
            sys.exit("a client has not got the change")
        self._writer.close()


async def clients(tenant: Tenant, count: int) -> None:
    all_clients = [Client(tenant) for _ in range(count)]
    began = time.perf_counter()
    await asyncio.gather(*(client.start() for client in all_clients))
    tenant.report(f"{count} clients start", began, START_S_MAX)
    # The change comes at once, so the watches find the rate that the start has left.
    following = asyncio.gather(*(client.follow() for client in all_clients))
    began = time.perf_counter()
    tenant.change()
    await following
    tenant.report(f"{count} clients have a change", began, CHANGE_S_MAX)


def programs(tenant: Tenant, count: int) -> None:
    command = [tenant.node.program, "run", *OPTIONS, "--", "/usr/bin/printenv", "VERSION"]
    began = time.perf_counter()
    started = [subprocess.Popen(command, env=tenant.variables, stdout=subprocess.PIPE, text=True) for _ in range(count)]
    if {process.communicate(timeout=LIMIT_S)[0].strip() for process in started} != {tenant.version}:
        sys.exit("a program has not got the newest settings")
    tenant.report(f"{count} programs start", began, START_S_MAX)


def mirrors(tenant: Tenant, count: int) -> None:
    files = [tenant.directory / f"{number}.json" for number in range(count)]

    def wait_for_files() -> None:
        for file in files:
            wait(
                "a file has the newest settings", lambda file=file: file.exists() and tenant.version in file.read_text()
            )

    with contextlib.ExitStack() as stack:
        began = time.perf_counter()
        for file in files:
            command = [tenant.node.program, "mirror", str(file), *OPTIONS]
            process = stack.enter_context(subprocess.Popen(command, env=tenant.variables, stderr=subprocess.DEVNULL))
            stack.callback(process.kill)
        wait_for_files()
        tenant.report(f"{count} mirrors start", began, START_S_MAX)
        began = time.perf_counter()
        tenant.change()
        wait_for_files()
        tenant.report(f"{count} mirrors have a change", began, CHANGE_S_MAX)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=os.path.abspath)
    parser.add_argument("--clients", type=int, default=1000, help="connections of this process")
    parser.add_argument("--processes", type=int, default=100, help="real programs, and real mirrors")
    options = parser.parse_args()
    # Each client takes a descriptor here, and one in the node.
    _, descriptors_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors_max, descriptors_max))
    parts: list[Callable[[Tenant], None]] = [
        lambda tenant: asyncio.run(asyncio.wait_for(clients(tenant, options.clients), LIMIT_S)),
        lambda tenant: programs(tenant, options.processes),
        lambda tenant: mirrors(tenant, options.processes),
    ]
    root = f"sk_concord_{secrets.token_urlsafe(32)}"
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        [port] = free_ports(1)
        variables = {"CONCORD_AUTH_MODE": "on", "CONCORD_ROOT_TOKEN": root}
        node = Node(options.program, Path(directory, "node"), port, variables)
        stack.callback(node.kill)
        wait("the node is ready", lambda: node.fetch("GET", "/ready") is not None)
        tenant = Tenant(node, root, Path(directory))
        for part in parts:
            tenant.change()
            # The rate admits a full second of requests again.
            time.sleep(1)
            part(tenant)
    sys.exit(0 if tenant.is_in_time else 1)


if __name__ == "__main__":
    main()
