"""Deploys and failures. Each sequence starts with an empty project, and asserts what an operator may expect."""

import concurrent.futures
import contextlib
import os
import subprocess
import time
from collections.abc import Callable

from checked_load import Load, call, wait

from .containers import Server, docker, request, start, wait_until_ready
from .project import ROOT_TOKEN, WRITE_INTERVAL_S, Project

FORMED = "has formed a new, empty cluster"
RECOVER = "concord cluster recover"
REPLACEMENTS = 5
SEQUENCES: dict[str, Callable[[Project], None]] = {}


class Skipped(Exception):
    """The sequence cannot run on this machine."""


def sequence(run: Callable[[Project], None]) -> Callable[[Project], None]:
    SEQUENCES[run.__name__.replace("_", "-")] = run
    return run


def begin(project: Project, count: int = 3) -> list[Server]:
    """Forms a cluster, and starts its clients."""
    project.up(count)
    project.settle()
    project.report("start")
    return list(project.nodes)


def stays(what: str, condition: Callable[[], object], seconds: int = 8) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        assert condition(), f"not for {seconds} s: {what}"
        time.sleep(0.3)


def all_wait_for(nodes: list[Server], words: str, seconds: int = 60) -> None:
    for node in nodes:
        wait(f"{node} is not ready, and says {words!r}", lambda node=node: node.waits_for(words), seconds)


def none_is_ready(nodes: list[Server]) -> bool:
    return not any(node.is_ready() for node in nodes)


def none_has_formed(nodes: list[Server]) -> bool:
    return not any(FORMED in node.logs() for node in nodes)


def assert_handed_over(nodes: list[Server]) -> None:
    assert docker("wait", *nodes).split() == ["0"] * len(nodes), "a node has stopped with an error"
    for node in nodes:
        assert "stops with its vote" not in node.logs(), f"{node} has kept its vote"


def recover(project: Project) -> None:
    """Looks at the plan, and confirms it."""
    admin = project.admin()
    wait("a plan", lambda: "add --yes" in admin.concord("cluster", "recover").stdout, 30)
    assert not admin.is_ready(), "the plan has changed the cluster"
    began = time.monotonic()
    done = admin.concord("cluster", "recover", "--yes")
    assert done.returncode == 0 and "done: " in done.stdout, done.stdout
    print(f"{project.title}: the command has taken {time.monotonic() - began:.1f} s", flush=True)


def stop_all(project: Project) -> None:
    project.remove_replica()
    project.compose("stop")


@sequence
def closed(project: Project) -> None:
    """With the settings of the file, each instance needs the root token."""
    if project.is_application:
        raise Skipped("the application serves no API of Concord")
    project.settings = {}
    wait_until_ready(project.up(3))
    wait_until_ready(project.up(4))
    for node in project.nodes:
        assert request(node.address, "GET", "/api/v1/kv")[0] == 401, f"{node} needs no token"
        members = node.concord("--token-file", "/run/secrets/root-token", "members")
        assert members.returncode == 0, members.stdout
    project.load = Load([node.address for node in project.nodes], WRITE_INTERVAL_S, ROOT_TOKEN)
    project.report("writes with the token")


@sequence
def everyday(project: Project) -> None:
    """Scales, replaces, kills and pauses instances, without any cluster command."""
    first = begin(project)
    project.add(7)
    project.settle()
    project.report("3 to 10 instances")
    # The votes move to instances that the next step stops together.
    for node in first:
        docker("restart", node)
        project.settle()
    project.report("restart of three voters in turn")
    project.up(3)
    project.settle()
    project.report("10 to 3 instances")
    for _ in range(REPLACEMENTS):
        project.add(1)
        project.settle()
        project.serve(project.nodes[1:])
        docker("stop", project.nodes[0])
        project.remove(project.nodes[:1])
        project.settle()
    project.report(f"{REPLACEMENTS} replacements with empty volumes")
    project.add(1)
    project.settle()
    project.remove([wait("a leader", project.leader)])
    project.settle()
    project.report("kill -9 of the leader")
    stop_all(project)
    project.compose("start")
    project.settle()
    project.report("stop and start of all")
    count = 3 + project.is_application
    wait("former members are forgotten", lambda: len(project.status()["members"]) == count, 150)


