"""Runs the benchmarks of `cargo xtask bench compare --python`.

With `--only ROW`, it runs the one that has the row, and passes further options to it.
"""

import argparse
import subprocess
import sys
from pathlib import Path

import celery_compare
import compare
import reads

ROWS = {"compare.py": [*compare.ROWS, "import"], "reads.py": reads.ROWS, "celery_compare.py": celery_compare.ROWS}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int)
    parser.add_argument("--only", choices=[row for rows in ROWS.values() for row in rows])
    options, others = parser.parse_known_args()
    if others and not options.only:
        parser.error(f"{others[0]} needs --only")
    for script, rows in ROWS.items():
        if options.only in (None, *rows):
            if status := subprocess.call([sys.executable, Path(__file__).with_name(script), *sys.argv[1:]]):
                sys.exit(status)


if __name__ == "__main__":
    main()
