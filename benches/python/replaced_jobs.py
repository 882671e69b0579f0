"""Measures what replaced jobs cost a node: `python benches/python/replaced_jobs.py PROGRAM`.

It prints two ratios of the node's processor time, and checks every answer. It needs Linux.
"""

import argparse
import contextlib
import os
import statistics
import sys
import time
from collections.abc import Callable
from pathlib import Path

from cluster_life import cluster

# The modules of that folder import each other by their own names.
sys.path.append(str(Path(__file__).with_name("features")))
from cases import Clock, check, clock_of, column  # noqa: E402
from store import Api  # noqa: E402

JOBS = 1000
ROUNDS = 5
# A round repeats its operation for this long.
ROUND_S = 0.4


def names(count: int) -> list[str]:
    return [f"{number:06}" for number in range(count)]


class Queue:
    def __init__(self, api: Api, name: str) -> None:
        self.api = api
        self.name = name
        self.path = f"/queues/{name}"

    def add(self, ids: list[str], replace: bool) -> None:
        jobs = [{"id": id, "value": id, "replace": replace} for id in ids]
        answer = self.api("POST", f"{self.path}/bulk", {"jobs": jobs})
        check(answer["jobs"], [{"id": id, "is_new": not replace, "is_replaced": replace} for id in ids])

    def worker(self) -> str:
        return f"{self.path}/workers/{self.api('POST', f'{self.path}/workers', {'ttl': 600})['worker']}"

    def hold_replaced(self, ids: list[str]) -> None:
        """Lets a worker claim jobs that it never ends, and replaces them."""
        self.add(ids, replace=False)
        holder = self.worker()
        claimed: list[str] = []
        while len(claimed) < len(ids):
            jobs = self.api("POST", f"{holder}/claim", {"max": 100, "wait": 10})["jobs"]
            check(bool(jobs), True)
            claimed += column(jobs, "id")
        check(sorted(claimed), ids)
        self.add(ids, replace=True)

    def run_job(self, worker: str) -> None:
        id = self.api("POST", f"{self.path}/jobs", {"value": "unrelated"})["id"]
        jobs = self.api("POST", f"{worker}/claim", {"wait": 10})["jobs"]
        check([(job["id"], job["value"]) for job in jobs], [(id, "unrelated")])
        check(self.api("POST", f"{worker}/complete", {"claim": jobs[0]["claim"]})["succeeded"], True)

    def check_waiting(self, count: int) -> None:
        [status] = self.api("GET", f"/queues?prefix={self.name}")["queues"]
        check((status["waiting"], status["running"], status["dead"]), (count, 0, 0))


def cost(clock: Clock, operation: Callable[[], None]) -> float:
    """Returns the processor seconds of one operation."""
    deadline = time.monotonic() + ROUND_S
    began = clock()
    count = 0
    while not count or time.monotonic() < deadline:
        operation()
        count += 1
    return (clock() - began) / count


def compare(what: str, clock: Clock, usual: Callable[[], None], other: Callable[[], None]) -> None:
    """The operations alternate, and each figure is the median of the rounds."""
    usual()
    other()
    rounds = [(cost(clock, usual), cost(clock, other)) for _ in range(ROUNDS)]
    ratio = statistics.median(second / first for first, second in rounds)
    usual_ms, other_ms = (statistics.median(costs) * 1000 for costs in zip(*rounds, strict=True))
    print(f"{what}: {ratio:.2f} times ({other_ms:.2f} ms to {usual_ms:.2f} ms)", flush=True)


def bulks(api: Api, clock: Clock) -> None:
    small = Queue(api, "small")
    large = Queue(api, "large")
    few = names(JOBS // 10)
    many = names(JOBS)
    small.add(few, replace=False)
    large.add(many, replace=False)
    what = f"a bulk that replaces {len(many)} jobs, to one of {len(few)}"
    compare(what, clock, lambda: small.add(few, replace=True), lambda: large.add(many, replace=True))
    small.check_waiting(len(few))
    large.check_waiting(len(many))


def claims(api: Api, clock: Clock) -> None:
    usual = Queue(api, "usual")
    held = Queue(api, "held")
    held.hold_replaced(names(JOBS))
    usual_worker = usual.worker()
    held_worker = held.worker()
    what = f"an unrelated job beside {JOBS} replaced ones that still run, to its usual cost"
    compare(what, clock, lambda: usual.run_job(usual_worker), lambda: held.run_job(held_worker))
    usual.check_waiting(0)
    held.check_waiting(JOBS)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=os.path.abspath)
    options = parser.parse_args()
    for part in [claims, bulks]:
        with cluster(options.program, 1, {}) as [node]:
            api = Api(f"127.0.0.1:{node.port}", "")
            with contextlib.closing(api.connection):
                part(api, clock_of(node.process.pid))


if __name__ == "__main__":
    main()
