"""Programs that were written for the last release keep working. `released_api.txt` has its names and signatures."""

import inspect
import re
from pathlib import Path

import pytest
from api_listing import listing

RELEASED = dict(line.split(": ", 1) for line in Path(__file__).with_name("released_api.txt").read_text().splitlines())
# Signatures that differ from the released ones without breaking a program, each with its reason.
CHANGED = {}


def parse(description):
    waits, parameters, result = re.fullmatch(r"(async )?def \((.*)\) -> (.*)", description).groups()
    return waits, inspect.signature(eval(f"lambda {parameters}: None")).parameters, result


def is_compatible(released, present):
    if released == present:
        return True
    if not all("def " in (description or "") for description in (released, present)):
        return False
    (old_waits, old, old_result), (new_waits, new, new_result) = parse(released), parse(present)
    positional = [name for name, one in old.items() if one.kind != one.KEYWORD_ONLY]
    return (
        (old_waits, old_result) == (new_waits, new_result)
        and list(new)[: len(positional)] == positional
        and all(new.get(name) == one for name, one in old.items())
        and all(one.default is not one.empty for name, one in new.items() if name not in old)
    )


def test_each_released_name_is_compatible():
    present = listing()
    broken = [
        f"{path}: {released} has become {present.get(path)}"
        for path, released in (RELEASED | CHANGED).items()
        if not is_compatible(released, present.get(path))
    ]
    assert broken == []


@pytest.mark.parametrize(
    ("present", "is_allowed"),
    [
        ("def (key, limit=1, more=2, *, ttl=None, other=3) -> str", True),
        (None, False),
        ("attribute", False),
        ("async def (key, limit=1, *, ttl=None) -> str", False),
        ("def (name, limit=1, *, ttl=None) -> str", False),
        ("def (key, more=2, limit=1, *, ttl=None) -> str", False),
        ("def (key, *, limit=1, ttl=None) -> str", False),
        ("def (key, limit=2, *, ttl=None) -> str", False),
        ("def (key, limit=1) -> str", False),
        ("def (key, limit=1, *, ttl=None, needed) -> str", False),
        ("def (key, limit=1, *, ttl=None) -> int", False),
    ],
)
def test_only_further_optional_parameters_are_compatible(present, is_allowed):
    assert is_compatible("def (key, limit=1, *, ttl=None) -> str", present) == is_allowed
