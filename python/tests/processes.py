"""Real processes for the tests: servers, the program on demand, and Python scripts."""

import asyncio
import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import textwrap
import threading
import time
import urllib.request
from concurrent.futures import Future

import psutil

# Only a failing test waits for this long.
PATIENCE = 120


def wait_for(condition):
    """Returns the first true result."""
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition has not become true"
        time.sleep(0.03)
    return result


def background(function, *arguments):
    """Returns a future. Unlike that of an executor, the thread cannot make a failed test hang."""
    future = Future()

    def run():
        try:
            future.set_result(function(*arguments))
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


def finished(result):
    """Gives the result of a call in either interface."""
    return asyncio.run(result) if asyncio.iscoroutine(result) else result


def outlast(db, seconds):
    """Returns when the clock of the store has advanced, for a test that needs a TTL or a timeout to pass."""
    db.put("clock", None, ttl=seconds)
    wait_for(lambda: db.record("clock") is None)


def in_parallel(count, function):
    futures = [background(function, number) for number in range(count)]
    return [future.result(PATIENCE) for future in futures]


@contextlib.contextmanager
def working(db, **options):
    """Runs the workers of either kind of handle, and gives the future of that."""
    stop = threading.Event()
    run = background(lambda: finished(db.run(stop, **options)))
    try:
        yield run
    finally:
        stop.set()
        run.result(PATIENCE)


@contextlib.contextmanager
def reserved_address():
    """Gives an address that refuses connections. The system gives it to nobody else, but a server can name it."""
    with socket.socket() as reservation:
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{reservation.getsockname()[1]}"
        if not psutil.LINUX:
            # On macOS, no server can bind the address of a bound socket, and connections to it time out.
            reservation.close()
        yield address


def state_of(task):
    """Returns the state of a process, or on Linux of a thread. One that is gone counts as a zombie."""
    try:
        return psutil.Process(int(task)).status()
    except psutil.NoSuchProcess:
        return psutil.STATUS_ZOMBIE


def is_running(pid):
    return state_of(pid) not in (psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD)


def command_lines():
    """Returns the arguments of each process, by its id."""
    lines = {}
    for pid in psutil.pids():
        with contextlib.suppress(psutil.Error, OSError):
            lines[pid] = psutil.Process(pid).cmdline()
    return lines


def program_of(directory):
    return int((directory / "http.pid").read_text())


def kill_group(leader):
    # macOS answers with EPERM if all processes of the group are zombies.
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(leader, signal.SIGKILL)


def kill_program(directory):
    with contextlib.suppress(FileNotFoundError, NotADirectoryError, ProcessLookupError, psutil.Error):
        pid = program_of(directory)
        # The file can outlive its process.
        if "serve" in psutil.Process(pid).cmdline():
            os.kill(pid, signal.SIGKILL)
            wait_for(lambda: not is_running(pid))


@contextlib.contextmanager
def frozen(pid):
    def tasks():
        # Linux stops each thread by itself.
        return os.listdir(f"/proc/{pid}/task") if psutil.LINUX else [pid]

    os.kill(pid, signal.SIGSTOP)
    try:
        wait_for(lambda: all(state_of(task) in (psutil.STATUS_STOPPED, psutil.STATUS_ZOMBIE) for task in tasks()))
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


class Node:
    def __init__(self, directory, *flags, **variables):
        self._reservations = contextlib.ExitStack()
        self.address = self._reservations.enter_context(reserved_address())
        self.url = f"http://{self.address}"
        self._command = ["concord", "start", "--data-dir", directory, "--http", self.address, *flags]
        self._variables = {**os.environ, **variables}

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()
        self._reservations.close()

    def start(self):
        self.process = subprocess.Popen(self._command, env=self._variables)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def call(self, method, path, body=None):
        data = None if body is None else json.dumps(body).encode()
        headers = {"content-type": "application/json"}
        request = urllib.request.Request(f"{self.url}/api/v1{path}", data, headers, method=method)
        with urllib.request.urlopen(request, timeout=PATIENCE) as answer:
            return json.load(answer)["data"]

    def is_ready(self):
        assert self.process.poll() is None
        try:
            return self.call("GET", "/ready")
        except OSError:
            return False


class Script(subprocess.Popen):
    """A Python program. It tells its progress on standard output, and waits on standard input."""

    def __init__(self, parts, **options):
        command = [sys.executable, "-u", "-c", "\n".join(map(textwrap.dedent, parts))]
        pipe = subprocess.PIPE
        super().__init__(command, stdin=pipe, stdout=pipe, text=True, start_new_session=True, **options)

    def line(self):
        return self.stdout.readline().strip()

    def proceed(self):
        print(file=self.stdin, flush=True)

    def result(self):
        output = self.stdout.read()
        assert self.wait(PATIENCE) == 0
        return output.strip()

    def __exit__(self, *details):
        kill_group(self.pid)
        super().__exit__(*details)
