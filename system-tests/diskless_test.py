#!/usr/bin/env python3
"""Runs instances without lasting disks against S3 servers on loopback, under checked writes and a contended lock.

It starts `minio`, `weed` and `rclone` from PATH. With --shop, every second instance is the application of the guide:

    system-tests/diskless_test.py target/release/concord --shop target/release/examples/shop
"""

import argparse
import contextlib
import functools
import os
import pathlib
import shutil
import signal
import sys
import tempfile
import time
import traceback

from diskless import failures, place
from diskless.bucket import Bucket
from diskless.cycles import cycles
from diskless.fleet import Fleet
from diskless.load import FleetLoad
from diskless.speed import slow_start, speed, waits

SERVERS = ["minio", "seaweedfs"]


def under_load(part, new_fleet, **arguments):
    fleet = new_fleet("place")
    load = FleetLoad(fleet)
    try:
        return part(fleet, load, **arguments)
    finally:
        load.stop()


PARTS = {
    "cycles": functools.partial(under_load, cycles),
    "crash": functools.partial(under_load, failures.crash, takeover=False),
    "crash-takeover": functools.partial(under_load, failures.crash, takeover=True),
    "pause": functools.partial(under_load, failures.pause, takeover=False),
    "pause-takeover": functools.partial(under_load, failures.pause, takeover=True),
    "outage": functools.partial(under_load, failures.outage, takeover=False),
    "outage-takeover": functools.partial(under_load, failures.outage, takeover=True),
    "encryption": lambda new_fleet: place.encryption(new_fleet("plain"), new_fleet("encrypted")),
    "refusal": lambda new_fleet: place.refusal(new_fleet("place")),
    "upgrade": functools.partial(under_load, failures.upgrade),
    "speed": speed,
    "waits": waits,
    "slow-start": slow_start,
}


def passes(name, options, bucket, work):
    """Runs one part, in places of its own."""
    began = time.monotonic()
    with contextlib.ExitStack() as stack:

        def new_fleet(label):
            fleet = Fleet(options, bucket, work / f"{bucket.server}-{name}-{label}")
            return stack.enter_context(contextlib.closing(fleet))

        try:
            result = PARTS[name](new_fleet)
        except Exception:
            print(f"{traceback.format_exc()}{name}: FAILED", flush=True)
            return False
    print(f"{name}: passed in {time.monotonic() - began:.0f} s: {result}", flush=True)
    return True


def program(name):
    if not (path := shutil.which(name)):
        raise argparse.ArgumentTypeError(f"{name} is not a program")
    return os.path.abspath(path)


def at_least(lowest):
    def number(text):
        if int(text) < lowest:
            raise argparse.ArgumentTypeError(f"must be at least {lowest}")
        return int(text)

    return number


def parse():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("program", type=program, help="the program `concord`")
    add("parts", nargs="*", metavar="part", help=f"{', '.join(PARTS)}; by default all except the last three")
    add("--old", type=program, help="the program of the previous release; without it, there is no part upgrade")
    add("--shop", type=program, help="the application of the guide; without it, all instances are servers")
    add("--server", choices=SERVERS, help="only this S3 server; the part refusal always uses rclone")
    add("--rounds", type=at_least(1), default=20, help="cycles: the number of rounds (20)")
    add("--minutes", type=float, help="cycles: begin no round that would probably end after this time; waits (10)")
    add("--peak", type=at_least(2), default=12, help="cycles: the highest number of instances (12)")
    add("--mebibytes", type=at_least(1), default=100, help="speed, slow-start: the size of the data (100)")
    add("--repeats", type=at_least(1), default=3, help="speed: the number of samples of each figure (3)")
    add("--seconds", type=at_least(1), default=5, help="speed: the duration of each load (5)")
    add("--cores", type=float, default=0.05, help="slow-start: the processors of each instance (0.05)")
    add("--cpu-cgroup", type=pathlib.Path, help="slow-start: a cgroup whose children get the cpu controller")
    add("--keep", action="store_true", help="keep the logs also if all parts pass")
    options = parser.parse_intermixed_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"no such part: {', '.join(sorted(unknown))}")
    if "upgrade" in options.parts and not options.old:
        parser.error("the part upgrade needs --old")
    if "slow-start" in options.parts and not options.cpu_cgroup:
        parser.error("the part slow-start needs --cpu-cgroup")
    return options


def main():
    options = parse()
    omitted = ["speed", "waits", "slow-start"] + ([] if options.old else ["upgrade"])
    parts = list(dict.fromkeys(options.parts)) or [name for name in PARTS if name not in omitted]
    plan = {
        server: [name for name in parts if name != "refusal"] for server in SERVERS if options.server in (None, server)
    }
    plan["rclone"] = [name for name in parts if name == "refusal"]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    os.environ["no_proxy"] = "127.0.0.1"
    work, failed = pathlib.Path(tempfile.mkdtemp(prefix="diskless-")), []
    print(f"logs are in {work}", flush=True)
    for server, names in plan.items():
        if names:
            with contextlib.closing(Bucket(server, work)) as bucket:
                bucket.create()
                print(f"== {server}: {bucket.version()}", flush=True)
                failed += [f"{name} on {server}" for name in names if not passes(name, options, bucket, work)]
    if failed:
        sys.exit(f"failed: {', '.join(failed)}; logs are in {work}")
    if not options.keep:
        shutil.rmtree(work)


if __name__ == "__main__":
    main()
