#!/usr/bin/env python3
"""Finds what works with one release of Concord and no longer with the next. See system-tests/README.md."""

from __future__ import annotations

import argparse
import sys
import tempfile
from concurrent.futures import Executor, ThreadPoolExecutor
from pathlib import Path
from random import Random

from accepted import LIST, read_accepted
from answers import differences
from help_pages import read_commands
from node import Node
from openapi import Api
from pair import Pair
from plan import make_plans
from report import print_coverage, print_findings
from results import Finding, Results
from settings import compare_settings

STORIES_AT_ONCE = 4


def read_api(program: Path, top: Path, random: Random) -> Api:
    node = Node(program, top)
    try:
        node.prepare()
        return Api(node.ask("GET", "/openapi.json"), random)
    finally:
        node.stop()


def compare(programs: list[Path], seed: int, only: str, top: Path, pool: Executor) -> int:
    """Returns the number of the differences that are not accepted."""
    accepted, results, random = read_accepted(), Results(), Random(seed)
    # The calls come from what the old program says about itself.
    old_commands, new_commands = (read_commands(program, top, pool) for program in programs)
    api = read_api(programs[0], top, random)
    plans = [plan for plan in make_plans(api, old_commands, random) if any(only in call.route for call in plan.story)]
    if not plans:
        sys.exit(f"no story has a route or a command with `{only}`")
    list(pool.map(lambda plan: Pair(programs, top, results).carry_out(plan), plans))
    if not only:
        compare_settings(programs, top, results, pool)
    for difference in differences(old_commands, new_commands):
        results.findings[Finding("--help", "", difference)] = []
    for difference in differences(*results.metrics):
        results.findings[Finding("GET /metrics", "", difference)] = []
    failures = print_findings(results, accepted)
    print_coverage(results, list(api.routes), old_commands)
    return failures


def existing_file(path: str) -> Path:
    if not Path(path).is_file():
        raise argparse.ArgumentTypeError(f"{path} is not a file")
    return Path(path).absolute()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", metavar="OLD_PROGRAM", type=existing_file)
    parser.add_argument("new", metavar="PROGRAM", type=existing_file)
    parser.add_argument("--seed", type=int, default=1, metavar="N", help="selects the awkward values")
    parser.add_argument("--only", default="", metavar="WORD", help="plays only the stories with this word in a route")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as top, ThreadPoolExecutor(STORIES_AT_ONCE) as pool:
        failures = compare([arguments.old, arguments.new], arguments.seed, arguments.only, Path(top), pool)
    if failures:
        sys.exit(f"With seed {arguments.seed}, {LIST.name} lacks {failures} of the differences.")


if __name__ == "__main__":
    main()