@sequence
def pause_and_scale(project: Project) -> None:
    """Runs `stop` and `up --scale node=10`. New instances may form a second cluster, which must give way."""
    old = begin(project)
    assert not none_has_formed(old), "no warning says that a cluster was formed"
    stop_all(project)
    new = project.up(10, may_wait=True)
    if project.is_application:
        # The application writes at its start. So a second cluster of it keeps its data, and joins no other.
        for node in new:
            wait(f"{node} gives way", lambda node=node: node.get("flag") == 1 or node.waits_for("another cluster"))
        if held := [node for node in new if node.get("flag") != 1]:
            project.remove(held)
            project.up(10)
    project.settle()
    project.report("one cluster" if none_has_formed(new) else "a second cluster has given way")


@sequence
def second_cluster(project: Project) -> None:
    """A second cluster gets a write while the first one is stopped. It stops serving, and keeps its data."""
    old = begin(project)
    first_id = project.status()["cluster_id"]
    stop_all(project)
    new = project.add(3)
    wait_until_ready(new)
    wait("a write to the second cluster", lambda: new[0].put("flag", 2))
    start(old)
    began = time.monotonic()
    all_wait_for(new, "belongs to another cluster", 30)
    print(f"{project.title}: the second cluster has stopped after {time.monotonic() - began:.1f} s", flush=True)
    project.settle(old)
    stays("the second cluster serves no client", lambda: none_is_ready(new) and not new[0].put("flag", 3), 3)
    for node in [project.admin()] if project.is_application else [old[0], new[0]]:

        def names_both(node: Server = node) -> bool:
            lines = node.concord("health").stdout.splitlines()
            return any("there are two clusters" in line and first_id in line for line in lines)

        wait(f"`health` of {node} names both clusters", names_both, 30)
    project.remove(new)
    project.add(1)
    project.settle()
    project.report("the cluster with more writes serves")


@sequence
def no_new_cluster(project: Project) -> None:
    """With `cluster.allow_new = false`, new instances wait for the old ones. Clients may use all of them."""
    old = begin(project)
    project.forbid_new_clusters()
    stop_all(project)
    new = project.add(4)
    project.allow_restarts(new)
    project.serve(new)
    all_wait_for(new, "cluster.allow_new forbids")
    stays("no new instance serves", lambda: none_is_ready(new), 4)
    # The changed setting makes Compose create the old containers again, with their volumes.
    project.up(len(old + new))
    project.settle()
    assert none_has_formed(project.nodes)
    project.report("one cluster")


@sequence
def slow_successors(project: Project) -> None:
    """All voters stop while their successors do not answer for two seconds."""
    old = begin(project)
    new = project.add(3)
    project.settle()
    assert project.voters() == old
    project.serve(new)
    docker("pause", *new)
    try:
        docker("kill", "--signal=TERM", *old)
        time.sleep(2)
    finally:
        docker("unpause", *new)
    assert_handed_over(old)
    project.remove(old)
    project.settle()
    project.report("handover")


@sequence
def successors_catch_up(project: Project) -> None:
    """All voters stop as soon as their successors are members, and before those have the data."""
    old = begin(project)
    project.fill(12)
    project.report("large writes")
    new = project.create(3, [project.network.ip(0, number) for number in (11, 12, 13)])
    count = len(project.status()["members"]) + len(new)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        starting = pool.submit(start, new)
        wait("the new instances are members", lambda: len(project.status()["members"]) == count)
        docker("kill", "--signal=TERM", *old)
        starting.result()
    project.serve(new)
    assert_handed_over(old)
    project.remove(old)
    project.settle()
    assert call(project.admin().address, "GET", "/kv/large:47")
    project.report("handover")


@sequence
def stopped_survivor(project: Project) -> None:
    """Two voters are lost, and the third is stopped. Their replacements form no cluster, also after a restart."""
    ip = project.network.ip
    survivor, *lost = project.add(3, [ip(0, 11), ip(0, 12), ip(0, 13)])
    project.settle()
    project.report("start")
    project.make_leader(survivor)
    project.remove(lost)
    project.remove_replica()
    new = project.add(2, [ip(0, 21), ip(0, 22)])
    for node in new:
        wait(f"{node} has met the survivor", lambda node=node: survivor.ip in node.readiness()[1] + node.logs())
    docker("stop", survivor)
    docker("restart", *new)
    new += project.add(1, [ip(0, 5)])
    project.allow_restarts(project.nodes)
    all_wait_for(new, "has seen a cluster")
    project.serve(new)
    stays("no empty cluster serves", lambda: none_is_ready(new))
    assert none_has_formed(new)
    start([survivor])
    recover(project)
    project.settle()
    project.report("recovery")


