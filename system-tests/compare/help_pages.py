"""Reads a program's subcommands and flags from its `--help`."""

from __future__ import annotations

import re
from concurrent.futures import Executor
from pathlib import Path
from typing import Any

from node import run

# By subcommand, such as `lease grant`, and then by flag.
Commands = dict[str, dict[str, dict[str, Any]]]

FLAG = re.compile(
    r"(?m)^ {2,6}(?:(?P<short>-\w), )?(?P<long>--[\w-]+)(?:[ =\[]+<(?P<takes>[^>]+)>)?(?P<about>.*(?:\n(?: {8}.*)?$)*)"
)


def read_commands(program: Path, top: Path, pool: Executor) -> Commands:
    commands: Commands = {}
    level = [""]
    while level:
        pages = pool.map(lambda name: run(program, [*name.split(), "--help"], top, {})[1], level)
        below = []
        for name, page in zip(level, pages, strict=True):
            commands[name] = {flag["long"]: describe(flag, page) for flag in FLAG.finditer(page)}
            below += [f"{name} {word}".strip() for word in subcommands(page)]
        level = below
    return commands


def subcommands(page: str) -> list[str]:
    # The first page has its commands under several headings.
    is_grouped = "\nOther commands:\n" in page
    section = r"(?s)\nUsage:(.*?)\nOptions:" if is_grouped else r"(?s)\nCommands:\n(.*?)\n\n"
    listed = "".join(re.findall(section, page))
    return [word for word in re.findall(r"(?m)^  ([a-z][\w-]*)", listed) if word != "help"]


def describe(flag: re.Match[str], page: str) -> dict[str, Any]:
    about = flag["about"]
    values = re.findall(r"(?m)^ +- ([\w-]+):", about)
    values += re.findall(r"[\w-]+", "".join(re.findall(r"\[possible values:([^]]*)", about)))
    return {
        "short": flag["short"],
        "takes": flag["takes"] or "",
        "connection": "\nConnection:" in page[: flag.start()],
        # As keys, so that a new value is an addition and not a changed list.
        "values": dict.fromkeys(values, True),
        **dict(re.findall(r"\[(default|env): (\S*)\]", about)),
    }
