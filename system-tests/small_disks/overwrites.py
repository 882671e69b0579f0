"""Overwrites a few keys until their history is larger than a small disk."""

import itertools
import time
from collections.abc import Iterator
from dataclasses import dataclass

from checked_load import wait

from .site import MIB, Endpoint, Node, Site

SMALL_MIB = 40
ONE = (SMALL_MIB,)
EQUAL = (SMALL_MIB, SMALL_MIB, SMALL_MIB)
UNEQUAL = (400, SMALL_MIB, 400)
WRITES = 180
VALUE_BYTES = 300_000
# A client that obeys `/ready` pauses, so that it can notice a change.
PAUSE_S = 0.05


@dataclass
class Case:
    disks_mib: tuple[int, ...]
    stops_a_voter: bool
    client: str
    history: str


def ready_nodes(nodes: list[Node]) -> Iterator[Endpoint]:
    """Takes turns among the nodes that are ready, as a load balancer does."""
    for turn in itertools.count():
        time.sleep(PAUSE_S)
        ready = wait("a node is ready", lambda: [node for node in nodes if node.is_ready()], 5)
        yield ready[turn % len(ready)]


def run(case: Case, site: Site) -> str:
    variables = {"CONCORD_CLUSTER_KEEP_HISTORY": "all"} if case.history == "all" else {}
    nodes = site.form(case.disks_mib, **variables)
    running = nodes[:2] if case.stops_a_voter else nodes
    # Only the small member among two large ones may fall behind, and fail requests.
    lagging = nodes[1] if case.disks_mib == UNEQUAL and not case.stops_a_voter else None
    if case.stops_a_voter:
        nodes[2].stop()
    endpoints: Iterator[Endpoint] = itertools.repeat(nodes[0])
    if case.client == "ready":
        endpoints = ready_nodes(running)
    elif case.client == "haproxy":
        endpoints = itertools.repeat(site.start_haproxy())

    least_free, longest_s = SMALL_MIB * MIB, 0.0
    for number in range(WRITES):
        key, endpoint, began = f"large:{number % 4}", next(endpoints), time.monotonic()
        answer = site.put(endpoint, key, VALUE_BYTES)
        assert answer.status < 300 or endpoint is lagging, (number, answer)
        longest_s = max(longest_s, time.monotonic() - began)
        least_free = min(least_free, *(node.free_bytes() for node in running))
        if number % 10 == 9:
            site.write(nodes[0] if lagging else next(endpoints), f"small:{number}", 10)
            site.check_value(nodes[0] if lagging else next(endpoints), key)
        if case.client == "haproxy":
            # Its checks need a second to remove a node.
            time.sleep(1.5 if any(node.is_full() for node in running) else PAUSE_S)

    if lagging:
        assert nodes[0].has_all_history(), "one full disk of three has cost history"
        wait("the small member is full and not ready", lambda: lagging.is_full() and not lagging.is_ready())
    else:
        assert not nodes[0].has_all_history(), "no disk was short"
    if case.stops_a_voter:
        site.start(nodes[2])
        wait("the stopped voter is ready again", nodes[2].is_ready)
    for node in nodes:
        if node is not lagging:
            site.check_values(node)
    return f"least free space {least_free / MIB:.1f} MiB, longest write {longest_s:.1f} s"
