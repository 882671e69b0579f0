#!/usr/bin/env python3
"""Runs workers of two releases on one queue, and checks that no job dies, is lost or completes twice:

system-tests/jobs_test.py OLD_WORKER NEW_WORKER PROGRAM
"""

import json
import pathlib
import shutil
import socket
import subprocess
import sys
import tempfile

from checked_load import call, wait

OLD, NEW, PROGRAM = sys.argv[1:]
JOBS = 300
work, processes = pathlib.Path(tempfile.mkdtemp()), {}
with socket.create_server(("127.0.0.1", 0)) as free:
    HTTP = f"127.0.0.1:{free.getsockname()[1]}"


def start(name, *command):
    with open(work / f"{name}.log", "a") as log:
        processes[name] = subprocess.Popen(command, stdout=log, stderr=log)


def queue(*words):
    command = [PROGRAM, "--endpoints", HTTP, "queue", *words, "--output", "json"]
    return json.loads(subprocess.run(command, check=True, capture_output=True, text=True).stdout)


def counters(prefix):
    records = call(HTTP, "GET", f"/kv?prefix={prefix}&limit=10000")["items"]
    return {record["key"].removeprefix(prefix): record["value"] for record in records}


def has_schedules():
    return [one["schedules"] for one in queue("list")["queues"]] == [2]


try:
    start("node", PROGRAM, "start", "--data-dir", work / "data", "--http", HTTP)
    wait(f"the node is ready; see {work}", lambda: call(HTTP, "GET", "/ready"))
    workers = {"old": OLD, "new": NEW}
    for name, program in workers.items():
        start(name, program, HTTP, name, str(JOBS))
    wait("both have enqueued their jobs", has_schedules)
    for name, program in workers.items():
        wait(f"the {name} worker completes jobs", lambda name=name: counters("done-by:").get(name, 0) > 30)
        processes[name].kill()
        processes[name].wait()
        start(name, program, HTTP, name, "0")
    expected = {f"{name}-{number}" for name in workers for number in range(JOBS)}
    wait("all jobs are complete", lambda: expected <= counters("receipt:").keys())
    for name in workers:
        assert queue("show", "mixed", f"{name}-later")["state"] == "waiting"
        assert queue("cancel", "mixed", f"{name}-later")["state"] == "waiting"
        wait(
            f"the {name} schedule ticks",
            lambda name=name: sum(job.startswith(f"{name}-tick@") for job in counters("receipt:")) > 5,
        )
    assert set(counters("receipt:").values()) == {1}
    assert queue("dead", "mixed")["jobs"] == []
    print("completed by", counters("done-by:"))
finally:
    for process in processes.values():
        process.kill()
        process.wait()
shutil.rmtree(work)
