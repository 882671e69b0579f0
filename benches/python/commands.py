"""Measures `concord --dir DIR put` on a served directory: `python benches/python/commands.py PROGRAM [BASELINE]`.

It prints the median time of one command on a resting directory, and of ten in a row. The programs alternate.
"""

import argparse
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

SETTINGS = {
    "defaults": "",
    "backups, archive and audit log": """
        audit.enabled = true
        backup = { dir = "../backups", interval = "6h", continuous = true }
    """,
}
COUNTS = (1, 10)


def run(program: Path, *words: str | Path) -> str:
    return subprocess.run([program, *words], check=True, stdout=subprocess.PIPE, text=True).stdout


def create(program: Path, directory: Path, settings: str) -> None:
    directory.mkdir(parents=True)
    (directory / "concord.toml").write_text(settings)
    run(program, "serve", directory)
    run(program, "serve", directory, "--stop")


def seconds_of_puts(program: Path, directory: Path, count: int) -> float:
    """Leaves the directory at rest again, and checks that it has the last value."""
    value = str(time.time_ns())
    began = time.perf_counter()
    for _ in range(count):
        run(program, "--dir", directory, "put", "key", value)
    seconds = time.perf_counter() - began
    run(program, "serve", directory, "--stop")
    if run(program, "--dir", directory, "get", "key").strip() != value:
        raise SystemExit(f"{program} has lost a write")
    return seconds


def measure(programs: dict[str, Path], case: str, rounds: int) -> None:
    times: dict[tuple[int, str], list[float]] = {(count, name): [] for count in COUNTS for name in programs}
    with tempfile.TemporaryDirectory() as root:
        for name, program in programs.items():
            create(program, Path(root, name, "data"), SETTINGS[case])
        for _ in range(rounds):
            for (count, name), samples in times.items():
                samples.append(seconds_of_puts(programs[name], Path(root, name, "data"), count))
    for (count, name), samples in times.items():
        print(f"{case}: {count} in a row with the {name}: {statistics.median(samples) * 1000:.0f} ms")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("baseline", type=Path, nargs="?", help="the program of another release")
    parser.add_argument("--rounds", type=int, default=15)
    options = parser.parse_args()
    programs = {"program": options.program.resolve()}
    if options.baseline:
        programs["baseline"] = options.baseline.resolve()
    for case in SETTINGS:
        measure(programs, case, options.rounds)


if __name__ == "__main__":
    main()
