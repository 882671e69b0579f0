"""Measures how a sorted listing without an index grows: `python benches/python/sorted_listing.py PROGRAM`.

It prints the node's processor time for `concord query --order-by` at two sizes, and their ratio. It needs Linux.
"""

import argparse
import os
import random
import subprocess
import sys
import tempfile

from cluster_life import LIMIT_S, Node, cluster
from discovery_fleet import processor_seconds
from settings import BULK_KEYS_MAX

# Each size is listed until it has given so many rows, because the processor time comes in ticks of 10 ms.
ROWS_LISTED = 200_000
QUERY = ["query", "--prefix", "k/", "--order-by", "$.r", "--keys-only"]


def fill(node: Node, rows: int) -> list[str]:
    """Returns the keys in the order of the query."""
    keys = [f"k/{number:07}" for number in range(rows)]
    random.Random(rows).shuffle(keys)
    items = [{"key": key, "value": {"r": rank}} for rank, key in enumerate(keys)]
    for first in range(0, rows, BULK_KEYS_MAX):
        node.data("POST", "/kv/bulk", {"operations": items[first : first + BULK_KEYS_MAX]})
    return keys


def list_keys(program: str, environment: dict[str, str], expected: list[str]) -> None:
    printed = subprocess.check_output([program, *QUERY], env=environment, text=True, timeout=LIMIT_S)
    if printed.splitlines() != expected:
        sys.exit("the listing does not have all keys in their order")


def seconds_of_listing(program: str, rows: int) -> float:
    with cluster(program, 1, {}) as (node,), tempfile.TemporaryDirectory() as directory:
        keys = fill(node, rows)
        # The folder keeps the contexts of the user out.
        environment = {"CONCORD_ENDPOINTS": f"127.0.0.1:{node.port}", "XDG_CONFIG_HOME": directory}
        list_keys(program, environment, keys)
        rounds = max(ROWS_LISTED // rows, 1)
        before = processor_seconds(node.process.pid)
        for _ in range(rounds):
            list_keys(program, environment, keys)
        seconds = (processor_seconds(node.process.pid) - before) / rounds
    print(f"{rows:,} rows: {seconds * 1000:.1f} ms", flush=True)
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=os.path.abspath)
    parser.add_argument("--rows", type=int, default=4_000, help="the smaller size; the other one has ten times as many")
    options = parser.parse_args()
    if not 1_000 <= options.rows <= 10_000:
        parser.error("--rows must be 1000 to 10000, because a query sorts at most 100,000 rows by default")
    small = seconds_of_listing(options.program, options.rows)
    large = seconds_of_listing(options.program, 10 * options.rows)
    print(f"ten times the rows take {large / small:.1f} times the processor time")


if __name__ == "__main__":
    main()
