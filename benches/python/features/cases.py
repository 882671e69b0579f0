"""What a case is. Each interface has a module with its table of cases."""

import contextlib
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Any

Clock = Callable[[], float]
Scope = Callable[[], AbstractContextManager[object]]


class Failure(Exception):
    """An operation has failed, or its answer is wrong."""


@dataclass
class Case:
    """One operation on one store."""

    name: str
    # Runs the operation so many times, checks each answer, and returns the number of items in one result.
    repeat: Callable[[int], int]
    # What must exist only while this case runs.
    scope: Scope = contextlib.nullcontext


@dataclass
class Table:
    """The cases of one interface on one store. All reads run before the first write, so they see the same data."""

    interface: str
    # The processor seconds of the processes whose work counts.
    clocks: list[Clock]
    reads: list[Case]
    writes: list[Case]


def case(
    name: str, call: Callable[[], Any], expected: object, items: int = 1, scope: Scope = contextlib.nullcontext
) -> Case:
    """A list of expected items gives the size of the result. For any other answer, `items` does."""

    def repeat(count: int) -> int:
        for _ in range(count):
            check(call(), expected)
        return max(len(expected), 1) if isinstance(expected, list) else items

    return Case(name, repeat, scope)


def check(answer: object, expected: object) -> None:
    if answer != expected:
        raise Failure(f"expected {expected!r:.200}, but got {answer!r:.200}")


def column(rows: Sequence[dict[str, Any]], field: str) -> list[Any]:
    return [row[field] for row in rows]


def rising() -> Callable[[int], bool]:
    """Returns a function that says whether a revision is later than the one of its last call."""
    last = 0

    def is_later(revision: int) -> bool:
        nonlocal last
        before = last
        last = revision
        return revision > before

    return is_later


def clock_of(process: int) -> Clock:
    """Returns the processor clock of a process, which counts nanoseconds. `/proc` has only ticks of 10 ms."""
    # The id that `clock_getcpuclockid` returns on Linux. Python lacks that function.
    clock = ~process << 3 | 2
    return lambda: time.clock_gettime(clock)
