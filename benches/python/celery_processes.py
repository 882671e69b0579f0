"""The servers and workers of `celery_compare.py`, and what Linux counts for them."""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import concord_kv
import redis
from compare import PATIENCE, redis_server


@dataclass
class Store:
    directory: Path
    uri: str
    pid: int
    # Counts the tasks that are due later.
    count_delayed: Callable[[], int]


def wait(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"not in time: {what}")
        time.sleep(0.1)


@contextlib.contextmanager
def scratch() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(dir=os.environ.get("CONCORD_BENCH_DIR")) as directory:
        yield Path(directory).resolve()


@contextlib.contextmanager
def new_redis() -> Iterator[Store]:
    with scratch() as directory, redis_server(str(directory)) as port, redis.Redis("127.0.0.1", port) as client:
        # A worker holds them as unacknowledged messages.
        yield Store(directory, f"redis://127.0.0.1:{port}", client.info()["process_id"], lambda: client.hlen("unacked"))


@contextlib.contextmanager
def new_concord() -> Iterator[Store]:
    with scratch() as directory, concord_kv.open(directory / "data") as db:
        db.get("keep the program running")
        pid = int((directory / "data/http.pid").read_text())
        try:
            yield Store(directory, f"concord://{directory}/data", pid, lambda: db.queue("celery").status().delayed)
        finally:
            os.kill(pid, signal.SIGKILL)


@contextlib.contextmanager
def worker(store: Store, name: str, *options: str) -> Iterator[int]:
    """Gives the id of its main process, once it consumes."""
    command = [sys.executable, Path(__file__).with_name("celery_tasks.py"), store.uri, f"--hostname={name}@bench"]
    log = store.directory / f"{name}.log"
    with log.open("w") as output:
        process = subprocess.Popen(
            [*command, *options], cwd=store.directory, stdout=output, stderr=output, start_new_session=True
        )
    try:
        ready = store.directory / f"ready-{name}@bench"
        wait("the worker starts", lambda: ready.exists() or process.poll() is not None)
        if process.poll() is not None:
            sys.exit(f"the worker has ended:\n{log.read_text()}")
        yield process.pid
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def with_children(pid: int) -> list[int]:
    lists = Path(f"/proc/{pid}/task").glob("*/children")
    return [pid, *(int(child) for children in lists for child in children.read_text().split())]


def processor_seconds(pids: list[int]) -> float:
    fields = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids]
    return sum(int(one[11]) + int(one[12]) for one in fields) / os.sysconf("SC_CLK_TCK")


def number_after(name: str, text: str) -> float:
    return next(float(line.split()[1]) for line in text.splitlines() if line.split()[:1] == [name])


def mebibytes(pids: list[int]) -> float:
    """Adds the proportional set sizes, so that pages that forked processes share count once."""
    return sum(number_after("Pss:", Path(f"/proc/{pid}/smaps_rollup").read_text()) for pid in pids) / 1024
