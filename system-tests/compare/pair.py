"""Plays one story at a node of each program, and reduces each difference to the calls that it needs."""

from __future__ import annotations

import itertools
import re
from pathlib import Path

from answers import SAME_AS_FIRST, Answer, Difference, find, judge
from calls import Call, text
from node import Node
from plan import TENANT, Plan, Round, Variants
from results import Finding, Results
from stories import Story

# The differences of each call in a round.
Found = list[list[Difference]]

# How long a command that runs until it is stopped may take for its first output, and how long to confirm a difference.
PATIENCE_SECONDS = 2
LONG_PATIENCE_SECONDS = 10
# A repeat that has applied again has new values in these fields.
IDENTIFYING_FIELDS = ("id", "lease", "token", "revision", "worker")


class Pair:
    def __init__(self, programs: list[Path], top: Path, results: Results) -> None:
        self.programs = programs
        self.top = top
        self.results = results
        self.nodes: list[Node] = []
        self.numbers = itertools.count(1)
        # Whether the last call succeeded with the old program.
        self.has_succeeded = False

    def carry_out(self, plan: Plan) -> None:
        try:
            self.restart()
            for round in plan.rounds:
                self.confirm(round, self.play(round))
            self.read_metrics()
            for variants in plan.variants:
                self.play_variants(plan.story, variants)
        finally:
            self.stop()

    def stop(self) -> None:
        while self.nodes:
            self.nodes.pop().stop()

    def restart(self) -> None:
        self.stop()
        for program in self.programs:
            self.nodes.append(Node(program, self.top))
        for node in self.nodes:
            node.prepare()

    def read_metrics(self) -> None:
        for node, metrics in zip(self.nodes, self.results.metrics, strict=True):
            for name, labels in re.findall(r"(?m)^(\w+)(\{.*\})? ", node.ask("GET", "/metrics")):
                metrics.setdefault(name, {}).update(dict.fromkeys(re.findall(r'(\w+)="', labels), True))

    def play_variants(self, story: Story, variants: Variants) -> None:
        at, who, calls = variants
        original = story[at]
        before = [call for call in story[:at] if call.is_finite_write]
        # The read after a write shows its effect.
        after = [call for call in story[at + 1 : at + 2] if call.only_reads and not original.only_reads]
        self.play(Round([*before, original, original], who))
        succeeds_once = not original.only_reads and not self.has_succeeded
        is_prepared = original.only_reads
        for call in calls:
            if not is_prepared:
                self.play(Round(before, who))
            found = self.play(Round([call], who), keeps_names=True)
            is_prepared = not (succeeds_once and self.has_succeeded)
            reads = after if self.has_succeeded else []
            found += self.play(Round(reads, who), keeps_names=True)
            unchecked: Found = [[] for _ in before]
            if self.confirm(Round([*before, call, *reads], who), unchecked + found):
                is_prepared = False

    def play(self, round: Round, patience: float = PATIENCE_SECONDS, keeps_names: bool = False) -> Found:
        self.choose_names(round, keeps_names)
        # By the identity of the call.
        answers: dict[int, list[Answer]] = {}
        found = []
        for call in round.calls:
            pending = [node.begin(call, round.who, patience) for node in self.nodes]
            old, new = answers[id(call)] = [finish() for finish in pending]
            for node, answer in zip(self.nodes, (old, new), strict=True):
                if answer["ok"]:
                    node.names |= {name: find(answer["body"], field) for name, field in call.keep}
            for answer, first in zip((old, new), answers.get(id(call.first), []), strict=False):
                compare_with_first(answer, first)
            self.has_succeeded = old["ok"]
            self.results.calls.append((call.route, self.has_succeeded))
            found.append(judge(call, old, new))
        return found

    def choose_names(self, round: Round, keeps_names: bool) -> None:
        number = next(self.numbers)
        word = f"r{number % 10000:04}z"
        name = word + round.suffix
        names = {
            "k": f"acme:{name}" if round.who == TENANT else name,
            "n": f"acme#{name}" if round.who == TENANT else name,
            "t": name,
            "hex": f"{number:024x}",
            "rev": 1,
            "lease": 0,
        }
        for node in self.nodes:
            node.names = (node.names if keeps_names else names) | {"u": word}

    def confirm(self, round: Round, found: Found) -> bool:
        """Records each new difference that comes again on new nodes. Returns whether it has replaced the nodes."""
        again: Found | None = None
        for at, call in enumerate(round.calls):
            for difference in found[at]:
                finding = Finding(call.route, call.varied, difference)
                if self.results.knows(finding):
                    continue
                if again is None:
                    self.restart()
                    again = self.play(round, LONG_PATIENCE_SECONDS)
                if difference not in again[at]:
                    self.results.unsteady.add(finding)
                    continue
                calls = self.reduce(round._replace(calls=round.calls[: at + 1]), difference)
                heading = f"as {round.who}" + (f", names end in {round.suffix[:20]!r}" if round.suffix else "")
                self.results.findings[finding] = [heading, *map(str, calls)]
        return again is not None

    def reduce(self, round: Round, difference: Difference) -> list[Call]:
        """Drops the calls without which the last one still shows the difference."""
        calls = round.calls
        for at in reversed(range(len(calls) - 1)):
            if is_needed(calls[at], calls[at + 1 :]):
                continue
            fewer = calls[:at] + calls[at + 1 :]
            if difference in self.play(round._replace(calls=fewer), LONG_PATIENCE_SECONDS)[-1]:
                calls = fewer
        return calls


def is_needed(call: Call, later: list[Call]) -> bool:
    used = text([each.parts for each in later])
    return call is later[-1].first or any(f"${name}" in used for name, _ in call.keep)


def compare_with_first(repeat: Answer, first: Answer) -> None:
    if repeat["ok"] and first["ok"]:
        repeat[SAME_AS_FIRST] = {
            f"its {name}": find(repeat.get("body"), name) == find(first.get("body"), name)
            for name in IDENTIFYING_FIELDS
        }
