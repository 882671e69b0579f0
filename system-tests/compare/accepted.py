"""Reads accepted.toml, the list of the differences that this release is meant to have."""

from __future__ import annotations

import re
import tomllib
from dataclasses import dataclass
from pathlib import Path

from results import Finding

LIST = Path(__file__).with_name("accepted.toml")
CHANGELOG = Path(__file__).resolve().parents[2] / "CHANGELOG.md"


@dataclass(frozen=True)
class Accepted:
    """accepted.toml explains the fields."""

    changelog: str
    route: str
    field: str
    old: str
    new: str
    varied: str = ".*"

    def covers(self, finding: Finding) -> bool:
        route, varied, (_, field, old, new) = finding
        pairs = [(self.route, route), (self.varied, varied), (self.field, field), (self.old, old), (self.new, new)]
        return all(re.fullmatch(pattern, value, re.DOTALL) for pattern, value in pairs)


def read_accepted() -> list[Accepted]:
    """Refuses an entry that the changelog's newest section does not name, such as one of an earlier release."""
    newest = " ".join(CHANGELOG.read_text("utf-8").split("\n## ")[1].split())
    entries = [Accepted(**entry) for entry in tomllib.loads(LIST.read_text("utf-8")).get("difference", [])]
    for entry in entries:
        if not entry.changelog or entry.changelog not in newest:
            raise ValueError(f"{LIST.name} quotes {entry.changelog!r}, which the changelog's newest section lacks")
    return entries
