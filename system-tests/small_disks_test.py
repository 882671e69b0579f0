#!/usr/bin/env python3
"""Runs nodes on small ext4 file systems, and measures their free space from outside. Needs root.

    system-tests/small_disks_test.py PROGRAM [TEXT...]

Each TEXT selects the cases whose names contain it. A case that fails keeps its logs.
"""

import functools
import itertools
import os
import shutil
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from pathlib import Path

from small_disks import overwrites, space
from small_disks.site import Site

# The mounts end with their namespace, also if this process is killed.
ISOLATED = "SMALL_DISKS_ISOLATED"


def cases() -> dict[str, Callable[[Site], str]]:
    shapes = [
        ("one", overwrites.ONE, False),
        ("equal", overwrites.EQUAL, False),
        ("equal-stopped", overwrites.EQUAL, True),
        ("unequal", overwrites.UNEQUAL, False),
        ("unequal-stopped", overwrites.UNEQUAL, True),
    ]
    table: dict[str, Callable[[Site], str]] = {}
    for (name, disks, stops), client, history in itertools.product(shapes, ["ready", "direct"], ["default", "all"]):
        case = overwrites.Case(disks, stops, client, history)
        table[f"{name}/{client}/{history}"] = functools.partial(overwrites.run, case)
    behind_proxy = overwrites.Case(overwrites.EQUAL, True, "haproxy", "default")
    return table | {
        "equal-stopped/haproxy/default": functools.partial(overwrites.run, behind_proxy),
        "member-returns": space.member_returns,
        "space-returns": space.space_returns,
        "snapshots-under-load": space.snapshots_under_load,
        "data-does-not-fit": space.data_does_not_fit,
        "own-files": space.own_files_leave_room,
    }


def passes(name: str, case: Callable[[Site], str], program: str) -> bool:
    work, began = Path(tempfile.mkdtemp(prefix="concord-small-disks-")), time.monotonic()
    try:
        with Site(program, work) as site:
            result = case(site)
    except (AssertionError, OSError):
        traceback.print_exc()
        print(f"{name}: FAILED, see {work}", flush=True)
        return False
    shutil.rmtree(work)
    print(f"{name}: ok in {time.monotonic() - began:.0f} s: {result}", flush=True)
    return True


def main() -> None:
    if len(sys.argv) < 2 or os.geteuid() != 0:
        sys.exit(__doc__)
    if ISOLATED not in os.environ:
        os.execvpe("unshare", ["unshare", "--mount", sys.executable, *sys.argv], {**os.environ, ISOLATED: "1"})
    program, *texts = sys.argv[1:]
    chosen = {name: case for name, case in cases().items() if any(text in name for text in texts or [""])}
    if not chosen:
        sys.exit(f"no such case; there are: {', '.join(cases())}")
    failed = [name for name, case in chosen.items() if not passes(name, case, program)]
    if failed:
        sys.exit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
