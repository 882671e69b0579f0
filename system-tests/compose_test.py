#!/usr/bin/env python3
"""Runs deploys and failures on the containers of deploy/compose/scale.yaml, under checked writes.

It needs Docker with Compose, and a local image of Concord:

    docker build -f deploy/docker/Dockerfile -t concord . && system-tests/compose_test.py
"""

import argparse
import concurrent.futures
import contextlib
import os
import sys
import time
import traceback

from compose.containers import Network
from compose.project import Images, Project
from compose.sequences import SEQUENCES, Skipped


def passes(name, images):
    """Runs one sequence in a project and a network of its own."""
    began = time.monotonic()
    with contextlib.ExitStack() as stack:
        network = Network(f"concord-{os.getpid()}-{name}")
        stack.callback(network.remove)
        project = stack.enter_context(contextlib.closing(Project(name, images, network)))
        try:
            SEQUENCES[name](project)
            project.load.check()
            for node in project.nodes:
                node.inspect()
        except Skipped as reason:
            print(f"{name}: SKIPPED: {reason}", flush=True)
            return True
        except Exception:
            print(f"{project.logs()}\n{traceback.format_exc()}{name}: FAILED", flush=True)
            return False
    print(f"{name}: passed in {time.monotonic() - began:.0f} s", flush=True)
    return True


def main():
    listing = "\n".join(f"  {name:21} {run.__doc__}" for name, run in SEQUENCES.items())
    parser = argparse.ArgumentParser(
        description=__doc__, epilog=f"sequences:\n{listing}", formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("names", nargs="*", metavar="SEQUENCE", help="the sequences to run; all by default")
    parser.add_argument("--image", default="concord", help="the image of the server; `concord` by default")
    parser.add_argument("--application", metavar="IMAGE", help="run the guide's application as the instances")
    parser.add_argument("--jobs", type=int, default=2, help="how many sequences run at once; 2 by default")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.names if name not in SEQUENCES]:
        parser.error(f"no such sequence: {', '.join(unknown)}. --help lists them")
    names, images = list(dict.fromkeys(arguments.names or SEQUENCES)), Images(arguments.image, arguments.application)
    with concurrent.futures.ThreadPoolExecutor(arguments.jobs) as pool:
        results = list(pool.map(lambda name: passes(name, images), names))
    if failed := [name for name, has_passed in zip(names, results, strict=True) if not has_passed]:
        sys.exit(f"failed: {' '.join(failed)}")


main()
