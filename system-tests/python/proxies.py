"""Runs workers, locks and watches behind nginx and HAProxy, which are configured as in the manual:

proxies.py PROGRAM [IDLE_SECONDS]

The clients idle for three minutes, and then all nodes are down for 30 seconds. Its files are in the current directory.
"""

import asyncio
import collections
import contextlib
import logging
import logging.handlers
import os
import re
import secrets
import socket
import subprocess
import sys
import threading
import time
import urllib.request
from concurrent.futures import Future
from pathlib import Path

import concord_kv
from concord_kv import aio

PROGRAM = sys.argv[1]
IDLE_SECONDS = int(sys.argv[2]) if len(sys.argv) > 2 else 180
OUTAGE_SECONDS = 30
PATIENCE = 120
MANUAL = Path(__file__).parents[2] / "docs/guide/application.md"
NGINX = """daemon off; master_process off; pid nginx.pid; events {}
http {
access_log off; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
%s
}"""
JOBS = ["returns", "completes", "fails"]


def wait(what, condition):
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, f"not in time: {what}"
        time.sleep(0.1)
    return result


def background(function, *arguments):
    future = Future()

    def run():
        try:
            future.set_result(function(*arguments))
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


def failure_of(url):
    """One request without retries, as any other client of the proxy makes it."""
    try:
        with urllib.request.urlopen(url, timeout=PATIENCE):
            return None
    except OSError as error:
        return error


class Servers:
    def __init__(self, stack):
        self.stack = stack
        self.http, self.peers = ([self.reserve() for _ in range(3)] for _ in range(2))
        self.secret = secrets.token_hex()
        self.nodes = []

    def reserve(self):
        """Keeps other programs from getting the port, also during the outage."""
        reservation = self.stack.enter_context(socket.socket())
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{reservation.getsockname()[1]}"

    def start(self, name, command, **options):
        with open(f"{name}.log", "a") as log:
            process = self.stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log, **options))
        self.stack.callback(process.kill)
        return process

    def start_nodes(self):
        variables = {**os.environ, "CONCORD_PEERS_SECRET": self.secret}
        for number, (http, peer) in enumerate(zip(self.http, self.peers, strict=True)):
            flags = ["--data-dir", f"node-{number}", "--http", http, "--peer", peer, "--seeds", ",".join(self.peers)]
            self.nodes.append(self.start(f"node-{number}", [PROGRAM, "start", *flags], env=variables))
        wait("the nodes are ready", lambda: not any(failure_of(f"http://{http}/ready") for http in self.http))

    def kill_nodes(self):
        for node in self.nodes:
            node.kill()
            node.wait()

    def configuration(self, beginning, address):
        """Changes only the addresses."""
        text = re.search(rf"```\w+\n({beginning}.*?)```", MANUAL.read_text(), re.DOTALL)[1]
        for number, replacement in [*enumerate(self.http, 1), (9, address)]:
            text = text.replace(f"10.0.0.{number}:4000", replacement)
        assert "10.0.0." not in text
        return text

    def start_proxies(self):
        nginx, haproxy = self.reserve(), self.reserve()
        Path("nginx.conf").write_text(NGINX % self.configuration("upstream concord", nginx))
        Path("haproxy.cfg").write_text(self.configuration("listen concord", haproxy))
        self.start("nginx", ["nginx", "-c", "nginx.conf", "-e", "stderr", "-p", os.getcwd()])
        self.start("haproxy", ["haproxy", "-db", "-f", "haproxy.cfg"])
        urls = {"nginx": f"http://{nginx}", "haproxy": f"http://{haproxy}"}
        wait("the proxies are ready", lambda: not any(failure_of(f"{url}/ready") for url in urls.values()))
        return urls


