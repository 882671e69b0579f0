"""Measures the registry beside Consul: `python benches/python/discovery.py PROGRAM [--only PART]`.

It needs Linux, and `consul` and `wrk` on the PATH. The parts `fleet`, `checks` and `drains` need neither program. A
wrong answer or a lost instance ends the run with an error.
"""

import argparse
import contextlib
import http.client
import json
import os
import resource
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import discovery_checks
import discovery_drains
import discovery_fleet
from cluster_life import LIMIT_S, cluster, free_ports, wait
from discovery_fleet import ADDRESS, processor_seconds

CONNECTIONS = 64
# The registrations of the part `rates` are spread over this many services.
SERVICES = 100
SECONDS_FOR_A_LIST = 0.1


class Store:
    """One server. In `register_path` and `register_body`, SERVICE and INSTANCE stand for the names."""

    name: str
    list_path: str
    register_path: str
    register_body: str

    def __init__(self, port: int, pid: int) -> None:
        self.port = port
        self.pid = pid

    def connect(self) -> contextlib.closing[http.client.HTTPConnection]:
        return contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=LIMIT_S))

    def register(self, service: str, count: int) -> None:
        """Registers the instances 0 to `count - 1`, one after the other."""
        with self.connect() as connection:
            for instance in range(count):
                path, body = (
                    text.replace("SERVICE", service).replace("INSTANCE", str(instance))
                    for text in (self.register_path, self.register_body)
                )
                send(connection, "PUT", path, body).read()

    def lookup(self, service: str) -> bytes:
        with self.connect() as connection:
            return send(connection, "GET", self.list_path + service).read()

    def instances(self, text: bytes) -> set[str]:
        """Returns the names in a list."""
        raise NotImplementedError

    def lists(self, service: str) -> Iterator[bytes]:
        """Follows a service."""
        raise NotImplementedError


class Concord(Store):
    name = "Concord"
    list_path = "/api/v1/services/"
    register_path = "/api/v1/services/SERVICE/instances/INSTANCE"
    register_body = json.dumps({"value": ADDRESS, "ttl": "10m"})

    def instances(self, text: bytes) -> set[str]:
        body = json.loads(text)
        return {one["instance"] for one in body.get("data", body)["instances"]}

    def lists(self, service: str) -> Iterator[bytes]:
        with self.connect() as connection:
            for line in send(connection, "GET", f"{self.list_path}{service}/observe"):
                if line.startswith(b'data: {"instances"'):
                    yield line.removeprefix(b"data: ")


class Consul(Store):
    """Uses the catalog, so that a registration is one write of Raft, without an agent's files and health checks."""

    name = "Consul"
    list_path = "/v1/catalog/service/"
    register_path = "/v1/catalog/register"
    register_body = json.dumps(
        {
            "Node": "host",
            "Address": "127.0.0.1",
            "Service": {"Service": "SERVICE", "ID": "SERVICE.INSTANCE", "Port": 80},
        }
    )

    def instances(self, text: bytes) -> set[str]:
        return {one["ServiceID"].partition(".")[2] for one in json.loads(text)}

    def lists(self, service: str) -> Iterator[bytes]:
        index = "0"
        with self.connect() as connection:
            while True:
                answer = send(connection, "GET", f"{self.list_path}{service}?index={index}")
                index = answer.headers["X-Consul-Index"]
                yield answer.read()

    def is_ready(self) -> bool:
        with contextlib.suppress(OSError, RuntimeError):
            return bool(self.instances(self.lookup("consul")))
        return False


def send(
    connection: http.client.HTTPConnection, method: str, path: str, body: str | None = None
) -> http.client.HTTPResponse:
    connection.request(method, path, body and body.encode(), {"content-type": "application/json"})
    answer = connection.getresponse()
    if answer.status != 200:
        raise RuntimeError(f"{method} {path} has failed: {answer.read()!r}")
    return answer


@contextlib.contextmanager
def both_stores(program: str) -> Iterator[list[Store]]:
    with cluster(program, 1, {}) as [node], tempfile.TemporaryDirectory() as folder:
        port, server, gossip = free_ports(3)
        settings = {
            "server": True,
            "bootstrap_expect": 1,
            "data_dir": f"{folder}/data",
            "bind_addr": "127.0.0.1",
            "client_addr": "127.0.0.1",
            "ports": {"http": port, "server": server, "serf_lan": gossip, "serf_wan": -1, "dns": -1},
            "disable_update_check": True,
            "performance": {"raft_multiplier": 1},
            "log_level": "err",
        }
        file = Path(folder, "consul.json")
        file.write_text(json.dumps(settings))
        command = ["consul", "agent", "-config-file", str(file)]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
            try:
                consul = Consul(port, process.pid)
                wait("Consul is ready", consul.is_ready)
                yield [Concord(node.port, node.process.pid), consul]
            finally:
                process.kill()


