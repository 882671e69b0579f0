#!/usr/bin/env python3
"""Upgrades three nodes on loopback, one after the other and under checked writes, none of which may fail:

system-tests/upgrade_test.py OLD_PROGRAM NEW_PROGRAM [open | protected]

Without the last argument, it upgrades one cluster of each kind.
"""

import contextlib
import os
import pathlib
import secrets
import shutil
import socket
import subprocess
import sys
import tempfile
import urllib.error

from checked_load import Load, call, send, wait

OLD, NEW, *KINDS = sys.argv[1:]


class Cluster:
    """`settings` has the variables for the next start of a node."""

    def __init__(self, token: str | None) -> None:
        self.token = token
        self.settings = {"CONCORD_AUTH_MODE": "on", "CONCORD_ROOT_TOKEN": token} if token else {}
        self.work = pathlib.Path(tempfile.mkdtemp())
        self.nodes: dict[int, subprocess.Popen] = {}
        with contextlib.ExitStack() as stack:
            ports = [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(6)]
        self.http = [f"127.0.0.1:{port}" for port in ports[:3]]
        self.peers = [f"127.0.0.1:{port}" for port in ports[3:]]
        (self.work / "secret").touch(0o600)
        (self.work / "secret").write_text(secrets.token_hex())

    def start(self, program: str, number: int) -> None:
        flags = ["--data-dir", self.work / str(number), "--http", self.http[number], "--peer", self.peers[number]]
        flags += ["--seeds", ",".join(self.peers), "--cluster-secret-file", self.work / "secret"]
        # A client may have chosen the node just before it is told to stop.
        variables = {**os.environ, **self.settings, "CONCORD_HTTP_DRAIN": "1s"}
        with open(self.work / f"{number}.log", "a") as log:
            self.nodes[number] = subprocess.Popen([program, "start", *flags], env=variables, stdout=log, stderr=log)

    def stop(self, number: int) -> None:
        self.nodes[number].terminate()
        assert self.nodes[number].wait(30) == 0

    def start_all(self, program: str) -> None:
        for number in range(3):
            self.start(program, number)
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        wait("all nodes are ready", lambda: all(call(address, "GET", "/ready") for address in self.http))

    def client(self, program: str, *words: str) -> str:
        variables = {**os.environ, "CONCORD_ENDPOINTS": self.http[0], "CONCORD_TOKEN": self.token or ""}
        return subprocess.run([program, *words], env=variables, check=True, capture_output=True, text=True).stdout

    def machine(self) -> dict:
        return send(self.http[0], "GET", "/status", token=self.token)["machine"]

    def is_upgraded(self) -> bool:
        versions = self.machine()
        return versions["version"] == versions["known"]

    def check_access(self) -> None:
        """Each node of a protected cluster refuses a request without a token, and each of an open one answers it."""
        for address in self.http:
            try:
                send(address, "GET", "/kv?prefix=counter")
                status = 200
            except urllib.error.HTTPError as refusal:
                status = refusal.code
            assert status == (401 if self.token else 200), f"{address} answers {status} without a token"

    def close(self) -> None:
        for node in self.nodes.values():
            node.kill()
            node.wait()


def replace(cluster: Cluster, load: Load, number: int, program: str, refusing: str | None = None) -> None:
    """As behind a load balancer, the node gets no requests meanwhile. The program `refusing` tries to start first."""
    written = len(load.written)
    wait("100 further writes", lambda: len(load.written) > written + 100)
    load.addresses = [address for address in cluster.http if address != cluster.http[number]]
    cluster.stop(number)
    if refusing:
        cluster.start(refusing, number)
        assert cluster.nodes[number].wait(90) != 0
        assert "newer" in (cluster.work / f"{number}.log").read_text().splitlines()[-1]
        print(f"{refusing} has refused the upgraded directory", flush=True)
    cluster.start(program, number)
    cluster.wait_until_ready()
    cluster.check_access()
    load.addresses = cluster.http
    load.report(f"node {number} runs {program}")


def upgrade(cluster: Cluster) -> None:
    cluster.start_all(OLD)
    old_version = cluster.machine()["known"]
    load = Load(cluster.http, token=cluster.token)
    # Until the last node has the new release, a node can return to the old one.
    for program, number in [(NEW, 0), (NEW, 1), (OLD, 0), (NEW, 0), (NEW, 2)]:
        replace(cluster, load, number, program)
    wait("the newest machine version", cluster.is_upgraded)
    if cluster.machine()["version"] == old_version:
        # The old release opens each upgraded directory, and serves all of its writes.
        for program in (OLD, NEW):
            for number in range(3):
                replace(cluster, load, number, program)
    else:
        # A new machine version has ended the way back. The old release must leave the directory usable.
        replace(cluster, load, 0, NEW, refusing=OLD)
    wait("equal states", lambda: "3 of 3 members were compared" in cluster.client(NEW, "health"))
    load.check()
    assert not load.failures, f"{len(load.failures)} requests have failed: {load.failures[:10]}"
    assert cluster.client(OLD, "get", "counter") == cluster.client(NEW, "get", "counter")


def check_lost_setting(cluster: Cluster) -> None:
    """The cluster stays protected if one node starts without `auth.mode`, and if all do."""
    cluster.settings = {}
    for numbers in ([1], [0, 1, 2]):
        for number in numbers:
            cluster.stop(number)
        for number in numbers:
            cluster.start(NEW, number)
        cluster.wait_until_ready()
        cluster.check_access()
        assert cluster.client(NEW, "get", "counter")
        print(f"without auth.mode on the nodes {numbers}, each node demands a token", flush=True)


for kind in KINDS or ["open", "protected"]:
    token = {"open": None, "protected": f"sk_concord_{secrets.token_urlsafe(32)}"}[kind]
    with contextlib.closing(Cluster(token)) as cluster:
        print(f"{kind} cluster; after a failure, see {cluster.work}", flush=True)
        upgrade(cluster)
        if token:
            check_lost_setting(cluster)
    shutil.rmtree(cluster.work)
