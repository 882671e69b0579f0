"""Measures how soon the list follows a server that `concord registry register --check` watches, with its defaults."""

import contextlib
import http.server
import statistics
import subprocess
import threading
import time
from collections.abc import Iterator

from cluster_life import Node, cluster, free_ports, wait

# The default of `--check-interval`.
INTERVAL_S = 1
# Each round moves the start and the stop of the server by an equal part of the interval.
ROUNDS = 10
QUIET_CHECKS = 10


class Server(http.server.ThreadingHTTPServer):
    checks = 0


class Health(http.server.BaseHTTPRequestHandler):
    server: Server

    def do_GET(self) -> None:
        self.server.checks += 1
        self.send_response_only(204)
        self.end_headers()


@contextlib.contextmanager
def serving(port: int) -> Iterator[Server]:
    """The port refuses connections before and afterwards."""
    with Server(("127.0.0.1", port), Health) as server:
        threading.Thread(target=server.serve_forever, args=(0.005,)).start()
        try:
            yield server
        finally:
            server.shutdown()


def is_listed(node: Node) -> bool:
    return bool(node.data("GET", "/services/web")["instances"])


def measure_delays(node: Node, port: int) -> None:
    listings, removals = [], []
    for number in range(ROUNDS):
        # The list has just changed, so a check has just run. No pause is the worst case.
        pause = INTERVAL_S * number / ROUNDS
        time.sleep(pause)
        with serving(port):
            listings.append(wait("the instance is listed", lambda: is_listed(node)))
            time.sleep(pause)
        removals.append(wait("the instance has left the list", lambda: not is_listed(node)))
    for event, delays in (("listed after the server starts", listings), ("unlisted after it stops", removals)):
        print(f"{event}: {statistics.median(delays):.2f} s in the median, and at most {max(delays):.2f} s")


def count_writes(node: Node, port: int) -> None:
    with serving(port) as server:
        wait("the instance is listed", lambda: is_listed(node))
        revision = node.status()["revision"]
        syncs = node.syncs()
        last = server.checks + QUIET_CHECKS
        wait("the checks have run", lambda: server.checks >= last)
        revisions = node.status()["revision"] - revision
        print(f"{QUIET_CHECKS} passing checks: {revisions} revisions, and {node.syncs() - syncs} syncs of the log")


def run(program: str) -> None:
    with cluster(program, 1, {}) as [node]:
        [port] = free_ports(1)
        command = [program, "--endpoints", f"127.0.0.1:{node.port}", "registry", "register", "web", "a", "address"]
        # With this TTL, no renewal of the lease counts as a write of a check.
        command += ["--ttl", "1h", "--check", f"http://127.0.0.1:{port}/health"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
            try:
                # The delays must not include the start of the command.
                with serving(port):
                    wait("the instance is listed", lambda: is_listed(node))
                wait("the instance has left the list", lambda: not is_listed(node))
                measure_delays(node, port)
                # This comes last, because a new node syncs its log by itself in its first seconds.
                count_writes(node, port)
            finally:
                process.kill()
