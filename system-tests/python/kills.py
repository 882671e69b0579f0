"""Runs the guide's application under gunicorn, beside a Rust worker, and kills processes 50 times. `run` starts it."""

import collections
import contextlib
import http.client
import itertools
import os
import random
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import concord_kv

KILLS = 50
PATIENCE = 120
# The limit of the application, and the time in which its bucket gains a permit.
ORDERS_MAX = 20
PERMIT_SECONDS = 86400 / ORDERS_MAX

db = concord_kv.open("data", timeout=PATIENCE)
stop = threading.Event()


def wait(what, condition):
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, f"not in time: {what}"
        time.sleep(0.1)
    return result


class Processes:
    def __init__(self, worker):
        self.worker = worker
        self.log = open("processes.log", "a")
        with socket.create_server(("127.0.0.1", 0)) as listener:
            self.address = listener.getsockname()
            command = [sys.executable, "-m", "gunicorn", "locked_shop:app", "--preload", "--max-requests=200"]
            command += ["--workers=3", "--worker-class=uvicorn_worker.UvicornWorker", "--no-control-socket"]
            self.gunicorn = self.start([*command, f"--bind=fd://{listener.fileno()}"], pass_fds=[listener.fileno()])
        self.rust = self.start([worker])

    def start(self, command, **options):
        return subprocess.Popen(command, stdout=self.log, stderr=self.log, start_new_session=True, **options)

    def post(self, path):
        """Returns the status, or `None` if the process has ended before its answer."""
        with contextlib.closing(http.client.HTTPConnection(*self.address, timeout=PATIENCE)) as connection:
            try:
                connection.request("POST", path)
                return connection.getresponse().status
            except (ConnectionError, http.client.HTTPException):
                return None

    def kill_python(self):
        children = Path(f"/proc/{self.gunicorn.pid}/task/{self.gunicorn.pid}/children")
        pids = wait("gunicorn has a worker", lambda: children.read_text().split())
        try:
            os.kill(int(random.choice(pids)), signal.SIGKILL)
        except ProcessLookupError:
            self.kill_python()

    def kill_rust(self):
        assert self.rust.poll() is None, "the Rust worker has ended"
        self.rust.kill()
        self.rust.wait()
        self.rust = self.start([self.worker])

    def kill_program(self):
        db.get("the program runs")
        os.kill(int(Path("data/http.pid").read_text()), signal.SIGKILL)

    def close(self):
        stop.set()
        for process in [self.gunicorn, self.rust]:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def order(processes, name):
    """Exceeds the limit of one customer after another. Order n has 4**n cents, so a total shows how often it counts."""
    customers = {}
    for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
        customer = f"{name}-{number}"
        started = time.time()
        statuses = [processes.post(f"/orders/{customer}?cents={4**n}") for n in range(ORDERS_MAX + 5)]
        gained = int((time.time() + 60) // PERMIT_SECONDS - (started - 60) // PERMIT_SECONDS)
        customers[customer] = statuses, gained
    return customers


def take_locks(processes):
    while not stop.is_set():
        processes.post("/locked")


def count(prefix):
    return sum(record.value for record in db.scan(prefix))


def kill_under_load(processes):
    kills = [processes.kill_program, processes.kill_python] * 2 + [processes.kill_rust]
    for kill in itertools.islice(itertools.cycle(kills), KILLS):
        goal = count("locked-by:") + random.randint(5, 15)
        wait("the lock changes hands", lambda goal=goal: count("locked-by:") >= goal)
        kill()


def is_drained():
    # A job that three kills have hit is dead, but not lost.
    if db.scan("@queue:orders#dead#"):
        program = Path(sys.executable).with_name("concord")
        subprocess.run([program, "--dir", "data", "queue", "retry", "orders", "--all"], check=True)
    return not db.scan("@queue:orders#job#", limit=1)


def check_orders(customers):
    commits_by_status = {202: [1], 429: [0], None: [0, 1]}
    for customer, (statuses, gained) in customers.items():
        total = db.get(f"total:{customer}", 0)
        commits = [total // 4**n % 4 for n in range(len(statuses))]
        facts = f"{customer}: answers {statuses}, commits {commits}"
        for status, times in zip(statuses, commits, strict=True):
            assert times in commits_by_status.get(status, []), facts
        # A killed process may have taken a permit without adding its job.
        assert ORDERS_MAX - statuses.count(None) <= sum(commits) <= ORDERS_MAX + gained, facts
    print("answers:", dict(collections.Counter(one for statuses, _ in customers.values() for one in statuses)))


def check_locks():
    ledger, holders = db.transaction(lambda tx: (tx.get("ledger:count"), tx.scan("locked-by:")))
    print({holder.key: holder.value for holder in holders})
    assert not Path("two-holders").exists()
    assert len(holders) == 2 and ledger == sum(holder.value for holder in holders)


def main():
    with ThreadPoolExecutor(4) as clients, contextlib.closing(Processes(sys.argv[1])) as processes:
        buyers = [clients.submit(order, processes, name) for name in ["ada", "bob"]]
        lockers = [clients.submit(take_locks, processes) for _ in range(2)]
        kill_under_load(processes)
        stop.set()
        customers = buyers[0].result() | buyers[1].result()
        for locker in lockers:
            locker.result()
        wait("all jobs are complete", is_drained)
        check_orders(customers)
        check_locks()
    assert 0 < db.get("booked-by:rust", 0) < sum(statuses.count(202) for statuses, _ in customers.values())
    assert "Maximum request limit" in Path("processes.log").read_text()
    print(f"passed with {KILLS} kills; the Rust worker has booked {db.get('booked-by:rust')} orders")


if __name__ == "__main__":
    main()
