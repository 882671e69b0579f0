"""Runs 2,000 tasks with `acks_late`, chords and `eta`, and kills processes 30 times. `run` starts it."""

import argparse
import collections
import contextlib
import importlib
import json
import os
import random
import re
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import celery
import concord_kv
import servers
from servers import wait

POOLS = {"prefork": 2, "threads": 3, "gevent": 3, "solo": 1}
# A chord has 12 tasks with its body, so one unit has 40 tasks.
CHORD_MEMBERS = 11
UNIT = ["plain"] * 20 + ["eta"] * 8 + ["chord"]
UNIT_TASKS = 40
VICTIMS = ["store", "worker", "child", "store", "worker", "worker"]
# Only the queues for tasks are durable. Those for broadcasts, replies and events are not.
DURABLE_BINDING = re.compile(f"@celery:binding:[^:]*:(celery|{'|'.join(POOLS)}):")


class Concord:
    def __init__(self):
        self.uri = servers.concord_uri("data")
        self.db = concord_kv.open("data", timeout=servers.PATIENCE)

    def kill(self):
        self.db.get("the program runs")
        os.kill(int(Path("data/http.pid").read_text()), signal.SIGKILL)

    def jobs(self, part):
        return [record.key for record in self.db.scan("@queue:") if f"#{part}#" in record.key]

    def is_drained(self):
        assert not (dead := self.jobs("dead")), f"dead jobs: {dead}"
        return not self.jobs("job")

    def leaks(self):
        keys = [record.key for record in self.db.scan() if record.expires_at is None]
        return [key for key in keys if not DURABLE_BINDING.match(key)]


class Redis(servers.Redis):
    """Shows what the same kills do to Celery on Redis, which does not pass."""

    def __init__(self):
        super().__init__("data")
        self.client = importlib.import_module("redis").Redis("127.0.0.1", self.port)

    def kill(self):
        self.process.kill()
        self.process.wait()
        self.start()

    def is_drained(self):
        return not self.client.exists("celery", "unacked")

    def leaks(self):
        keys = [key.decode() for key in self.client.scan_iter() if self.client.ttl(key) == -1]
        return [key for key in keys if not key.startswith("_kombu.binding.")]


class Workers:
    """One worker for each pool. All share a queue, and each also has one with the name of its pool."""

    def __init__(self):
        self.processes = {pool: self.start(pool) for pool in POOLS}

    def start(self, pool):
        command = [sys.executable, "-m", "celery", "--app=kills_app", "worker", f"--pool={pool}", "--loglevel=INFO"]
        command += [f"--concurrency={POOLS[pool]}", f"--queues=celery,{pool}", f"--hostname={pool}@test"]
        with open(f"{pool}.log", "a") as log:
            return subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)

    def are_ready(self):
        for pool, process in self.processes.items():
            assert process.poll() is None, f"a worker has ended by itself: see {pool}.log"
        return all(Path(f"ready-{process.pid}").exists() for process in self.processes.values())

    def kill(self, pool):
        os.killpg(self.processes[pool].pid, signal.SIGKILL)
        self.processes[pool].wait()

    def replace(self, pool):
        self.kill(pool)
        self.processes[pool] = self.start(pool)

    def kill_child(self):
        threads = Path(f"/proc/{self.processes['prefork'].pid}/task")
        children = wait("the pool has a child", (threads / threads.parent.name / "children").read_text)
        os.kill(int(children.split()[0]), signal.SIGKILL)


