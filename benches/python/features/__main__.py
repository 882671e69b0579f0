"""Measures the processor time of each operation, in a plain and in a lived-in store of two sizes.

It prints the worst ratio of the two stores first, and then what grows faster than its result. It needs Linux, and exits
with 1 if an operation fails or an answer is wrong.
"""

import argparse
import contextlib
import itertools
import math
import os
import re
import resource
import signal
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

import in_python
import in_rust
import over_grpc
import over_http
import with_commands
from cases import Case, Clock, Failure, Table
from store import BULK_KEYS_MAX, server

RUST = ["remote", "guest", "embedded"]
INTERFACES = ["http", "grpc", "command", "python", *RUST]
# An operation is named if its time for each item of the result grows by more. Caches and deeper trees explain less.
GROWTH_MAX = 2


class Variant(NamedTuple):
    is_baseline: bool
    size: int
    is_lived_in: bool


class Cost(NamedTuple):
    seconds: float
    items: int


Subjects = dict[Variant, tuple[Case, list[Clock]]]
Results = dict[str, dict[Variant, Cost]]


def tables_of(variant: Variant, options: argparse.Namespace, stack: contextlib.ExitStack) -> list[Table]:
    """Starts and fills the nodes of a variant."""
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=os.environ.get("CONCORD_BENCH_DIR"))))
    directory = directory.resolve()
    tables = []
    program = options.baseline if variant.is_baseline else options.program
    if set(options.interfaces) - {"guest", "embedded"}:
        store = stack.enter_context(server(program, directory / "server", variant.size, variant.is_lived_in))
        served = {
            "http": over_http.table(store),
            "grpc": over_grpc.table(store),
            "command": with_commands.table(store),
            "python": in_python.table(store),
            "remote": in_rust.remote(options.bench, store),
        }
        tables += [table for interface, table in served.items() if interface in options.interfaces]
    # Guests have an owner of their own, because it does more for each write than other servers.
    if "guest" in options.interfaces:
        owner = server(program, directory / "owner", variant.size, variant.is_lived_in, is_shared=True)
        tables.append(in_rust.guest(options.bench, stack.enter_context(owner)))
    # An embedded node has the release of `concord-bench`, so it has no baseline.
    if "embedded" in options.interfaces and not variant.is_baseline:
        tables.append(in_rust.embedded(options.bench, directory, variant.size, variant.is_lived_in))
    return [stack.enter_context(table) for table in tables]


def operations_of(tables: dict[Variant, list[Table]]) -> dict[str, Subjects]:
    """Joins the cases of the same name, with all reads before the writes."""
    operations: dict[str, Subjects] = {}
    for is_write, (variant, own) in itertools.product((False, True), tables.items()):
        for table in own:
            for case in table.writes if is_write else table.reads:
                operations.setdefault(f"{table.interface}: {case.name}", {})[variant] = (case, table.clocks)
    return operations


def calls_within(case: Case, seconds: float) -> int:
    """Warms the case up, and returns how many calls take about so long."""
    count = 1
    while True:
        began = time.perf_counter()
        case.repeat(count)
        elapsed = time.perf_counter() - began
        if elapsed >= seconds / 4:
            return math.ceil(count * seconds / elapsed) or 1
        count *= 2


def measure(subjects: Subjects, seconds: float, rounds: int) -> dict[Variant, Cost]:
    """The stores alternate, and each gets the median of its rounds."""
    samples: dict[Variant, list[Cost]] = {variant: [] for variant in subjects}
    with contextlib.ExitStack() as stack:
        for case, _ in subjects.values():
            stack.enter_context(case.scope())
        counts = {variant: calls_within(case, seconds) for variant, (case, _) in subjects.items()}
        for _ in range(rounds):
            for variant, (case, clocks) in subjects.items():
                before = sum(clock() for clock in clocks)
                items = case.repeat(counts[variant])
                used = sum(clock() for clock in clocks) - before
                samples[variant].append(Cost(used / counts[variant], items))
    return {
        variant: Cost(statistics.median(cost.seconds for cost in costs), costs[0].items)
        for variant, costs in samples.items()
    }


def microseconds(cost: Cost) -> str:
    value = cost.seconds * 1e6
    return f"{value:,.{0 if value >= 100 else 1 if value >= 10 else 2}f}"


def print_table(title: str, header: list[str], rows: list[tuple[float, list[str]]]) -> None:
    """Prints Markdown, with the row of the highest rank first."""
    print(f"\n{title}\n")
    for cells in [header, ["---"] * len(header), *(cells for _, cells in sorted(rows, reverse=True))]:
        print(f"| {' | '.join(cells)} |")


