"""Compares Celery on Concord with Celery on Redis. Both stores sync each write, and all results are checked.

The stores alternate. A ratio is Concord's figure divided by that of Redis, as the median of the rounds.
"""

import argparse
import contextlib
import http.client
import multiprocessing
import shutil
import socket
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from multiprocessing.synchronize import Barrier
from typing import TypeVar

import celery_processes as processes
import kombu
from celery import Task
from celery_processes import Store
from celery_tasks import adder
from compare import PATIENCE
from django_cache import compare_caches

ROWS = ["tasks", "latency", "queues", "cache", "memory", "idle"]
STORES = {"Concord": processes.new_concord, "Redis": processes.new_redis}
PRODUCERS = 4
WORKER_PROCESSES = 4
WARM_UP_TASKS = 20
QUEUES = 250
QUEUED_MESSAGES = 100
DAY = 86400
FORK = multiprocessing.get_context("fork")
T = TypeVar("T")


def report(row: str, unit: str, figures: dict[str, list[float]], target: str) -> None:
    ratios = sorted(ours / theirs for ours, theirs in zip(figures["Concord"], figures["Redis"], strict=True))
    medians = "  ".join(f"{store} {statistics.median(some):8.2f} {unit:3}" for store, some in figures.items())
    spread = f" ({ratios[0]:.2f} to {ratios[-1]:.2f})" if len(ratios) > 1 else ""
    print(f"{row:24} {medians}  ratio {statistics.median(ratios):.2f}{spread}, target {target}", flush=True)


def alternate(rounds: int, measurements: dict[str, Callable[[], T]]) -> dict[str, list[T]]:
    figures: dict[str, list[T]] = {store: [] for store in measurements}
    for number in range(rounds):
        for store in reversed(figures) if number % 2 else figures:
            figures[store].append(measurements[store]())
    return figures


@contextlib.contextmanager
def store_with_worker(name: str) -> Iterator[tuple[Store, int]]:
    with STORES[name]() as store, processes.worker(store, "one", f"--concurrency={WORKER_PROCESSES}") as worker:
        yield store, worker


def call(add: Task, count: int) -> None:
    """Sends all tasks, and then takes their results."""
    results = [add.delay(number, 1) for number in range(count)]
    assert [result.get(timeout=PATIENCE) for result in results] == list(range(1, count + 1))


def tasks_per_second(store: Store, worker: int, count: int) -> tuple[float, float]:
    """Also returns the milliseconds of processor time for a task, in the producers, the worker and the server."""

    def produce(barrier: Barrier) -> None:
        try:
            add = adder(store.uri)
            call(add, WARM_UP_TASKS)
            barrier.wait()
            barrier.wait()
            call(add, count)
            barrier.wait()
            barrier.wait()
        except BaseException:
            barrier.abort()
            raise

    barrier = FORK.Barrier(PRODUCERS + 1, timeout=PATIENCE)
    producers = [FORK.Process(target=produce, args=(barrier,), daemon=True) for _ in range(PRODUCERS)]
    for producer in producers:
        producer.start()
    pids = [store.pid, *processes.with_children(worker), *(producer.pid for producer in producers)]

    def read_clocks() -> tuple[float, float]:
        """The producers wait meanwhile."""
        barrier.wait()
        clocks = time.monotonic(), processes.processor_seconds(pids)
        barrier.wait()
        return clocks

    (started, used_before), (ended, used) = read_clocks(), read_clocks()
    for producer in producers:
        producer.join()
    return PRODUCERS * count / (ended - started), 1000 * (used - used_before) / (PRODUCERS * count)


def compare_tasks(options: argparse.Namespace) -> None:
    with contextlib.ExitStack() as stack:
        running = {name: stack.enter_context(store_with_worker(name)) for name in STORES}
        measurements = {name: partial(tasks_per_second, *both, options.tasks) for name, both in running.items()}
        figures = alternate(options.rounds, measurements)
    rates, times = ({name: [pair[index] for pair in pairs] for name, pairs in figures.items()} for index in (0, 1))
    report("tasks with results", "/s", rates, "at least 1")
    report("processor time of a task", "ms", times, "at most 1.5")


def median_milliseconds(uri: str, count: int) -> float:
    add = adder(uri)
    durations = []
    for _ in range(WARM_UP_TASKS + count):
        started = time.monotonic()
        call(add, 1)
        durations.append(time.monotonic() - started)
    return 1000 * statistics.median(durations[WARM_UP_TASKS:])


def in_child(function: Callable[..., T], *arguments: object) -> T:
    """Keeps Celery's connections out of this process, where they would outlast their store."""
    with ProcessPoolExecutor(1, FORK) as child:
        return child.submit(function, *arguments).result()


def compare_latency(options: argparse.Namespace) -> None:
    with contextlib.ExitStack() as stack:
        uris = {name: stack.enter_context(store_with_worker(name))[0].uri for name in STORES}
        measurements = {name: partial(in_child, median_milliseconds, uri, options.calls) for name, uri in uris.items()}
        report("from delay to get", "ms", alternate(options.rounds, measurements), "at most 1.25")


