#!/usr/bin/env python3
"""Runs the program of another system in a cluster with the native one, on loopback and under checked writes:

    system-tests/emulation_test.py NATIVE_PROGRAM EMULATOR FOREIGN_PROGRAM

The two programs take turns with each data directory, and each turn ends with SIGKILL.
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

from checked_load import Load, call, wait

if len(sys.argv) != 4:
    sys.exit(__doc__)
NATIVE, FOREIGN = [os.path.abspath(sys.argv[1])], [sys.argv[2], os.path.abspath(sys.argv[3])]
work, nodes = pathlib.Path(tempfile.mkdtemp()), {}
with contextlib.ExitStack() as stack:
    ports = [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(6)]
HTTP, PEERS = ([f"127.0.0.1:{port}" for port in part] for part in (ports[:3], ports[3:]))


def start(program, number, *flags):
    # Relative paths mean the same on both systems.
    with open(work / f"{number}.log", "a") as log:
        nodes[number] = subprocess.Popen(
            [*program, "start", "--http", HTTP[number], *flags], cwd=work, stdout=log, stderr=log
        )


def start_member(program, number):
    start(
        program,
        number,
        "--data-dir",
        str(number),
        "--peer",
        PEERS[number],
        "--seeds",
        ",".join(PEERS),
        "--cluster-secret-file",
        "secret",
    )


def kill_all():
    for node in nodes.values():
        node.kill()
    while nodes:
        nodes.popitem()[1].wait()


def wait_until_ready():
    wait(f"all nodes are ready; see {work}", lambda: all(call(HTTP[number], "GET", "/ready") for number in nodes))


def client(program, *words, check=True):
    variables = os.environ | {"CONCORD_ENDPOINTS": HTTP[0]}
    return subprocess.run(
        [*program, *words], cwd=work, env=variables, check=check, stdout=subprocess.PIPE, encoding="utf-8", timeout=120
    ).stdout


(work / "secret").touch(0o600)
(work / "secret").write_text(secrets.token_hex())
try:
    load = Load(HTTP)
    for programs in [
        (FOREIGN, NATIVE, NATIVE),
        (NATIVE, FOREIGN, FOREIGN),
        (FOREIGN, FOREIGN, FOREIGN),
        (FOREIGN, NATIVE, NATIVE),
    ]:
        kill_all()
        for number, program in enumerate(programs):
            start_member(program, number)
        wait_until_ready()
        # The next turn starts from a snapshot and the log after it.
        client(FOREIGN, "cluster", "snapshot")
        written = len(load.written)
        wait("100 further writes", lambda written=written: len(load.written) > written + 100)
        load.report(f"{programs.count(FOREIGN)} of 3 nodes are emulated")
    wait("equal states", lambda: "3 of 3 members were compared" in client(NATIVE, "health", check=False))
    load.check()

    # This value is stored compressed.
    text = "Grüße " * 1_000
    client(FOREIGN, "put", "größe", text)
    records = client(NATIVE, "scan", "--prefix", "load:")
    for name, writer, reader in [("there", NATIVE, FOREIGN), ("back", FOREIGN, NATIVE)]:
        client(writer, "backup", "create", "--to", f"{name}.backup")
        kill_all()
        client(reader, "backup", "restore", f"{name}.backup", "--data-dir", name)
        start(reader, 0, "--data-dir", name)
        wait_until_ready()
        assert client(reader, "get", "größe").rstrip("\n") == text
        assert client(reader, "scan", "--prefix", "load:") == records
    print("each system restores a backup of the other")
finally:
    kill_all()
shutil.rmtree(work)
