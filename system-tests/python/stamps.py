"""Checks the hits of Python and Rust on one directory: under an owner of the last release, and under planted bugs.

usage: stamps.py OLD_PROGRAM, through `run`
"""

import contextlib
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
from pathlib import Path
from time import monotonic

import concord_kv
from histories import KEY
from processes import PATIENCE, background, kill_program, wait_for
from test_histories import StaleRead, checked_run, concord

OLD_PROGRAM = sys.argv[1]
CHECKOUT = os.environ["CHECKOUT"]
# The test of `concord-handle` that turns its program into a process of a history.
RUST_ENTRY = "i6_histories_with_hits_are_linearizable_under_all_faults"
# The pause between the reads of a Rust process, which keeps the history short.
PACE_SECONDS = 0.002
# A planted bug must show within this number of histories. A correct owner passes as many.
HISTORIES = 8


def build_rust_tests():
    packages = ["--package=concord-handle", "--package=concord-features"]
    command = ["cargo", "test", "--locked", "--no-run", "--tests", "--message-format=json", *packages]
    output = subprocess.run(command, cwd=CHECKOUT, check=True, stdout=subprocess.PIPE).stdout
    programs = [message for message in map(json.loads, output.splitlines()) if message.get("executable")]
    return next(program["executable"] for program in programs if program["target"]["name"] == "concord_handle")


RUST_TESTS = build_rust_tests()


class RustProcess:
    """`stamps/tests/worker.rs` of `concord-handle` has the requests, and `stamps/planted.rs` the behaviours."""

    def __init__(self, directory, behaviour="Correct"):
        near, far = socket.socketpair()
        variables = {**os.environ, "STAMPS_WORKER": json.dumps([str(directory), behaviour])}
        command = [RUST_TESTS, RUST_ENTRY, "--nocapture"]
        with near, far:
            self._process = subprocess.Popen(command, env=variables, stdin=far, stdout=subprocess.DEVNULL)
            self._lines = near.makefile("rw")
        self.ask("IsOwner")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()
        self._lines.close()

    def kill(self):
        self._process.kill()
        self._process.wait()

    def ask(self, request):
        print(json.dumps(request), file=self._lines, flush=True)
        return json.loads(self._lines.readline())


@contextlib.contextmanager
def reading(process, run):
    """Adds the reads of a Rust process to the history, and gives a function that counts its hits."""
    stop = threading.Event()
    reads = []

    def read():
        while not stop.wait(PACE_SECONDS):
            called = monotonic()
            reply = process.ask({"Get": {"key": int(KEY), "token": None}})
            reads.append({**reply, "reader": "Rust", "called": called, "returned": monotonic()})

    reader = background(read)
    try:
        yield lambda: sum(read["is_hit"] for read in reads)
    finally:
        stop.set()
        reader.result(PATIENCE)
    assert reads
    run.reads += reads


@contextlib.contextmanager
def new_directory():
    directory = Path(tempfile.mkdtemp(dir=".")).resolve() / "data"
    try:
        yield directory
    finally:
        kill_program(directory)
    shutil.rmtree(directory.parent)


@contextlib.contextmanager
def old_application(directory):
    command = [OLD_PROGRAM, "start", "--data-dir", directory, "--http", "127.0.0.1:0"]
    variables = {**os.environ, "CONCORD_SHARED": "true", "CONCORD_AUTH_MODE": "on"}
    with subprocess.Popen(command, env=variables, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        try:
            assert process.stdout.readline()
            concord("--dir", directory, "ready", "--wait", "1m", program=OLD_PROGRAM)
            yield process
        finally:
            process.kill()


def old_owner_and_its_successor_give_hits(end):
    with (
        new_directory() as directory,
        old_application(directory) as owner,
        RustProcess(directory) as first,
        RustProcess(directory) as second,
        concord_kv.open(directory, timeout=PATIENCE) as db,
        checked_run(db, directory) as run,
        reading(first, run) as first_hits,
        reading(second, run) as second_hits,
    ):
        run.wait_for_readers()
        run.write(50)
        run.wait_for_readers()
        wait_for(lambda: first_hits() and second_hits())
        end(owner)
        owner.wait(PATIENCE)
        run.write(50)
        # One of them is now the owner, and only the other one has further hits.
        earlier_hits = first_hits() + second_hits()
        wait_for(lambda: first_hits() + second_hits() > earlier_hits)
        run.wait_for_readers()
        run.write(50)


def history_under(behaviour):
    """Only Python reads. The first owner is killed, and the second one takes over before any server can."""
    with (
        new_directory() as directory,
        RustProcess(directory, behaviour) as first,
        RustProcess(directory, behaviour) as second,
        concord_kv.open(directory, timeout=PATIENCE) as db,
        checked_run(db, directory) as run,
    ):
        run.wait_for_readers()
        run.write(40)
        run.wait_for_readers()
        run.read()
        first.kill()
        wait_for(lambda: second.ask("IsOwner")["is_owner"])
        run.write()


def first_stale_history(behaviour):
    for number in range(1, HISTORIES + 1):
        try:
            history_under(behaviour)
        except StaleRead:
            return number
    return None


for end in (subprocess.Popen.kill, subprocess.Popen.terminate):
    old_owner_and_its_successor_give_hits(end)
    print(f"linearizable under an owner of the last release, and after its end by {end.__name__}")
assert first_stale_history("Correct") is None
print(f"{HISTORIES} histories under correct owners are linearizable")
for bug in ("ClearAfterPublishing", "GrantWithoutComparison", "KeepStampsAtTakeover"):
    number = first_stale_history({"Faulty": bug})
    assert number is not None, f"no history shows {bug}"
    print(f"history {number} shows {bug}")
