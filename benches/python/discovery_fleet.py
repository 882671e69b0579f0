"""The part `fleet` of discovery.py: the instances and observers of one service, while three nodes lose two leaders.

Each instance has a state key. Each instance and each observer has its own connection, and goes to the next node
after a failure.
"""

import asyncio
import contextlib
import itertools
import json
import os
import resource
import signal
import time
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Any

from cluster_life import LIMIT_S, Node, cluster, leader_of, wait_until_ready

ADDRESS = "10.0.0.1:8080"
SERVICE = "/api/v1/services/web"
TTL_S = 10
RENEWAL_INTERVAL_S = TTL_S / 3
REQUEST_TIMEOUT_S = 2
RETRY_PAUSE_S = 0.2
# Longer than the TTL, so that each instance needs a renewal in each phase.
PHASE_S = 15

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


def processor_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


@contextlib.asynccontextmanager
async def connect(port: int) -> AsyncIterator[Connection]:
    async with asyncio.timeout(REQUEST_TIMEOUT_S):
        reader, writer = await asyncio.open_connection("127.0.0.1", port, limit=1 << 24)
    with contextlib.closing(writer):
        yield reader, writer


async def send(connection: Connection, method: str, path: str, body: object) -> dict[str, Any]:
    """Returns the data of the answer. Raises `OSError` or `EOFError` if the client should try the next node."""
    reader, writer = connection
    text = json.dumps(body)
    headers = f"host: 127.0.0.1\r\ncontent-type: application/json\r\ncontent-length: {len(text)}"
    writer.write(f"{method} {path} HTTP/1.1\r\n{headers}\r\n\r\n{text}".encode())
    async with asyncio.timeout(REQUEST_TIMEOUT_S):
        head = await reader.readuntil(b"\r\n\r\n")
        answer = await reader.readexactly(int(head.partition(b"content-length: ")[2].split()[0]))
    status = int(head.split()[1])
    if status >= 500:
        raise ConnectionError(status)
    if status != 200:
        raise RuntimeError(f"{method} {path} has failed: {answer!r}")
    return dict(json.loads(answer)["data"])


class Fleet:
    """The clients, and their results so far."""

    def __init__(self, nodes: list[Node], instances: int) -> None:
        self.nodes = nodes
        self.instances = instances
        self.tokens: dict[str, int] = {}
        self.renewed_at: dict[str, float] = {}
        # The length of the last list of each observer.
        self.seen: dict[int, int] = {}
        self.renewals = 0
        self.longest_gap = 0.0

    def ports(self, client: int) -> Iterator[int]:
        return (self.nodes[turn % len(self.nodes)].port for turn in itertools.count(client))

    async def instance(self, number: int) -> None:
        """Registers once, and then renews. The renewal of a lost instance gets 404, which ends the run."""
        name = str(number)
        path = f"{SERVICE}/instances/{name}"
        lease = None
        await asyncio.sleep(number / self.instances * RENEWAL_INTERVAL_S)
        for port in self.ports(number):
            with contextlib.suppress(OSError, EOFError):
                async with connect(port) as connection:
                    # With the same lease, a repeated registration replaces nothing.
                    if lease is None:
                        lease = (await send(connection, "POST", "/api/v1/leases", {"ttl": TTL_S}))["id"]
                    if name not in self.tokens:
                        body = {"value": ADDRESS, "lease": lease, "state": "serving"}
                        held = await send(connection, "PUT", path, body)
                        self.tokens[name] = held["token"]
                        self.renewed_at[name] = time.monotonic()
                    await self.renew(connection, name, lease)
            await asyncio.sleep(RETRY_PAUSE_S)

    async def renew(self, connection: Connection, name: str, lease: int) -> None:
        while True:
            await asyncio.sleep(self.renewed_at[name] + RENEWAL_INTERVAL_S - time.monotonic())
            renewed = await send(connection, "POST", f"{SERVICE}/instances/{name}/keep_alive", {"lease": lease})
            if renewed["token"] != self.tokens[name]:
                raise RuntimeError(f"the instance {name} has another token: {renewed}")
            now = time.monotonic()
            self.renewals += 1
            self.longest_gap = max(self.longest_gap, now - self.renewed_at[name])
            self.renewed_at[name] = now

    async def observer(self, number: int) -> None:
        for port in self.ports(number):
            with contextlib.suppress(OSError):
                async with connect(port) as (reader, writer):
                    # HTTP/1.0 has no chunks.
                    writer.write(f"GET {SERVICE}/observe HTTP/1.0\r\nhost: 127.0.0.1\r\n\r\n".encode())
                    async for line in reader:
                        if line.startswith(b'data: {"instances"') and line.endswith(b"\n"):
                            self.seen[number] = line.count(b'"instance":')
                            if self.seen[number] < self.instances:
                                raise RuntimeError(f"an observer has got only {self.seen[number]} instances")
            await asyncio.sleep(RETRY_PAUSE_S)

    async def phase(self, name: str, nodes: list[Node]) -> None:
        """Lets the clients run, and prints their results with the processor time of these nodes."""
        self.renewals = 0
        self.longest_gap = 0.0
        before = sum(processor_seconds(node.process.pid) for node in nodes)
        own = time.process_time()
        await asyncio.sleep(PHASE_S)
        used = sum(processor_seconds(node.process.pid) for node in nodes) - before
        print(
            f"{name}: {self.renewals / PHASE_S:.0f} renewals a second, at most {self.longest_gap:.1f} s apart; the "
            f"nodes use {used / PHASE_S:.2f} cores, and the clients {(time.process_time() - own) / PHASE_S:.2f}",
            flush=True,
        )

    async def lose_leader(self, how: signal.Signals) -> None:
        leader = await asyncio.to_thread(leader_of, self.nodes)
        leader.process.send_signal(how)
        await self.phase(f"after {how.name} of the leader", [node for node in self.nodes if node is not leader])
        leader.kill()
        leader.start()
        await asyncio.to_thread(wait_until_ready, self.nodes)

    async def check(self, observers: int) -> None:
        """Checks that each instance has its first token, and that all observers still follow."""
        node = self.nodes[0]
        listed = await asyncio.to_thread(node.data, "GET", "/services/web")
        if {one["instance"]: one["token"] for one in listed["instances"]} != self.tokens:
            raise RuntimeError("the list differs from the registrations")
        await asyncio.to_thread(node.data, "PUT", "/services/web/instances/last", {"value": ADDRESS, "ttl": "10m"})
        late = await until(lambda: set(self.seen.values()) == {self.instances + 1})
        print(f"none of {self.instances} instances is lost; all {observers} observers have a change in {late:.1f} s")

    async def run(self, observers: int) -> None:
        async with asyncio.TaskGroup() as group:
            clients = [group.create_task(self.instance(number)) for number in range(self.instances)]
            await until(lambda: len(self.tokens) == self.instances)
            clients += [group.create_task(self.observer(number)) for number in range(observers)]
            await until(lambda: len(self.seen) == observers)
            await self.phase("without a failure", self.nodes)
            await self.lose_leader(signal.SIGKILL)
            await self.lose_leader(signal.SIGSTOP)
            await self.check(observers)
            for client in clients:
                client.cancel()


async def until(condition: Callable[[], bool]) -> float:
    """Returns the seconds until a condition holds."""
    began = time.monotonic()
    async with asyncio.timeout(LIMIT_S):
        while not condition():
            await asyncio.sleep(0.05)
    return time.monotonic() - began


def run(program: str, instances: int, observers: int) -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with cluster(program, 3, {}) as nodes:
        asyncio.run(Fleet(nodes, instances).run(observers))
