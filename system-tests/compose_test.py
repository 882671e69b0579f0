#!/usr/bin/env python3
"""Scales, replaces and kills the containers of deploy/compose/scale.yaml under checked writes, without any cluster command.

It takes about three minutes, and needs Docker with Compose and the image `concord`:

    docker build -f deploy/docker/Dockerfile -t concord . && system-tests/compose_test.py
"""

import json
import os
import pathlib
import secrets
import shutil
import subprocess
import tempfile
import time

from checked_load import Load, call, wait

SCALE = pathlib.Path(__file__).resolve().parents[1] / "deploy/compose/scale.yaml"
REPLACEMENTS = 20
work = pathlib.Path(tempfile.mkdtemp())


def docker(*words):
    done = subprocess.run(["docker", *words], capture_output=True, text=True)
    assert done.returncode == 0, f"docker {words}: {done.stderr}"
    return done.stdout


def compose(*words):
    return docker("compose", "--file", work / "scale.yaml", "--project-name", f"concord-test-{os.getpid()}", *words)


def ready_nodes():
    """Waits until all running containers are ready. Returns the address of each, oldest first."""
    found = sorted(json.loads(docker("inspect", *compose("ps", "--quiet").split())), key=lambda one: one["Created"])
    assert not any(one["RestartCount"] for one in found), "a node has failed"
    nodes = {one["Id"]: "127.0.0.1:" + one["NetworkSettings"]["Ports"]["4000/tcp"][0]["HostPort"] for one in found}
    wait("all nodes are ready", lambda: all(call(address, "GET", "/ready") for address in nodes.values()))
    return nodes


def scale(count):
    compose("up", "--detach", "--no-build", "--no-recreate", f"--scale=node={count}")
    return ready_nodes()


def statuses(nodes):
    return {name: wait("a status", lambda: call(address, "GET", "/status")) for name, address in nodes.items()}


def has_three_voters(nodes):
    found = list(statuses(nodes).values())
    assert len({status["cluster_id"] for status in found}) == 1, "two clusters"
    voters = {member["node_id"] for member in found[0]["members"] if member["voter"]}
    return len(voters) == 3 and voters <= {status["node_id"] for status in found}


def main():
    load = Load(list(scale(3).values()))

    def settle(nodes):
        load.addresses = list(nodes.values())
        wait("three running voters", lambda: has_three_voters(nodes), 15)
        return nodes

    nodes = settle(scale(10))
    load.report("3 to 10 nodes")
    # The votes move to nodes that the next step stops together.
    for name in list(nodes)[:3]:
        docker("restart", name)
        settle(ready_nodes())
    load.report("restart of three voters in turn")
    settle(scale(3))
    load.report("10 to 3 nodes")
    for _ in range(REPLACEMENTS):
        nodes = settle(scale(4))
        oldest = next(iter(nodes))
        docker("stop", oldest)
        docker("rm", "--volumes", oldest)
        del nodes[oldest]
        settle(nodes)
    load.report(f"{REPLACEMENTS} replacements with empty volumes")

    nodes = settle(scale(4))
    leader = next(name for name, status in statuses(nodes).items() if status["role"] == "leader")
    began = time.monotonic()
    docker("rm", "--force", "--volumes", leader)
    del nodes[leader]
    settle(nodes)
    load.report(f"kill -9 of the leader, replaced after {time.monotonic() - began:.1f} s")
    compose("stop")
    compose("start")
    nodes = settle(ready_nodes())
    load.report("stop and start of all")
    load.check()
    wait("former members are forgotten", lambda: all(len(one["members"]) == 3 for one in statuses(nodes).values()), 120)


shutil.copy(SCALE, work)
(work / "cluster-secret").write_text(secrets.token_hex())
try:
    main()
except AssertionError:
    print(compose("logs", "--tail=40"))
    raise
finally:
    compose("down", "--volumes")
    shutil.rmtree(work)