class Clients:
    """Workers of both interfaces, the holder of a lock, a client that waits for it, and a watch."""

    def __init__(self, name, url):
        self.name = name
        self.db = concord_kv.connect(url)
        self.queues = [f"{name}-{kind}" for kind in ("a", "b", "asyncio")]
        self.runs = []
        self.events = []
        self.holders = []
        self.may_end, self.may_release, self.stop = (threading.Event() for _ in range(3))
        async_db = aio.connect(url)
        for handle, queue in zip([self.db, self.db, async_db], self.queues, strict=True):
            handle.queue(queue).worker(attempts=1)(self.work)
        self.tasks = [background(self.db.run, self.stop), background(asyncio.run, async_db.run(self.stop))]
        self.tasks.append(background(self.hold, "holder"))
        wait("the lock is held", lambda: self.holders)
        self.tasks.append(background(self.hold, "waiter"))
        self.tasks.append(background(self.follow, self.db.scan(f"{name}:").revision))

    def work(self, job):
        self.runs.append((job.value, job.id))
        self.may_end.wait()
        if job.id == "fails":
            raise concord_kv.GiveUp("as planned")
        if job.id != "returns":
            job.complete(lambda tx: tx.add(f"{self.name}:completed", 1))

    def hold(self, role):
        # A holder gives up after its TTL, so that must exceed the outage. The waiter has the default.
        with self.db.lock(self.name, ttl=4 * OUTAGE_SECONDS if role == "holder" else 10) as lock:
            self.holders.append(role)
            self.may_release.wait()
            lock.put(f"last-holder:{self.name}", role)
            self.holders.append(role)

    def follow(self, revision):
        with self.db.watch(f"{self.name}:", after=revision) as events:
            for event in events:
                self.events.append(event.value)
                if event.value == 2 * len(self.queues):
                    return

    def check_running(self):
        assert not any(task.done() for task in self.tasks), [task.exception() for task in self.tasks if task.done()]
        assert self.holders == ["holder"]

    def enqueue(self, ids):
        for queue in self.queues:
            self.db.queue(queue).enqueue_many([queue] * len(ids), ids=ids)

    def check_end(self):
        self.enqueue(["after the outage"])
        statuses = self.db.queues
        wait("all jobs have ended", lambda: not any(one.waiting + one.running for one in statuses(self.name)))
        self.may_release.set()
        self.stop.set()
        for task in self.tasks:
            task.result(PATIENCE)
        expected = [(queue, id) for queue in self.queues for id in [*JOBS, "after the outage"]]
        assert collections.Counter(self.runs) == collections.Counter(expected), self.runs
        assert [job.error for queue in self.queues for job in self.db.queue(queue).jobs("dead")] == ["as planned"] * 3
        assert self.events == [1, 2, 3, 4, 5, 6], self.events
        assert self.holders == ["holder", "holder", "waiter", "waiter"], self.holders


def idle(urls, everybody):
    """The clients do nothing, while another one sends a request now and then."""
    warnings = logging.handlers.BufferingHandler(1000)
    logging.getLogger("concord_kv").addHandler(warnings)
    end = time.monotonic() + IDLE_SECONDS
    while time.monotonic() < end:
        for name, url in urls.items():
            failure = failure_of(f"{url}/api/v1/kv?limit=1")
            assert failure is None, f"another client of {name} got an error: {failure}"
        time.sleep(0.5)
    assert not warnings.buffer, [record.getMessage() for record in warnings.buffer]
    for clients in everybody:
        clients.check_running()


def main():
    logging.basicConfig(filename="clients.log", format="%(asctime)s %(levelname)s %(message)s")
    with contextlib.ExitStack() as stack:
        servers = Servers(stack)
        servers.start_nodes()
        urls = servers.start_proxies()
        everybody = [Clients(name, url) for name, url in urls.items()]
        idle(urls, everybody)
        print(f"no client got an error in {IDLE_SECONDS} idle seconds", flush=True)

        for clients in everybody:
            clients.enqueue(JOBS)
        wait("all jobs run", lambda: all(len(clients.runs) == 3 * len(JOBS) for clients in everybody))
        servers.kill_nodes()
        for clients in everybody:
            clients.may_end.set()
        time.sleep(OUTAGE_SECONDS)
        servers.start_nodes()
        for clients in everybody:
            clients.check_running()
            clients.check_end()
        print(f"after an outage of {OUTAGE_SECONDS} seconds, each job has run once, and locks and watches continue")


if __name__ == "__main__":
    main()
