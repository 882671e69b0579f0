"""Processes that repeat their reads stay linearizable under the faults of a directory."""

import contextlib
import json
import os
import subprocess
import sys
from time import monotonic

import histories
from histories import KEY, READERS, Writes, stale_read
from processes import PATIENCE, Node, kill_program, wait_for


class StaleRead(AssertionError):
    pass


class Run:
    """This process writes, and three others read."""

    def __init__(self, db, log):
        self.db = db
        self.writes = Writes()
        self.reads = []
        self._log = log
        self._rest = ""

    def write(self, count=10):
        for _ in range(count):
            value = len(self.writes)
            with self.writes.of(value):
                self.db.put(KEY, value)
            self.read()
        return value

    def read(self):
        read = {"reader": "writer", "called": monotonic(), "value": self.db.get(KEY), "returned": monotonic()}
        self.reads.append(read)
        return read["value"]

    def wait_for_readers(self, progress="hits"):
        """Returns when this field has changed between two further reads of each reader."""
        since = monotonic()

        def has_progress(reader):
            return len({it[progress] for it in self.reads if it["reader"] == reader and it["called"] > since}) > 1

        wait_for(lambda: self._collect() and all(map(has_progress, READERS)))

    def _collect(self):
        *lines, self._rest = (self._rest + self._log.read()).split("\n")
        self.reads += map(json.loads, lines)
        return self.reads


@contextlib.contextmanager
def checked_run(db, directory):
    path = directory.parent / "history"
    path.touch()
    command = [sys.executable, histories.__file__, directory, path, str(PATIENCE)]
    with open(path) as log, subprocess.Popen(command, stdin=subprocess.PIPE) as readers:
        run = Run(db, log)
        yield run
        run.wait_for_readers("called")
    assert readers.returncode == 0
    if read := stale_read(run.writes, run.reads):
        raise StaleRead(read)


def concord(*arguments, program="concord"):
    subprocess.run([program, *arguments], check=True, timeout=PATIENCE)


def test_the_check_finds_stale_early_and_reordered_reads():
    def is_explained(*reads):
        fields = [dict(zip(("called", "returned", "value"), read, strict=True)) for read in reads]
        return stale_read([(0, 0, None), (10, 20, 1), (30, 40, None)], fields) is None

    assert is_explained((11, 14, 1), (12, 15, None), (31, 32, 1), (33, 34, None))
    assert not is_explained((21, 22, None))
    assert not is_explained((1, 2, 1))
    assert not is_explained((11, 12, 1), (13, 14, None))


def test_reads_are_linearizable_under_kills_restarts_restores_expiry_and_forks(db, directory, tmp_path):
    with checked_run(db, directory) as run:
        run.write(1)
        for fault in (kill_program, lambda it: concord("serve", it, "--restart"), kill_program):
            run.wait_for_readers()
            run.read()
            fault(directory)
            saved = run.write(30)
        concord("--dir", directory, "backup", "create", "--to", tmp_path / "saved.backup")
        run.write()
        run.wait_for_readers()
        with run.writes.of(saved):
            concord("--dir", directory, "backup", "restore", tmp_path / "saved.backup", "--yes")
        run.wait_for_readers()
        with run.writes.of(None):
            with run.writes.of("brief"):
                db.put(KEY, "brief", ttl=0.3)
            wait_for(lambda: db.record(KEY) is None)
        run.wait_for_readers()
        run.write()


def test_reads_are_linearizable_while_the_server_stays_and_the_owner_changes(db, directory):
    with checked_run(db, directory) as run:
        run.write()
        for _ in range(2):
            run.wait_for_readers()
            with Node(directory, CONCORD_SHARED="true") as owner:
                wait_for(lambda: run.write(1) and owner.is_ready())
                run.write()
                run.wait_for_readers()
            run.write()


def test_reads_are_linearizable_under_an_owner_without_stamps(db, directory):
    """`EARLIER_CONCORD` can name the program of an earlier release. Without it, an audit of reads prevents stamps."""
    earlier = os.environ.get("EARLIER_CONCORD")
    directory.mkdir()
    if earlier is None:
        (directory / "concord.toml").write_text("[audit]\nenabled = true\nlog_reads = true\n")
    concord("serve", directory, program=earlier or "concord")
    with checked_run(db, directory) as run:
        run.wait_for_readers("called")
        run.write()
        run.wait_for_readers("called")
        assert not any(read.get("hits") for read in run.reads)
        (directory / "concord.toml").write_text("")
        # The readers start the present program. Only a restart then raises the machine version.
        kill_program(directory)
        run.write()
        concord("serve", directory, "--restart")
        run.write()
        run.wait_for_readers()
        run.write()
