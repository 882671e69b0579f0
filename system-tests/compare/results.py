"""Collects what the comparison has tried and found."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple

from answers import Difference

# By name, and then by label.
Metrics = dict[str, dict[str, bool]]


class Finding(NamedTuple):
    route: str
    # The field that had another value than in the story.
    varied: str
    difference: Difference


@dataclass
class Results:
    # Each with the lines that say how to repeat it.
    findings: dict[Finding, list[str]] = field(default_factory=dict)
    # Those that did not come again on new nodes.
    unsteady: set[Finding] = field(default_factory=set)
    # The route of each call, and whether the old program succeeded.
    calls: list[tuple[str, bool]] = field(default_factory=list)
    metrics: tuple[Metrics, Metrics] = field(default_factory=lambda: ({}, {}))

    def knows(self, finding: Finding) -> bool:
        return finding in self.findings or finding._replace(varied="") in self.findings