def observe_slowly(store: Store, lists: Iterator[bytes], count: int) -> tuple[float, list[int]]:
    """Returns when the observer has dealt with the complete list, and the bytes of each list."""
    sizes = []
    for text in lists:
        sizes.append(len(text))
        names = store.instances(text)
        if names != {str(instance) for instance in range(len(names))}:
            raise RuntimeError(f"{store.name} has sent a list with a gap")
        time.sleep(SECONDS_FOR_A_LIST)
        if len(names) == count:
            return time.monotonic(), sizes
    raise RuntimeError(f"{store.name} has ended the stream")


def burst(options: argparse.Namespace) -> None:
    with ThreadPoolExecutor(1) as pool, both_stores(options.program) as stores:
        for store in stores:
            for turn in range(options.rounds):
                service = f"burst-{turn}"
                lists = store.lists(service)
                next(lists)
                observer = pool.submit(observe_slowly, store, lists, options.registrations)
                began = time.monotonic()
                store.register(service, options.registrations)
                registered = time.monotonic()
                informed, sizes = observer.result()
                print(
                    f"{store.name}: {options.registrations} registrations in {registered - began:.1f} s; the observer "
                    f"is {informed - registered:.2f} s late, after {len(sizes)} lists of {sum(sizes) / 1e6:.2f} MB"
                )


def wrk(store: Store, seconds: int, arguments: list[str]) -> dict[str, Any]:
    """Returns the number and the rate of correct answers, and the processor time for each, in microseconds."""
    script = Path(__file__).with_suffix(".lua")
    command = ["wrk", "-t1", f"-c{CONNECTIONS}", f"-d{seconds}s", "--timeout", "60s", "-s", str(script)]
    server = processor_seconds(store.pid)
    generator = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    output = subprocess.check_output([*command, f"http://127.0.0.1:{store.port}", "--", *arguments])
    server = processor_seconds(store.pid) - server
    generator = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - generator
    count, failed, microseconds = map(int, output.splitlines()[-1].split())
    if failed or not count:
        raise RuntimeError(f"{store.name} has given {count} correct answers, and {failed} requests have failed")
    return {
        "count": count,
        "rate": count / microseconds * 1e6,
        "server": server / count * 1e6,
        "wrk": generator / count * 1e6,
    }


def lookups(store: Store, seconds: int, turn: int) -> dict[str, Any]:
    service = f"read-{turn}"
    store.register(service, 10)
    expected = store.lookup(service)
    if len(store.instances(expected)) != 10:
        raise RuntimeError(f"{store.name} has a wrong list: {expected!r}")
    return wrk(store, seconds, ["GET", store.list_path + service, expected.decode()])


def registrations(store: Store, seconds: int, turn: int) -> dict[str, Any]:
    prefix = f"write-{turn}-"
    result = wrk(store, seconds, ["PUT", store.register_path, store.register_body, prefix, str(SERVICES)])
    listed = sum(len(store.instances(store.lookup(f"{prefix}{number}"))) for number in range(SERVICES))
    # Each connection can have had a request without an answer at the end.
    if not result["count"] <= listed <= result["count"] + CONNECTIONS:
        raise RuntimeError(f"{store.name} has acknowledged {result['count']} instances, and lists {listed}")
    return result


def rates(options: argparse.Namespace) -> None:
    with both_stores(options.program) as stores:
        for measure in (lookups, registrations):
            turns = [[measure(store, options.seconds, turn) for store in stores] for turn in range(options.rounds)]
            for store, results in zip(stores, zip(*turns, strict=True), strict=True):
                median = {name: statistics.median(result[name] for result in results) for name in results[0]}
                print(
                    f"{store.name}: {median['rate']:.0f} {measure.__name__} a second; each takes "
                    f"{median['server']:.0f} µs of processor time in the server, and {median['wrk']:.0f} µs in wrk"
                )
            ratios = sorted(ours["rate"] / theirs["rate"] for ours, theirs in turns)
            print(f"ratio: {statistics.median(ratios):.1f}, from {ratios[0]:.1f} to {ratios[-1]:.1f}")


def fleet(options: argparse.Namespace) -> None:
    discovery_fleet.run(options.program, options.instances, options.observers)


def checks(options: argparse.Namespace) -> None:
    discovery_checks.run(options.program)


def drains(options: argparse.Namespace) -> None:
    discovery_drains.run(options.program, options.instances)


PARTS = {"burst": burst, "rates": rates, "fleet": fleet, "checks": checks, "drains": drains}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=os.path.abspath)
    parser.add_argument("--only", choices=PARTS, action="append", help="run only this part")
    parser.add_argument("--rounds", type=int, default=3, help="of `burst` and `rates`")
    parser.add_argument("--registrations", type=int, default=600, help="of `burst`")
    parser.add_argument("--seconds", type=int, default=2, help="of each turn of `rates`")
    parser.add_argument("--instances", type=int, default=5_000, help="of `fleet` and `drains`")
    parser.add_argument("--observers", type=int, default=200, help="of `fleet`")
    options = parser.parse_args()
    for name in options.only or PARTS:
        PARTS[name](options)
        print(f"load average after `{name}`: {os.getloadavg()[0]:.1f}", flush=True)


if __name__ == "__main__":
    main()
