"""Compares the settings of two programs: their names, their defaults, and how a variable changes them."""

from __future__ import annotations

import re
from concurrent.futures import Executor
from pathlib import Path

from answers import Answer, differences, judge
from calls import Call
from node import run
from results import Finding, Results

# Some releases have a column of variables between the name and the default.
ROW = re.compile(r"(?m)^\| `([a-z0-9_.]+)` \|(?: `CONCORD_\w+` \|)? (.*?) \|")
TABLE = re.compile(r"(?m)(?:\A|^\[(.*)\]\n)((?:\w.*\n)*)")
ASSIGNMENT = re.compile(r"(?m)^(\w+) = (.*?)(?: #.*)?$")
# For a setting that does not accept its own default. `config show` connects to nothing.
OTHER_VALUES = ["1h", "3", "127.0.0.1:9"]


def compare_settings(programs: list[Path], top: Path, results: Results, pool: Executor) -> None:
    old, new = (read_defaults(program, top) for program in programs)
    for difference in differences(old, new):
        results.findings[Finding("settings", "", difference)] = ["concord config reference"]
    tries = {name: [value.strip('"') for value in default[:1]] + OTHER_VALUES for name, default in old.items()}
    tries["CONCORD_PROFILE"] = ["prod"]
    list(pool.map(lambda name: try_variable(programs, top, results, name, tries[name]), tries))


def read_defaults(program: Path, top: Path) -> dict[str, list[str]]:
    """Returns the quoted values in each setting's default, by the name of its variable."""
    rows = ROW.findall(run(program, ["config", "reference"], top, {})[1])
    if not rows:
        raise RuntimeError(f"`{program} config reference` lists no setting")
    return {"CONCORD_" + name.upper().replace(".", "_"): re.findall(r"`(.*?)`", default) for name, default in rows}


def try_variable(programs: list[Path], top: Path, results: Results, name: str, values: list[str]) -> None:
    """Tries the values until the old program accepts one."""
    call = Call("config show", {})
    for value in values:
        old, new = (show(program, top, {name: value}) for program in programs)
        results.calls.append((call.route, old["ok"]))
        for difference in judge(call, old, new):
            results.findings.setdefault(Finding(call.route, "", difference), [f"{name}={value} concord config show"])
        if old["ok"]:
            return


def show(program: Path, top: Path, variables: dict[str, str]) -> Answer:
    status, output = run(program, ["config", "show", "--data-dir=data"], top, variables)
    settings = {
        f"{table}.{key}": value for table, lines in TABLE.findall(output) for key, value in ASSIGNMENT.findall(lines)
    }
    return {"ok": status == 0, "status": status, "code": None, "text": settings}
