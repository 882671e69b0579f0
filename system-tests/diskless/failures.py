"""Crashes, pauses and outages of the bucket, each without and with `cluster.takeover_after`."""

import concurrent.futures
import contextlib
import json
import re
import signal
import time

from checked_load import call, wait
from compose.containers import request

from .fleet import EXIT_TIMEOUT_S, SERVER, Fleet, Instance, holds
from .load import FleetLoad
from .relay import Relay

TAKEOVER_S = 10
# Longer than any time after which an instance acts by itself.
PATIENCE_S = 18
COMMAND = "concord backup continue"
USAGE = 2


def begin(fleet: Fleet, load: FleetLoad, takeover: bool) -> list[Instance]:
    """Starts three voters under load."""
    if takeover:
        fleet.settings["CONCORD_CLUSTER_TAKEOVER_AFTER"] = f"{TAKEOVER_S}s"
    instances = fleet.grow(3)
    fleet.await_voters(3)
    load.progress("the start")
    return instances


def finish(fleet: Fleet, load: FleetLoad) -> str:
    """Checks the data, and again after an orderly stop and a start without a directory."""
    load.progress("the failure")
    load.verify()
    fleet.stop_all()
    load.stop()
    fleet.grow(1)
    load.verify()
    fleet.stop_all()
    return load.summary()


def stay_unready(instances: list[Instance], seconds: float) -> None:
    holds(f"{instances} wait", lambda: not any(instance.is_ready() for instance in instances), seconds)


def check_takeover(fleet: Fleet, load: FleetLoad, successors: list[Instance], archived: int, ended_at: float) -> int:
    """Checks what a takeover from the archive keeps and reports. Returns the number of lost writes."""
    server, known = successors[0], load.newest_revision()
    lost = load.accept_loss(server, archived, ended_at)
    assert (revision := server.ask("GET", "/kv?prefix=counter")["revision"]) > known, f"revision {revision} repeats"
    logs = "".join(instance.log() for instance in successors)
    logged = re.findall(r"has taken the cluster over\. It continues from revision (\d+)", logs)
    assert len(logged) == 1, f"{len(logged)} instances have taken over"

    findings = json.loads(fleet.run("--endpoints", server.address, "health", "--output", "json").stdout)["findings"]
    reports = [finding["message"] for finding in findings if finding["check"] == "epoch"]
    assert any(f"from revision {logged[0]} " in report for report in reports), f"health reports {reports}"
    metrics = re.findall(r"^concord_takeover_revision\S* (.*)", request(server.address, "GET", "/metrics")[1], re.M)
    assert list(map(float, metrics)) == [int(logged[0])], f"the metric has {metrics}, and the log {logged}"
    watched = request(server.address, "GET", f"/api/v1/watch?prefix=price:&after={known}&wait=1s")
    assert "compacted" in watched[1], f"a watcher of the former epoch gets {watched}"
    return lost


def crash(fleet: Fleet, load: FleetLoad, takeover: bool) -> str:
    """`kill -9` of all instances, with the loss of their directories."""
    old = begin(fleet, load, takeover)
    archived = load.await_archive()
    load.progress("the confirmation of the archive")
    ended_at = time.monotonic()
    fleet.kill(old)
    load.stop()
    new = fleet.start(fleet.mix(3))
    if takeover:
        stay_unready(new, TAKEOVER_S - 1)
    else:
        new[0].await_reason(f"{COMMAND} {fleet.url}")
        shown = fleet.run("backup", "continue", fleet.url)
        assert shown.returncode == USAGE and "lost" in shown.stdout, shown
        stay_unready(new, PATIENCE_S)
        assert all(COMMAND in instance.log() for instance in new), "an instance has not logged the command"
        fleet.command("backup", "continue", fleet.url, "--yes")
    fleet.admit(new)
    back_after = time.monotonic() - ended_at
    lost = check_takeover(fleet, load, new, archived, ended_at)
    load.start()
    return f"back after {back_after:.0f} s without the last {lost} writes; {finish(fleet, load)}"


def pause_leader(fleet: Fleet, load: FleetLoad) -> None:
    """The other voters continue in the same epoch, for longer than a takeover would take."""
    server = fleet.servers()[0]
    before = server.status()
    if before["leader"] != before["node_id"]:
        fleet.command("--endpoints", server.address, "cluster", "transfer", str(before["node_id"]))
    fleet.send(signal.SIGSTOP, [server])
    fleet.withdraw([server])
    time.sleep(TAKEOVER_S + 2)
    load.progress("a pause of the leader")
    fleet.send(signal.SIGCONT, [server])
    fleet.admit([server])
    fleet.await_voters(3)
    assert {one.status()["epoch"] for one in fleet.servers()} == {before["epoch"]}, "a new epoch has begun"
    load.verify()


def resume_replaced(fleet: Fleet, old: list[Instance], successor: Instance) -> None:
    """Resumes instances of a former epoch, with requests in their sockets. No answer may come from that epoch."""
    revision = successor.ask("PUT", "/kv/owner", {"value": "new"})["revision"]
    successor.ask("POST", "/locks/owner", {"ttl": "10m"})
    has_joined = False

    def read(server: Instance) -> None:
        answer = call(server.address, "GET", "/kv/owner")
        assert not answer or answer["value"] == "new", f"{server} has served a read of the former epoch"

    def write(server: Instance) -> None:
        answer = call(server.address, "PUT", "/kv/late", {"value": 1})
        assert not answer or answer["revision"] > revision, f"{server} has acknowledged a write in the former epoch"

    def lock(server: Instance) -> None:
        assert not call(server.address, "POST", "/locks/owner", {"ttl": "3s"}), f"{server} has granted a held lock"

    def repeat(check, server: Instance) -> None:
        while not has_joined:
            check(server)
            time.sleep(0.1)

    with concurrent.futures.ThreadPoolExecutor(3 * len(old)) as pool:
        servers = [instance for instance in old if instance.kind == SERVER]
        clients = [pool.submit(repeat, check, server) for check in (read, write, lock) for server in servers]
        try:
            time.sleep(0.5)
            fleet.send(signal.SIGCONT, old)
            for server in servers:
                wait(f"{server} joins the new epoch", lambda server=server: call(server.address, "GET", "/kv/owner"))
            fleet.admit(old)
        finally:
            has_joined = True
            for client in clients:
                client.result()