@sequence
def deploy_that_kills(project: Project) -> None:
    """A deploy kills an old instance as soon as a new one is ready."""
    old = begin(project)
    # At the address of a killed voter, a new instance would get that vote by another rule.
    new = project.create(3, [project.network.ip(0, number) for number in (11, 12, 13)])
    for node, successor in zip(old, new, strict=True):
        start([successor])
        wait_until_ready([successor])
        project.serve([*project.serving[1:], successor])
        project.remove([node])
    project.settle()
    project.report("three kills")


@sequence
def lost_machine(project: Project) -> None:
    """Nine instances without zones run on three machines. The machine of the founders fails."""
    ip = project.network.ip
    first = project.add(3, [ip(1, number) for number in (1, 2, 3)])
    project.settle()
    health = project.admin().concord("health").stdout
    assert "has 3 of 3 votes" in health and "cluster.zone" in health, health
    project.add(6, [ip(machine, number) for machine in (2, 3) for number in (1, 2, 3)])
    project.settle()
    wait("one vote on each machine", lambda: len({node.ip.rpartition(".")[0] for node in project.voters()}) == 3, 45)
    project.settle()
    project.report("the votes have spread")
    project.serve(project.nodes[3:])
    project.remove(first)
    project.settle()
    project.report("loss of a machine")


@sequence
def less_memory(project: Project) -> None:
    """A new instance is too small for a vote. It is not ready, so that the deploy halts."""
    old = begin(project)
    project.fill(27)
    project.report("large writes")
    [small] = project.create(1)
    project.allow_restarts([small])
    # That is enough for a store of 30 MiB, and the values count as 33 MiB.
    docker("update", "--memory=160m", "--memory-swap=160m", small)
    start([small])
    all_wait_for([small], "gets no vote")
    stays("only the old instances are ready", lambda: not small.is_ready() and all(node.is_ready() for node in old), 4)
    # A supervisor restarts an instance that does not become ready.
    docker("restart", small)
    stays("the small instance is not ready after a restart", lambda: not small.is_ready(), 12)
    docker("update", "--memory=512m", "--memory-swap=512m", small)
    docker("restart", small)
    project.settle()
    project.serve(project.nodes[1:])
    docker("stop", old[0])
    assert_handed_over(old[:1])
    project.remove(old[:1])
    project.settle()
    project.report("the deploy goes on with more memory")


def neighbour(project: Project) -> contextlib.closing[Project]:
    """Returns a second project with the same network and the same secret."""
    return contextlib.closing(Project(f"{project.title}-other", project.images, project.network))


@sequence
def staging(project: Project) -> None:
    """An instance with another seed name starts at the address of a stopped voter. Neither cluster has a name."""
    project.settings["CONCORD_CLUSTER_NAME"] = ""
    *running, stopped = begin(project)
    with neighbour(project) as other:
        other.settings |= {"CONCORD_CLUSTER_NAME": "", "CONCORD_PEERS_SEEDS": "staging:4100"}
        project.serve(running)
        docker("stop", stopped)
        ips = [stopped.ip, project.network.ip(0, 101), project.network.ip(0, 102)]
        first, *rest = other.create(3, ips, alias="staging")
        start([first])
        stays("staging does not join", lambda: not first.is_ready())
        start(rest)
        wait_until_ready(other.nodes)
        assert first.get("flag") is None, "staging has the data of production"
        wait("a write of staging", lambda: first.put("flag", 2))
        project.remove([stopped])
        project.add(1)
        project.settle()
        stays("each cluster has its own value", lambda: (running[0].get("flag"), first.get("flag")) == (1, 2), 4)
        project.report("two separate clusters")


@sequence
def shared_network(project: Project) -> None:
    """A second project of scale.yaml starts on the same network, and so under the same name in DNS."""
    begin(project)
    with neighbour(project) as other:
        other.up(may_wait=True)
        all_wait_for(other.nodes, "cluster.name")
        project.add(1)
        project.settle()
        assert none_is_ready(other.nodes) and not project.members(other.nodes), "the projects have merged"
        project.report("the other project stays outside")


@sequence
def exchanged_addresses(project: Project) -> None:
    """Two running voters of four instances exchange their addresses."""
    begin(project, 4)
    one, other = project.voters()[:2]
    ids = {node: member["node_id"] for node, member in project.members([one, other]).items()}
    for node in (one, other):
        node.disconnect()
    one.connect(other.ip)
    other.connect(one.ip)
    project.settle()

    def knows_new_addresses() -> bool:
        return ids == {node: member["node_id"] for node, member in project.members(ids).items()}

    wait("the cluster knows the new addresses", knows_new_addresses, 45)
    for node in project.nodes:
        wait(f"a write through {node}", lambda node=node: node.put("exchanged", 1))
    project.report("new addresses")


