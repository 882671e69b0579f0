"""The server that a command with `--dir` has started ends only when its work is done."""

import contextlib
import os
import socket
import subprocess

import concord_kv
from processes import PATIENCE, frozen, is_running, program_of, wait_for
from test_scripts import at, concord, create

# A server fills an index with 5,000 keys at a time.
DOCUMENTS = 30_000
CREATE_INDEX = ["index", "create", "age", "$.age", "--prefix", "user:"]


def store(directory, batches):
    """Creates a store with these records, and leaves it without a server."""
    create(directory)
    with concord_kv.open(directory, timeout=PATIENCE) as db:
        for records in batches:
            db.put_many(records)
    concord("serve", directory, "--stop")


def store_megabytes(directory, count):
    store(directory, ({f"large{number}": os.urandom(500_000)} for number in range(2 * count)))


def store_documents(directory):
    starts = range(0, DOCUMENTS, 500)
    store(directory, ({f"user:{it:05}": {"age": it} for it in range(start, start + 500)} for start in starts))


def check_that_the_index_is_complete(directory):
    assert "filling" not in concord(*at(directory), "index", "list")
    assert f"user:{DOCUMENTS - 1}" in concord(*at(directory), "index", "lookup", "age", str(DOCUMENTS - 1))


@contextlib.contextmanager
def running(*words):
    pipe = subprocess.PIPE
    with subprocess.Popen(["concord", *words], stdin=pipe, stdout=pipe, stderr=pipe, text=True) as command:
        try:
            yield command
        finally:
            command.kill()


@contextlib.contextmanager
def command_with_lock(directory):
    """Gives a command that is the first to open the directory, and that runs until its input ends."""
    with running(*at(directory), "lock", "m", "--ttl", "10m", "--", "sh", "-c", "echo held; cat") as command:
        assert command.stdout.readline() == "held\n"
        yield command


def finish(command):
    _, errors = command.communicate(timeout=PATIENCE)
    assert command.returncode == 0, errors


def test_a_backup_succeeds_beside_health(directory, tmp_path):
    store_megabytes(directory, 20)
    backup = tmp_path / "nightly.backup"
    with running(*at(directory), "health") as health:
        wait_for(lambda: (directory / "http.sock").exists() or health.poll() is not None)
        concord(*at(directory), "backup", "create", "--to", backup)
        health.communicate(timeout=PATIENCE)
    concord("backup", "verify", backup)


def test_a_backup_outlasts_the_command_that_has_started_its_server(directory, tmp_path):
    store_megabytes(directory, 20)
    folder = tmp_path / "backups"
    folder.mkdir()
    backup = folder / "nightly.backup"

    def has_begun():
        with contextlib.suppress(FileNotFoundError):
            return any(file.stat().st_size for file in folder.iterdir())

    with command_with_lock(directory) as first, running(*at(directory), "backup", "create", "--to", backup) as second:
        wait_for(has_begun)
        with frozen(second.pid):
            finish(first)
        finish(second)
    concord("backup", "verify", backup)


def test_a_command_leaves_its_index_filled(directory):
    store_documents(directory)
    concord(*at(directory), *CREATE_INDEX)
    check_that_the_index_is_complete(directory)


def test_a_command_leaves_the_index_of_an_inner_command_filled(directory):
    store_documents(directory)
    concord(*at(directory), "lock", "m", "--ttl", "10m", "--", "concord", *at(directory), *CREATE_INDEX)
    check_that_the_index_is_complete(directory)


def test_an_index_works_after_a_command_has_built_it_again(directory):
    store_documents(directory)
    with command_with_lock(directory) as command:
        concord(*at(directory), *CREATE_INDEX)
        wait_for(lambda: "filling" not in concord(*at(directory), "index", "list"))
        finish(command)
    check_that_the_index_is_complete(directory)
    concord(*at(directory), "index", "reindex", "age")
    check_that_the_index_is_complete(directory)


def test_after_serve_the_server_of_a_command_stays(directory):
    create(directory)
    with command_with_lock(directory) as command:
        concord("serve", directory)
        server = program_of(directory)
        finish(command)
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(PATIENCE)
        connection.connect(str(directory / "http.sock"))
        connection.sendall(b"POST /api/v1/kv/runs/increment HTTP/1.0\r\nhost: localhost\r\n\r\n")
        assert connection.makefile().readline().split()[1] == "200"
    assert is_running(server)
