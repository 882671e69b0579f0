"""What one process does in a measurement, for each store. All stores sync each write."""

import itertools
import os
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from multiprocessing.sharedctypes import Synchronized
from multiprocessing.synchronize import Barrier, Event

import concord_kv
import diskcache
import dramatiq
import huey
import redis
from dramatiq.brokers.redis import RedisBroker

VALUE = "v" * 100
KEYS = 100
# The default of Concord and of Dramatiq.
THREADS = 8
BATCH = 100


@dataclass
class Run:
    """What the processes of one measurement share."""

    directory: str
    redis_port: int
    concord_url: str
    # The operations of each process.
    count: int
    start: Barrier
    jobs_left: Synchronized
    has_run_all_jobs: Event

    def concord(self) -> concord_kv.Concord:
        db = concord_kv.open(f"{self.directory}/concord")
        db.get("connect")
        return db

    def redis(self) -> redis.Redis:
        return redis.Redis("127.0.0.1", self.redis_port)

    def job(self, *_: object) -> None:
        with self.jobs_left.get_lock():
            self.jobs_left.value -= 1
            if self.jobs_left.value == 0:
                self.has_run_all_jobs.set()

    def gets(self, put: Callable, get: Callable, value: str | bytes) -> float:
        """This method and the next two return the time of their end."""
        keys = [f"{number:032}" for number in range(KEYS)]
        for key in keys:
            put(key, value)
        self.start.wait()
        for key in itertools.islice(itertools.cycle(keys), self.count):
            assert get(key) == value
        return time.monotonic()

    def puts(self, put: Callable, get: Callable) -> float:
        writes = [(f"{os.getpid():016}{number % KEYS:016}", f"{number:0100}") for number in range(self.count)]
        self.start.wait()
        for key, value in writes:
            put(key, value)
        ended = time.monotonic()
        self.start.wait()
        assert all(get(key) == value for key, value in dict(writes).items())
        return ended

    def jobs(self, enqueue: Callable, start_workers: Callable, is_empty: Callable, batch: int = 1) -> float:
        self.start.wait()
        for _ in range(self.count // batch):
            enqueue()
        start_workers()
        self.has_run_all_jobs.wait()
        while not is_empty():
            time.sleep(0.001)
        assert self.jobs_left.value == 0
        return time.monotonic()


def get_concord(run: Run) -> float:
    db = run.concord()
    return run.gets(db.put, db.get, VALUE)


def get_redis(run: Run) -> float:
    client = run.redis()
    return run.gets(client.set, client.get, VALUE.encode())


def get_redis_socket(run: Run) -> float:
    client = redis.Redis(unix_socket_path=f"{run.directory}/redis.sock")
    return run.gets(client.set, client.get, VALUE.encode())


def put_concord(run: Run) -> float:
    db = run.concord()
    return run.puts(db.put, db.get)


def put_concord_tcp(run: Run) -> float:
    db = concord_kv.connect(run.concord_url)
    db.get("connect")
    return run.puts(db.put, db.get)


def put_redis(run: Run) -> float:
    client = run.redis()
    client.ping()
    return run.puts(client.set, lambda key: client.get(key).decode())


def put_diskcache(run: Run) -> float:
    cache = diskcache.Cache(f"{run.directory}/diskcache", sqlite_synchronous=2)
    return run.puts(cache.set, cache.get)


def batches_concord(run: Run) -> float:
    return jobs_concord(run, BATCH)


def jobs_concord(run: Run, batch: int = 1) -> float:
    db = run.concord()
    queue = db.queue("empty")
    queue.worker(concurrency=THREADS)(run.job)
    stop = threading.Event()
    worker = threading.Thread(target=db.run, args=(stop,))
    enqueue = partial(queue.enqueue, None) if batch == 1 else partial(queue.enqueue_many, [None] * batch)
    ended = run.jobs(enqueue, worker.start, lambda: not db.scan("@queue:empty#job#", limit=1), batch)
    stop.set()
    worker.join()
    return ended


def jobs_huey(run: Run) -> float:
    # Processes that create the file at the same time can fail.
    with run.jobs_left.get_lock():
        queue = huey.SqliteHuey(filename=f"{run.directory}/huey.db", fsync=True, results=False, timeout=60)

    @queue.task()
    def empty() -> None:
        run.job()

    def work() -> None:
        # The loop of its consumer, without the pauses.
        while task := queue.dequeue():
            queue.execute(task)

    return run.jobs(empty, work, lambda: queue.pending_count() == 0)


def jobs_dramatiq(run: Run) -> float:
    client = run.redis()
    broker = RedisBroker(client=client)
    actor = dramatiq.actor(run.job, broker=broker)
    worker = dramatiq.Worker(broker, worker_threads=THREADS, worker_timeout=100)
    broker.emit_after("process_boot")
    ended = run.jobs(actor.send, worker.start, lambda: not client.exists("dramatiq:default.msgs"))
    worker.stop()
    return ended