def print_ratios(results: Results, sizes: list[int], has_baseline: bool) -> None:
    rows = []
    for (name, costs), size in itertools.product(results.items(), sizes):
        cells = [name, str(size)]
        ratios = []
        for is_baseline in (False, True) if has_baseline else (False,):
            if Variant(is_baseline, size, False) not in costs:
                cells += [""] * 3
                continue
            plain = costs[Variant(is_baseline, size, False)]
            lived_in = costs[Variant(is_baseline, size, True)]
            ratios.append(lived_in.seconds / plain.seconds)
            cells += [microseconds(plain), microseconds(lived_in), f"{ratios[-1]:.2f}"]
        rows.append((ratios[0], cells))
    columns = ["plain", "lived-in", "ratio"]
    header = ["operation", "size", *columns, *(f"baseline: {column}" for column in columns if has_baseline)]
    print_table("Processor time of one operation, in µs:", header, rows)


def print_growth(results: Results, sizes: list[int], is_baseline: bool) -> None:
    rows = []
    for (name, costs), is_lived_in in itertools.product(results.items(), (False, True)):
        if Variant(is_baseline, sizes[0], is_lived_in) not in costs:
            continue
        small, large = (costs[Variant(is_baseline, size, is_lived_in)] for size in sizes)
        time_growth = large.seconds / small.seconds
        result_growth = large.items / small.items
        if time_growth > GROWTH_MAX * result_growth:
            cells = [name, "lived-in" if is_lived_in else "plain", microseconds(small), microseconds(large)]
            rows.append((time_growth / result_growth, [*cells, f"{time_growth:.1f}", f"{result_growth:.0f}"]))
    subject = " in the baseline" if is_baseline else ""
    if not rows:
        print(f"\nNothing grows faster than its result{subject}.")
        return
    header = ["operation", "store", *(f"µs at size {size}" for size in sizes), "growth of time", "growth of result"]
    print_table(f"These grow faster than their results{subject}:", header, rows)


def program(text: str) -> Path:
    if not (os.path.isfile(text) and os.access(text, os.X_OK)):
        raise argparse.ArgumentTypeError(f"{text} is not a program")
    return Path(text).absolute()


def pattern(text: str) -> re.Pattern[str]:
    try:
        return re.compile(text)
    except re.error as error:
        raise argparse.ArgumentTypeError(f"not a regular expression: {error}") from None


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="cargo xtask bench features", description=__doc__)
    add = parser.add_argument
    add("--program", type=program, required=True, help="the program `concord`; without it, xtask builds the release")
    add("--baseline", type=program, help="the program of another release, to measure in the same run")
    add("--bench", type=program, help="the program `concord-bench`, unless it is beside --program")
    add("--interfaces", nargs="+", choices=INTERFACES, default=INTERFACES, help="the last three are Rust's")
    add("--only", type=pattern, default="", metavar="REGEX", help="selects operations, such as 'http: (scan|list)'")
    add("--sizes", type=int, nargs=2, default=[10, BULK_KEYS_MAX], metavar=("SMALL", "LARGE"), help="default: 10 500")
    add("--seconds", type=float, default=0.05, help="the length of one measurement")
    add("--rounds", type=int, default=3)
    options = parser.parse_args()
    if not 3 <= options.sizes[0] < options.sizes[1] <= BULK_KEYS_MAX:
        parser.error(f"--sizes must ascend, from 3 to {BULK_KEYS_MAX}")
    if options.rounds < 1 or not 0 <= options.seconds <= 60:
        parser.error("--rounds must be at least 1, and --seconds from 0 to 60")
    options.bench = options.bench or options.program.with_name("concord-bench")
    if not options.bench.exists() and set(RUST) & set(options.interfaces):
        print(f"{options.bench} does not exist, so Rust is left out. Name it with --bench.", file=sys.stderr)
        options.interfaces = [name for name in options.interfaces if name not in RUST]
    return options


def run(options: argparse.Namespace) -> tuple[Results, list[str]]:
    """Returns the costs, and what has failed."""
    results: Results = {}
    failures = []
    releases = (False, True) if options.baseline else (False,)
    variants = itertools.starmap(Variant, itertools.product(releases, options.sizes, (False, True)))
    with contextlib.ExitStack() as stack:
        print("filling the stores", file=sys.stderr)
        tables = {variant: tables_of(variant, options, stack) for variant in variants}
        for name, subjects in operations_of(tables).items():
            if not options.only.search(name):
                continue
            print(name, file=sys.stderr)
            try:
                results[name] = measure(subjects, options.seconds, options.rounds)
            # Each client has its own errors, and one failure must not cost the other results.
            except Exception as error:
                failures.append(f"{name}: {type(error).__name__}: {error}")
    return results, failures


def main() -> None:
    options = parse_options()
    # An exception ends the nodes and removes their data.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    # Each watcher has a connection.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    try:
        results, failures = run(options)
    except Failure as error:
        sys.exit(f"cannot prepare the stores: {error}")
    except KeyboardInterrupt:
        sys.exit("interrupted")
    if results:
        print_ratios(results, options.sizes, bool(options.baseline))
        print_growth(results, options.sizes, False)
    if results and options.baseline:
        print_growth(results, options.sizes, True)
    if failures or not results:
        sys.exit("\n".join(failures) or "no operation matches --only and --interfaces")


if __name__ == "__main__":
    main()
