#!/usr/bin/env python3
"""Lets two clusters with nodes of two releases meet, and checks that exactly one of them keeps serving:

system-tests/histories_test.py OLD_PROGRAM PROGRAM
"""

import os
import pathlib
import shutil
import socket
import subprocess
import sys
import tempfile
import time

from checked_load import call, wait

PROGRAMS = {"o": sys.argv[1], "n": sys.argv[2]}
# The releases of the nodes. The second cluster is the older one, and has the higher revision.
LAYOUTS = ["ooo nnn", "nnn ooo", "onn noo", "nnn onn", "onn nnn"]
LOWER, HIGHER = [0, 1, 2], [3, 4, 5]
STABLE_SECONDS = 10
SETTINGS = {"CONCORD_CLUSTER_VOTERS": "3", "CONCORD_PEERS_SECRET": "a secret for tests only"}


class Site:
    def __init__(self, layout):
        self.programs = [PROGRAMS[release] for release in layout.replace(" ", "")]
        self.work = pathlib.Path(tempfile.mkdtemp())
        self.nodes = {}
        sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(12)]
        ports = [free.getsockname()[1] for free in sockets]
        for free in sockets:
            free.close()
        self.http = [f"127.0.0.1:{port}" for port in ports[:6]]
        self.peers = ports[6:]

    def start(self, numbers, seeds, host="localhost"):
        names = ",".join(f"{host}:{self.peers[seed]}" for seed in seeds)
        for number in numbers:
            command = [self.programs[number], "start", "--data-dir", self.work / str(number), "--seeds", names]
            command += ["--http", self.http[number], "--peer", f"127.0.0.1:{self.peers[number]}"]
            with open(self.work / f"{number}.log", "a") as log:
                self.nodes[number] = subprocess.Popen(command, env=os.environ | SETTINGS, stdout=log, stderr=log)

    def kill(self, numbers):
        for number in numbers:
            self.nodes[number].kill()
            self.nodes[number].wait()

    def ready(self):
        return [number for number in LOWER + HIGHER if call(self.http[number], "GET", "/ready")]

    def form(self, numbers, writes):
        self.start(numbers, numbers)
        wait(f"a cluster forms; see {self.work}", lambda: set(numbers) <= set(self.ready()))
        for _ in range(writes):
            command = [PROGRAMS["n"], "--endpoints", self.http[numbers[0]], "put", "k", "v"]
            subprocess.run(command, check=True, capture_output=True)

    def check_that_only_the_higher_serves(self):
        marks = [self.work / str(number) / "other-cluster" for number in LOWER]
        wait(f"the lower cluster stops; see {self.work}", lambda: all(mark.exists() for mark in marks))
        wait(f"only the higher cluster serves; see {self.work}", lambda: self.ready() == HIGHER)
        end = time.monotonic() + STABLE_SECONDS
        while time.monotonic() < end:
            assert self.ready() == HIGHER, f"the result has changed; see {self.work}"


def check(layout):
    site = Site(layout)
    try:
        site.form(HIGHER, writes=8)
        site.form(LOWER, writes=2)
        site.kill(LOWER)
        site.start(LOWER, LOWER + HIGHER)
        site.check_that_only_the_higher_serves()
    finally:
        site.kill(site.nodes)
    shutil.rmtree(site.work)
    print(f"{layout}: only the cluster with the higher revision serves")


for layout in LAYOUTS:
    check(layout)
