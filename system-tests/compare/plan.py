"""Decides how often, by whom and with which changes each story is played."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from random import Random
from typing import NamedTuple

from calls import Call
from help_pages import Commands
from openapi import Api
from stories import Story, all_stories, parse
from variants import variants

ADMINISTRATOR, TENANT = "administrator", "tenant"


class Round(NamedTuple):
    calls: list[Call]
    who: str = ADMINISTRATOR
    # The end of the keys and names in this round.
    suffix: str = ""


class Variants(NamedTuple):
    """Calls that each take the position `at` in the story."""

    at: int
    who: str
    calls: list[Call]


@dataclass
class Plan:
    story: Story
    rounds: list[Round]
    variants: list[Variants] = field(default_factory=list)


def make_plans(api: Api, commands: Commands, random: Random) -> list[Plan]:
    plans = []
    # A call that several stories have is varied only in the first one.
    varied: set[tuple[str, ...]] = set()
    for story in all_stories(api, commands):
        rounds = (
            request_rounds(story, api, commands, random) if story[0].is_request else command_rounds(story, commands)
        )
        plan = Plan(story, list(rounds))
        for at, call in enumerate(story):
            shape = (call.route, *call.parts.get("query", []), *(call.parts.get("body") or []))
            if shape in varied:
                continue
            varied.add(shape)
            calls = variants(call, api, commands, random)
            plan.variants.append(Variants(at, ADMINISTRATOR, calls))
            if call.is_request:
                plan.variants.append(Variants(at, TENANT, random.sample(calls, len(calls) // 5)))
        plans.append(plan)
    return plans


def request_rounds(story: Story, api: Api, commands: Commands, random: Random) -> Iterator[Round]:
    def with_header(name: str, pattern: str) -> Story:
        return [
            call if call.only_reads else call.having("header", name, pattern.format(at), name)
            for at, call in enumerate(story)
        ]

    position = parse("GET /write-position > position=position", api, commands)
    for calls in (
        story,
        with_repeats(story),
        with_repeats(with_header("Idempotency-Key", "$t-{}")),
        [position, *with_repeats(with_header("X-Concord-Write-Id", "$position-$hex{:08x}"))],
    ):
        yield Round(calls, ADMINISTRATOR)
        yield Round(calls, TENANT)
    yield Round(story, suffix="ü 東")
    yield Round(story, suffix=random.choice(["/a", "%2F+", "#?", "." * 200]))


def command_rounds(story: Story, commands: Commands) -> Iterator[Round]:
    def with_key(at: int, call: Call) -> Call:
        flag = "--idempotency-key"
        if call.only_reads or flag not in commands[call.route]:
            return call
        return call.having("flags", flag, f"$t-{at}", flag)

    def with_plain_output(call: Call) -> Call:
        flags = {name: value for name, value in call.parts["flags"].items() if name != "--output"}
        return call if call.keep else replace(call, parts=call.parts | {"flags": flags})

    yield Round(story, ADMINISTRATOR)
    yield Round(story, TENANT)
    yield Round(with_repeats([with_key(at, call) for at, call in enumerate(story)]))
    yield Round(story, suffix="ü 東")
    yield Round([with_plain_output(call) for call in story])


def with_repeats(story: Story) -> list[Call]:
    """Returns the story with each write twice, and once more after the end."""
    calls, repeats = [], []
    for call in story:
        calls.append(call)
        if call.is_finite_write:
            repeats.append(replace(call, first=call, keep=()))
            calls.append(repeats[-1])
    return calls + repeats