def pause(fleet: Fleet, load: FleetLoad, takeover: bool) -> str:
    """SIGSTOP of the leader, and then of all instances while a new one starts."""
    old = begin(fleet, load, takeover)
    pause_leader(fleet, load)
    old[0].ask("PUT", "/kv/owner", {"value": "old"})
    archived = load.await_archive()
    load.progress("the confirmation of the archive")
    paused_at = time.monotonic()
    fleet.send(signal.SIGSTOP, old)
    fleet.withdraw(old)
    new = fleet.start([SERVER])
    if not takeover:
        new[0].await_reason(COMMAND)
        stay_unready(new, PATIENCE_S)
        fleet.send(signal.SIGCONT, old)
        fleet.admit(old + new)
        assert new[0].status()["epoch"] == 1, "a new epoch has begun"
        return finish(fleet, load)

    stay_unready(new, TAKEOVER_S - 1)
    load.stop()
    fleet.admit(new)
    lost = check_takeover(fleet, load, new, archived, paused_at)
    load.start()
    resume_replaced(fleet, old, new[0])
    if lost:
        named = "is from before a takeover"
        wait("an instance names the writes that it keeps aside", lambda: any(named in one.log() for one in old), 30)
    return f"the takeover lacks the last {lost} writes; {finish(fleet, load)}"


def serve_without_bucket(fleet: Fleet, load: FleetLoad, relay: Relay) -> None:
    server = fleet.servers()[0]
    with relay.broken():
        new = fleet.start([SERVER])
        new[0].await_reason("cannot use the cluster record")
        load.pause = 0
        stay_unready(new, PATIENCE_S)
        load.progress("an outage of the bucket")
        assert load.pause < 5, f"the writes have paused for {load.pause:.1f} s"
        unarchived = f"/archived?revision={load.newest_revision()}&timeout=2s"
        assert not call(server.address, "GET", unarchived), "/archived confirms a write without the bucket"
    fleet.admit(new)
    load.await_archive()


def stop_without_bucket(fleet: Fleet, load: FleetLoad, relay: Relay) -> None:
    """The last instance cannot close the record. Its directory then has the only copy of some writes."""
    last = fleet.servers()[0]
    fleet.stop([instance for instance in fleet.instances if instance is not last])
    with relay.broken():
        load.progress("a second outage")
        fleet.send(signal.SIGTERM, [last])
        code = last.process.wait(EXIT_TIMEOUT_S)
        fleet.withdraw([last])
    assert code != 0 and "could not close the cluster record" in last.log(), f"{last} has exited with {code}"
    last.start()
    fleet.admit([last])


def lose_lease(fleet: Fleet, load: FleetLoad, relay: Relay) -> None:
    servers = fleet.servers()

    def serves(server: Instance) -> bool:
        requests = [("GET", "/kv?prefix=counter&timeout=1s"), ("PUT", "/kv/late?timeout=1s", {"value": 1})]
        return server.is_ready() or any(call(server.address, *words) for words in requests)

    with relay.silent():
        new = fleet.start([SERVER])
        time.sleep(TAKEOVER_S)
        before = len(load.written), len(load.tokens)
        holds("no instance serves", lambda: not any(map(serves, servers + new)), 6)
        assert (len(load.written), len(load.tokens)) == before, "a write or a lock was acknowledged without the bucket"
    fleet.withdraw(fleet.instances)
    fleet.admit(fleet.instances)


def outage(fleet: Fleet, load: FleetLoad, takeover: bool) -> str:
    """The bucket fails while the instances run. No write may be lost."""
    fleet.settings["CONCORD_CLUSTER_CLOSE_TIMEOUT"] = "20s"
    with contextlib.closing(Relay(fleet.bucket.address)) as relay:
        fleet.settings["CONCORD_BACKUP_S3_ENDPOINT"] = f"http://{relay.address}"
        begin(fleet, load, takeover)
        if takeover:
            lose_lease(fleet, load, relay)
        else:
            serve_without_bucket(fleet, load, relay)
            stop_without_bucket(fleet, load, relay)
        return finish(fleet, load)


def upgrade(fleet: Fleet, load: FleetLoad) -> str:
    """Replaces the instances of the previous release one at a time. The closed record is then continued."""

    def start_old(count: int) -> list[Instance]:
        instances = [fleet.prepare(SERVER, fleet.settings) for _ in range(count)]
        for instance in instances:
            instance.words[0] = fleet.options.old
        return fleet.admit([fleet.launch(instance) for instance in instances])

    fleet.settings["CONCORD_CLUSTER_TAKEOVER_AFTER"] = f"{TAKEOVER_S}s"
    old = start_old(3)
    fleet.await_voters(3)
    old_version = fleet.servers()[0].status()["machine"]["known"]
    for instance in old:
        load.progress("a step of the upgrade")
        fleet.admit(fleet.start([SERVER]))
        fleet.stop([instance])
        fleet.await_voters(3)
    is_readable = fleet.servers()[0].status()["machine"]["known"] == old_version
    summary = finish(fleet, load)
    if is_readable:
        start_old(1)
        load.verify()
        fleet.stop_all()
    fleet.grow(1)
    load.verify()
    return summary