def send_to_queues(uri: str) -> None:
    with kombu.Connection(uri) as connection:
        producer = connection.Producer()
        for number in range(QUEUED_MESSAGES):
            queue = kombu.Queue(f"customer{number * QUEUES // QUEUED_MESSAGES}")
            producer.publish(number, routing_key=queue.name, declare=[queue])


def consumer_seconds(uri: str) -> float:
    """Returns the processor time of a consumer of all queues, from its connection to the end of that."""
    received = []
    connection = kombu.Connection(uri)
    # This imports the transport.
    connection.connect()
    started = time.process_time()
    with connection:
        queues = [kombu.Queue(f"customer{number}") for number in range(QUEUES)]
        callbacks = [lambda body, message: (received.append(body), message.ack())]
        with kombu.Consumer(connection.channel(), queues, callbacks=callbacks, prefetch_count=4):
            while len(received) < QUEUED_MESSAGES:
                connection.drain_events(timeout=PATIENCE)
    assert sorted(received) == list(range(QUEUED_MESSAGES))
    return time.process_time() - started


def compare_queues(options: argparse.Namespace) -> None:
    def measure(uri: str) -> float:
        in_child(send_to_queues, uri)
        return in_child(consumer_seconds, uri)

    with processes.new_concord() as concord, processes.new_redis() as redis:
        measurements = {"Concord": partial(measure, concord.uri), "Redis": partial(measure, redis.uri)}
        report(f"consumer of {QUEUES} queues", "s", alternate(options.rounds, measurements), "at most 2")


def compare_cache(options: argparse.Namespace) -> None:
    with processes.new_concord() as concord, processes.new_redis() as redis:
        compare_caches(concord.uri, redis.uri, options.rounds)


def send_for_tomorrow(uri: str, count: int) -> None:
    add = adder(uri)
    for number in range(count):
        add.apply_async((number, 1), countdown=DAY, ignore_result=True)


def call_once(uri: str) -> None:
    call(adder(uri), 1)


def memory_with_delayed_tasks(name: str, count: int) -> tuple[float, float]:
    """Returns the mebibytes of the worker with its children, and those of the server."""
    with store_with_worker(name) as (store, worker):
        senders = 2 * PRODUCERS
        shares = [len(range(number, count, senders)) for number in range(senders)]
        with ProcessPoolExecutor(senders, FORK) as pool:
            list(pool.map(partial(send_for_tomorrow, store.uri), shares))
        # A worker on Redis can need minutes to take them all, so only a standstill fails.
        while (seen := store.count_delayed()) < count:
            processes.wait(f"{name} has more than {seen} delayed tasks", lambda: store.count_delayed() > seen)  # noqa: B023
            time.sleep(1)
        # This task is behind all others in the queue.
        in_child(call_once, store.uri)
        return processes.mebibytes(processes.with_children(worker)), processes.mebibytes([store.pid])


def compare_memory(options: argparse.Namespace) -> None:
    figures = {name: memory_with_delayed_tasks(name, options.delayed) for name in STORES}
    workers, servers = ({name: [pair[index]] for name, pair in figures.items()} for index in (0, 1))
    report(f"worker, {options.delayed} delayed", "MiB", workers, "at most 0.5")
    report(f"server, {options.delayed} delayed", "MiB", servers, "none")


def written_bytes(store: Store) -> float:
    with contextlib.closing(http.client.HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.connect(str(store.directory / "data/http.sock"))
        connection.request("GET", "/metrics")
        return processes.number_after("concord_log_written_bytes_total", connection.getresponse().read().decode())


@contextlib.contextmanager
def idle_workers(seconds: float) -> Iterator[None]:
    """Counts what two idle workers write while the block runs, and for at least this time."""
    options = ["--concurrency=1", "--task-events"]
    with (
        processes.new_concord() as store,
        processes.worker(store, "one", *options) as one,
        processes.worker(store, "two", *options) as two,
    ):
        in_child(call_once, store.uri)
        started, before = time.monotonic(), written_bytes(store)
        yield
        time.sleep(max(0, started + seconds - time.monotonic()))
        elapsed, written = time.monotonic() - started, written_bytes(store) - before
        assert all(len(processes.with_children(pid)) > 1 for pid in (one, two)), "a worker has ended"
    megabytes = written / elapsed * DAY / 1e6
    print(f"{'two idle workers':24} {megabytes:.1f} MB of log a day, from {elapsed:.0f} s, target under 15", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", choices=ROWS)
    parser.add_argument("--tasks", type=int, default=400, help="of each producer in a round")
    parser.add_argument("--calls", type=int, default=200, help="in a round of `latency`")
    parser.add_argument("--delayed", type=int, default=100_000, help="the tasks of `memory`")
    parser.add_argument("--idle-seconds", type=float, default=60)
    options = parser.parse_args()
    if shutil.which("redis-server") is None:
        sys.exit("install redis-server")
    rows = {"tasks": compare_tasks, "latency": compare_latency, "queues": compare_queues, "cache": compare_cache}
    for row, compare in rows.items():
        if options.only in (None, row):
            compare(options)
    # Neither of these rows depends on speed, so they share their time.
    with idle_workers(options.idle_seconds) if options.only in (None, "idle") else contextlib.nullcontext():
        if options.only in (None, "memory"):
            compare_memory(options)


if __name__ == "__main__":
    main()
