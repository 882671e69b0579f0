"""Measures scripts that open a directory, write and end: `python benches/python/short_runs.py PROGRAM [BASELINE]`.

It prints the time of such a script, and the size that many of them leave beside that of one long server. Each script
has a server of its own, which is killed with it, as in a container.
"""

import argparse
import contextlib
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

KEYS = 10
SCRIPT = """
import concord_kv, os, sys
directory, first, count, size = sys.argv[1], *map(int, sys.argv[2:])
with concord_kv.open(directory, timeout=120) as db:
    for number in range(first, first + count):
        db.put(f"key:{number % KEYS}", os.urandom(size))
""".replace("KEYS", str(KEYS))
Release = tuple[Path, Path]


def run(release: Release, directory: Path, first: int, count: int, size: int) -> float:
    """Returns the seconds of one script. Its server keeps running."""
    program, package = release
    variables = {"PATH": str(program), "PYTHONPATH": str(package)}
    command = [sys.executable, "-c", SCRIPT, *map(str, (directory, first, count, size))]
    began = time.perf_counter()
    subprocess.run(command, env=variables, check=True)
    return time.perf_counter() - began


def kill_server(directory: Path) -> None:
    process = int((directory / "http.pid").read_text())
    os.kill(process, signal.SIGKILL)
    with contextlib.suppress(OSError):
        while os.readlink(f"/proc/{process}/cwd"):
            time.sleep(0.005)


def size_mb(directory: Path) -> float:
    return sum(file.stat().st_blocks * 512 for file in directory.rglob("*")) / 1e6


def measure_time(releases: dict[str, Release], root: Path, rounds: int) -> None:
    times: dict[str, dict[str, list[float]]] = {name: {"starts the server": [], "finds it": []} for name in releases}
    for _ in range(rounds):
        for name, release in releases.items():
            for samples in times[name].values():
                samples.append(run(release, root / name, 0, 1, 100))
            kill_server(root / name)
    for name, cases in times.items():
        for case, samples in cases.items():
            print(f"{name}: a script that {case} takes {statistics.median(samples) * 1000:.0f} ms")


def measure_size(release: Release, root: Path, runs: int, size: int) -> None:
    short, long = root / "short", root / "long"
    run(release, long, 0, KEYS + runs, size)
    kill_server(long)
    run(release, short, 0, KEYS, size)
    for number in range(runs):
        kill_server(short)
        run(release, short, number, 1, size)
    kill_server(short)
    print(f"{runs} short runs leave {size_mb(short):.0f} MB, and one long server {size_mb(long):.0f} MB")


def release_of(program: Path, package: Path, folder: Path) -> Release:
    """The package finds its program by name."""
    folder.mkdir()
    (folder / "concord").symlink_to(program.resolve())
    return folder, package.resolve()


def main() -> None:
    package = Path(__file__).parents[2] / "python/src"
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("baseline", type=Path, nargs="?", help="the program of another release")
    parser.add_argument("--baseline-package", type=Path, default=package, help="its folder python/src")
    parser.add_argument("--rounds", type=int, default=30)
    parser.add_argument("--runs", type=int, default=1000)
    parser.add_argument("--store-mb", type=int, default=40)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        root = Path(temporary)
        releases = {"program": release_of(options.program, package, root / "bin")}
        if options.baseline:
            releases["baseline"] = release_of(options.baseline, options.baseline_package, root / "baseline-bin")
        if options.rounds:
            measure_time(releases, root, options.rounds)
        if options.runs:
            measure_size(releases["program"], root, options.runs, options.store_mb * 1_000_000 // KEYS)


if __name__ == "__main__":
    main()