class Load:
    """Sends the tasks, and remembers what must become of them."""

    def __init__(self, tasks, seed):
        self.tasks = tasks
        self.random = random.Random(seed)
        self.results = {}
        self.due = {}
        self.members = set()

    def work(self, name):
        return self.tasks.work.s(name, self.random.uniform(0.02, 0.2))

    def send(self, kind):
        name = f"{kind}-{len(self.results)}"
        if kind == "chord":
            members = [f"{name}-{number}" for number in range(CHORD_MEMBERS)]
            self.members.update(members)
            self.results[name] = celery.chord(map(self.work, members))(self.tasks.end_chord.s(name)), members
        elif kind == "eta":
            # Half of them are due only after a TTL.
            self.due[name] = time.time() + self.random.uniform(0, 2 * self.tasks.TTL)
            self.results[name] = self.work(name).apply_async(eta=datetime.fromtimestamp(self.due[name], UTC)), name
        else:
            self.results[name] = self.work(name).delay(), name

    def send_all(self, kinds):
        for kind in kinds:
            self.send(kind)

    def count_runs(self):
        return self.tasks.RUNS.read_bytes().count(b"\n")

    def runs(self):
        runs = collections.defaultdict(list)
        for line in self.tasks.RUNS.read_text().splitlines():
            run = json.loads(line)
            runs[run["name"]].append(run)
        return runs

    def faults(self):
        runs = self.runs()
        for name in sorted(self.members | set(self.results)):
            if not runs[name]:
                yield f"{name} has never run"
            if len({run["message"] for run in runs[name]}) > 1:
                yield f"{name} was sent twice"
            elif sum(not run["is_redelivered"] for run in runs[name]) > 1:
                yield f"{name} has run again without the mark `redelivered`"
            # The store keeps milliseconds.
            if any(run["at"] < self.due.get(name, 0) - 0.001 for run in runs[name]):
                yield f"{name} has run before its time"
        for name, (result, expected) in self.results.items():
            meta = self.tasks.app.backend.get_task_meta(result.id)
            if (meta["status"], meta["result"]) != ("SUCCESS", expected):
                yield f"{name} ({result.id}) has ended as {meta['status']}: {meta['result']!r}"


def outlast_ttl(tasks):
    """Runs a long task in each pool, and returns their names."""
    names = {pool: f"long-{pool}" for pool in POOLS}
    results = [tasks.work.apply_async((name, 4 * tasks.TTL), queue=pool) for pool, name in names.items()]
    assert [result.get(timeout=servers.PATIENCE) for result in results] == list(names.values())
    return names.values()


def kill_under_load(store, workers, load, options):
    chance = random.Random(options.seed)
    kinds = UNIT * (options.tasks // UNIT_TASKS)
    chance.shuffle(kinds)

    def has_reached(goal, sending):
        if sending.done():
            sending.result()
        return load.count_runs() >= goal

    with ThreadPoolExecutor(1) as producer:
        for number in range(options.kills):
            wait("the workers are ready", workers.are_ready)
            batch = kinds[number :: options.kills]
            goal = load.count_runs() + chance.randint(1, len(batch) // 2)
            sending = producer.submit(load.send_all, batch)
            wait("tasks run", partial(has_reached, goal, sending))
            victim = VICTIMS[number % len(VICTIMS)]
            if victim == "store":
                store.kill()
            elif victim == "child":
                workers.kill_child()
            else:
                victim = chance.choice(list(POOLS))
                workers.replace(victim)
            print(f"{time.strftime('%X')} kill {number + 1}: {victim}, after {load.count_runs()} runs", flush=True)
            sending.result()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--store", choices=servers.STORES, default="concord")
    parser.add_argument("--tasks", type=int, default=2000)
    parser.add_argument("--kills", type=int, default=30)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    if not 0 < options.kills <= options.tasks // UNIT_TASKS:
        parser.error(f"each kill needs {UNIT_TASKS} tasks, and the test needs a kill")
    store = Concord() if options.store == "concord" else Redis()
    os.environ["STORE_URI"] = store.uri
    tasks = importlib.import_module("kills_app")
    workers = Workers()
    wait("the workers are ready", workers.are_ready)
    long_tasks = outlast_ttl(tasks)
    # A kill before the acknowledgement would repeat them.
    wait("the long tasks are acknowledged", store.is_drained)

    load = Load(tasks, options.seed)
    kill_under_load(store, workers, load, options)
    wait("all messages are acknowledged", lambda: workers.are_ready() and store.is_drained())
    for pool in POOLS:
        workers.kill(pool)
    # The keys of the workers' leases have no deadline of their own.
    with contextlib.suppress(AssertionError):
        wait("the leases end", lambda: not store.leaks(), 12 * tasks.TTL)

    runs = load.runs()
    faults = [f"{name} has run {len(runs[name])} times" for name in long_tasks if len(runs[name]) != 1]
    faults += [*load.faults(), *(f"{key} has no deadline" for key in store.leaks())]
    repeated = sum(len(some) > 1 for some in runs.values())
    print(f"{len(runs) - len(long_tasks)} tasks have run, {repeated} of them more than once")
    if not any(run["is_redelivered"] for some in runs.values() for run in some):
        faults.append("no kill has hit a task")
    if faults:
        sys.exit("\n".join(faults))
    print(f"passed with {options.kills} kills")


if __name__ == "__main__":
    main()
