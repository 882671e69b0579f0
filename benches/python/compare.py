"""Compares the Python package with redis-py, diskcache, huey and Dramatiq: `cargo xtask bench compare --python`.

The stores alternate. A ratio is the median of the ratios of the rounds, and above 1 Concord is faster.
"""

import argparse
import contextlib
import multiprocessing
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import partial

import concord_kv
import stores

PATIENCE = 120
Work = Callable[[stores.Run], float]

# The processes, the operations of each, and the stores.
ROWS: dict[str, tuple[int, int, dict[str, Work]]] = {
    # It reads 100 keys again and again, so nearly all gets of Concord are hits.
    "get": (
        1,
        20_000,
        {"Concord": stores.get_concord, "redis-py": stores.get_redis, "redis-py, Unix socket": stores.get_redis_socket},
    ),
    "tcp-put": (1, 3000, {"Concord": stores.put_concord_tcp, "redis-py": stores.put_redis}),
    "put": (8, 1000, {"Concord": stores.put_concord, "diskcache": stores.put_diskcache}),
    "jobs": (4, 1000, {"Concord": stores.jobs_concord, "huey": stores.jobs_huey, "Dramatiq": stores.jobs_dramatiq}),
    "batches": (4, 1000, {"Concord": stores.batches_concord, "huey": stores.jobs_huey}),
}


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return free.getsockname()[1]


@contextlib.contextmanager
def concord_server(directory: str) -> Iterator[str]:
    """Runs the program beside the interpreter as a server on TCP, and yields its URL."""
    address = f"127.0.0.1:{free_port()}"
    program = os.path.join(os.path.dirname(sys.executable), "concord")
    command = [program, "start", "--data-dir", f"{directory}/server", "--http", address]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("CONCORD_")}
    with subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL) as server:
        try:
            with concord_kv.connect(f"http://{address}", timeout=PATIENCE) as db:
                db.get("wait for the start")
            yield f"http://{address}"
        finally:
            server.kill()


@contextlib.contextmanager
def redis_server(directory: str) -> Iterator[int]:
    port = free_port()
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--unixsocket", "redis.sock"]
    command += ["--appendonly", "yes", "--appendfsync", "always", "--save", ""]
    # Cargo sets this variable for the compiler. The allocator of Redis would read it too.
    environment = {name: value for name, value in os.environ.items() if name != "MALLOC_CONF"}
    with subprocess.Popen(command, cwd=directory, env=environment, stdout=subprocess.PIPE, text=True) as server:
        try:
            if not any("ready to accept" in line.lower() for line in server.stdout):
                sys.exit("redis-server has not started")
            yield port
        finally:
            server.kill()


def operations_per_second(directory: str, servers: tuple[int, str], processes: int, count: int, work: Work) -> float:
    context = multiprocessing.get_context("fork")
    started = context.Value("d", 0)
    ends = context.Queue()

    def note_start() -> None:
        started.value = started.value or time.monotonic()

    start = context.Barrier(processes, note_start, PATIENCE)
    run = stores.Run(directory, *servers, count, start, context.Value("q", processes * count), context.Event())
    children = [context.Process(target=lambda: ends.put(work(run)), daemon=True) for _ in range(processes)]
    for child in children:
        child.start()
    ended = max(ends.get(timeout=PATIENCE) for _ in children)
    for child in children:
        child.join()
    return processes * count / (ended - started.value)


def imports_per_second(module: str) -> float:
    code = f"import time\nstarted = time.monotonic()\nimport {module}\nprint(time.monotonic() - started)"
    return 1 / float(subprocess.check_output([sys.executable, "-c", code]))


def compare(row: str, rounds: int, measurements: dict[str, Callable[[], float]]) -> None:
    rates: dict[str, list[float]] = {store: [] for store in measurements}
    for number in range(rounds):
        for store in reversed(rates) if number % 2 else rates:
            rates[store].append(measurements[store]())
    own = rates.pop("Concord")
    for peer, theirs in rates.items():
        ratios = sorted(ours / other for ours, other in zip(own, theirs, strict=True))
        medians = f"Concord {statistics.median(own):8.1f}/s  {peer:22} {statistics.median(theirs):8.1f}/s"
        print(f"{row:7} {medians}  ratio {statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", choices=[*ROWS, "import"])
    options = parser.parse_args()
    if shutil.which("redis-server") is None:
        sys.exit("install redis-server")
    with (
        tempfile.TemporaryDirectory(dir=os.environ.get("CONCORD_BENCH_DIR")) as directory,
        redis_server(directory) as port,
        concord_server(directory) as url,
        concord_kv.open(f"{directory}/concord") as db,
    ):
        db.get("keep the program running")
        for row, (processes, count, works) in ROWS.items():
            if options.only in (None, row):
                measure = partial(operations_per_second, directory, (port, url), processes, count)
                compare(row, options.rounds, {store: partial(measure, work) for store, work in works.items()})
    if options.only in (None, "import"):
        modules = {"Concord": "concord_kv", "redis-py": "redis"}
        compare("import", options.rounds, {name: partial(imports_per_second, one) for name, one in modules.items()})


if __name__ == "__main__":
    main()
