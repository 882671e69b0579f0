"""Scaling from no instance to many and back, with orderly stops."""

import random
import re
import time

from .fleet import SERVER, SHOP, Fleet, Instance
from .load import FleetLoad

# The place keeps the last 8 versions of the record.
RECORD_FILES_MAX = 16
# The number of a probe is this far above the newest version.
PROBE_AHEAD = 64


def check_revisions(server: Instance, after: int) -> int:
    """Checks that each revision after this one has a change. Returns the newest one."""
    revisions, before = [], ""
    while not revisions or revisions[-1] > after + 1:
        changes = server.ask("GET", f"/changes?limit=200{before}")["changes"]
        assert changes, f"the history has nothing between revision {after} and {revisions[-1:]}"
        revisions += [change["revision"] for change in changes]
        before = f"&before={revisions[-1]}"
    revisions = [revision for revision in revisions if revision > after]
    for expected, revision in enumerate(reversed(revisions), after + 1):
        assert revision == expected, f"revision {revision} follows {expected - 1}"
    return revisions[0]


def cycles(fleet: Fleet, load: FleetLoad) -> str:
    """0, 12, 1, 3 and 0 instances. The clients run all the time, and each directory is deleted after its instance."""
    options, began = fleet.options, time.monotonic()
    cluster_id, checked, closed = None, 1, None
    for number in range(1, options.rounds + 1):
        times = [time.monotonic()]
        first = fleet.grow(options.peak)
        times.append(time.monotonic())
        load.progress(f"{options.peak} instances")
        load.verify()
        statuses = [server.status() for server in fleet.servers()]
        cluster_id = cluster_id or statuses[0]["cluster_id"]
        assert {status["cluster_id"] for status in statuses} == {cluster_id}, "another cluster has formed"
        assert {status["epoch"] for status in statuses} == {number}, f"not all are in epoch {number}: {statuses}"
        if closed:
            logs = "".join(one.log() for one in first)
            continued = [int(found) for found in re.findall(r"continues the store after revision (\d+)", logs)]
            assert continued == [closed], f"closed at {closed}, continued after {continued}"
        checked = check_revisions(fleet.servers()[0], checked)

        kind = SHOP if options.shop and number % 2 else SERVER
        survivor = random.choice([instance for instance in first if instance.kind == kind])
        times.append(time.monotonic())
        fleet.stop([instance for instance in first if instance is not survivor])
        times.append(time.monotonic())
        load.progress("1 instance")
        load.verify()

        fleet.grow(2)
        # In the other rounds, the stop may meet a change of the voters.
        if number % 3:
            fleet.await_voters(3)
        load.progress("3 instances")
        load.verify()

        times.append(time.monotonic())
        closed = fleet.stop_all()
        times.append(time.monotonic())
        assert closed >= load.newest_revision(), f"closed at {closed}, but a client has seen {load.newest_revision()}"
        start, shrink, stop = (times[at + 1] - times[at] for at in (0, 2, 4))
        print(f"  round {number}: start {start:.1f} s, down to one {shrink:.1f} s, stop {stop:.1f} s", flush=True)
        if options.minutes and (time.monotonic() - began) * (number + 1) / number > options.minutes * 60:
            break

    load.stop()
    (last,) = fleet.grow(1)
    load.verify()
    newest = check_revisions(last, 1)
    fleet.stop_all()
    files = fleet.bucket.names(f"{fleet.prefix}/cluster-record")
    # The file of a probe can stay until the record has passed its number, so no fixed count holds.
    numbers = {name: int(name.rsplit("/", 1)[1][:20]) for name in files if not name.endswith("/hint")}
    version = max(value for name, value in numbers.items() if name.endswith(".record"))
    left = [name for name, value in numbers.items() if not -RECORD_FILES_MAX < value - version <= PROBE_AHEAD]
    assert not left, f"the record leaves files behind: {left}"
    return f"{number} rounds, {load.summary()}, no gap in {newest} revisions"
