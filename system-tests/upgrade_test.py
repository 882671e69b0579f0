#!/usr/bin/env python3
"""Upgrades three nodes on loopback, one after the other and under checked writes:

system-tests/upgrade_test.py OLD_PROGRAM NEW_PROGRAM
"""

import contextlib
import pathlib
import secrets
import shutil
import socket
import subprocess
import sys
import tempfile

from checked_load import Load, call, wait

OLD, NEW = sys.argv[1:]
work, nodes = pathlib.Path(tempfile.mkdtemp()), {}
with contextlib.ExitStack() as stack:
    ports = [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(6)]
HTTP, PEERS = ([f"127.0.0.1:{port}" for port in part] for part in (ports[:3], ports[3:]))


def start(program, number):
    flags = [
        "--data-dir",
        work / str(number),
        "--http",
        HTTP[number],
        "--peer",
        PEERS[number],
        "--seeds",
        ",".join(PEERS),
    ]
    with open(work / f"{number}.log", "a") as log:
        nodes[number] = subprocess.Popen(
            [program, "start", *flags, "--cluster-secret-file", work / "secret"], stdout=log, stderr=log
        )


def stop(number):
    nodes[number].terminate()
    assert nodes[number].wait(30) == 0, f"see {work}"


def wait_until_ready():
    wait(f"all nodes are ready; see {work}", lambda: all(call(address, "GET", "/ready") for address in HTTP))


def client(program, *words):
    return subprocess.run([program, "--endpoints", HTTP[0], *words], check=True, capture_output=True, text=True).stdout


def machine():
    return call(HTTP[0], "GET", "/status")["machine"]


def is_upgraded():
    versions = machine()
    return versions["version"] == versions["known"]


def replace(number, program, load):
    written = len(load.written)
    wait("100 further writes", lambda: len(load.written) > written + 100)
    stop(number)
    start(program, number)
    wait_until_ready()
    load.report(f"node {number} runs {program}")


def check_way_back(load):
    """Without a new machine version, the old release opens each upgraded directory, and serves all of its writes."""
    for number in range(3):
        replace(number, OLD, load)
    for number in range(3):
        replace(number, NEW, load)


def check_refusal(load):
    """A new machine version has ended the way back. The old release must refuse the directory, and leave it usable."""
    stop(0)
    start(OLD, 0)
    assert nodes[0].wait(90) != 0 and "newer" in (work / "0.log").read_text().splitlines()[-1], f"see {work}"
    start(NEW, 0)
    wait_until_ready()
    load.report(f"{OLD} has refused the upgraded directory")


(work / "secret").touch(0o600)
(work / "secret").write_text(secrets.token_hex())
try:
    for number in range(3):
        start(OLD, number)
    wait_until_ready()
    old_version = machine()["known"]
    load = Load(HTTP)
    # Until the last node has the new release, a node can return to the old one.
    for program, number in [(NEW, 0), (NEW, 1), (OLD, 0), (NEW, 0), (NEW, 2)]:
        replace(number, program, load)
    wait("the newest machine version", is_upgraded)
    if machine()["version"] == old_version:
        check_way_back(load)
    else:
        check_refusal(load)
    wait("equal states", lambda: "3 of 3 members were compared" in client(NEW, "health"))
    load.check()
    assert client(OLD, "get", "counter") == client(NEW, "get", "counter")
finally:
    for node in nodes.values():
        node.kill()
        node.wait()
shutil.rmtree(work)