@sequence
def unreachable_leader(project: Project) -> None:
    """The leader can call its peers, but a firewall drops their calls."""
    if os.geteuid() != 0:
        raise Skipped("only root can change the firewall of a container")
    begin(project, 4)
    leader = wait("a leader", project.leader)
    others = [node for node in project.nodes if node != leader]
    project.serve(others)
    iptables = ["nsenter", "--net", f"--target={leader.inspect()['State']['Pid']}", "iptables"]
    rule = ["INPUT", "--protocol", "tcp", "--dport", "4100", "--jump", "DROP"]
    subprocess.run([*iptables, "--append", *rule], check=True)
    wait("another leader", project.leader, 45)
    for node in others:
        wait(f"a write through {node}", lambda node=node: node.put("blocked", 1))
    project.report("the leader has handed over")
    subprocess.run([*iptables, "--delete", *rule], check=True)
    project.settle()


@sequence
def scale_to_one(project: Project) -> None:
    """`--scale node=1` ends the quorum. Each instance names the way out, and of two recoveries one takes effect."""
    survivor = begin(project)[0]
    refused = project.admin().concord("cluster", "recover", "--yes")
    assert refused.returncode != 0 and "needs no recovery" in refused.stdout, refused.stdout
    project.make_leader(survivor)
    project.remove_replica()
    project.up(1)
    project.allow_restarts(project.up(3))
    project.serve(project.nodes)
    admin = project.admin()
    all_wait_for([*project.nodes, admin], RECOVER, 120)
    for node in project.nodes:
        wait(f"the log of {node} names the recovery", lambda node=node: RECOVER in node.logs(), 15)
    for node in [admin] if project.is_application else project.nodes:
        health = node.concord("health").stdout
        assert RECOVER in health, health
        assert not any(advice in health for advice in ("cluster replace", "cluster remove", "just wait")), health
    with concurrent.futures.ThreadPoolExecutor() as pool:
        askers = [admin, admin if project.is_application else project.nodes[1]]
        answers = list(pool.map(lambda node: node.concord("cluster", "recover", "--yes"), askers))
    assert sum(answer.returncode == 0 for answer in answers) == 1, answers
    project.settle()
    assert sum(node.logs().count("has recovered its cluster") for node in project.nodes) == 1
    project.report("recovery")


def move_votes_and_stop(project: Project) -> tuple[list[Server], list[Server]]:
    """Stops the first three of six instances, so that the others vote. Returns both groups, and stops the clients."""
    first = begin(project)
    voters = project.add(3)
    project.settle()
    # Later writes would reach only the voters, and be lost with them.
    project.load.stop()
    for node in first:
        assert not project.load.missing(node.address)
    docker("stop", *first)
    project.settle(voters)
    return first, voters


@sequence
def removed_voters(project: Project) -> None:
    """After `--scale node=6` and `stop`, a plain `up` removes the three containers that vote."""
    first, _ = move_votes_and_stop(project)
    stop_all(project)
    project.up()
    assert project.nodes == first
    project.allow_restarts(first)
    project.serve(first)
    project.load.start()
    stays("no instance serves", lambda: none_is_ready(first), 3)
    recover(project)
    project.settle()
    project.report("recovery")


@sequence
def old_voters_return(project: Project) -> None:
    """The old voters return with a write that the recovery has lost. They stop serving, and keep their files."""
    first, voters = move_votes_and_stop(project)
    wait("a write that only the voters have", lambda: voters[0].put("lost", 1))
    stop_all(project)
    start(first)
    project.allow_restarts(project.nodes)
    project.serve(first)
    project.load.start()
    recover(project)
    project.settle(first)
    project.report("recovery")
    assert first[0].get("lost") is None
    start(voters)
    all_wait_for(voters, "a recovery has replaced the cluster", 45)
    stays("the old voters serve no client", lambda: none_is_ready(voters) and not voters[0].put("lost", 2), 3)
    project.report("return of the old voters")
    for node in voters:
        docker("exec", node, "grep", "--recursive", "--quiet", "price:lost", "/data")
    project.remove(voters)
    project.add(1)
    project.settle()
    project.report("an empty instance joins")
