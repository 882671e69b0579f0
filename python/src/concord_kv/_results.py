"""What calls return. Times are seconds since 1970. No `repr` shows a value, which may be secret or large."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, Literal


@dataclass(frozen=True, slots=True)
class Record:
    """A key with its value. `mod_revision` is that of its last write, and `expires_at` is by the store's clock."""

    key: str
    value: Any = field(repr=False)
    mod_revision: int
    expires_at: float | None


class Records(list[Record]):
    """The records of a scan, in the order of their keys. A watch after `revision` misses no change of them."""

    def __init__(self, records: Iterable[Record], revision: int) -> None:
        super().__init__(records)
        self.revision = revision


@dataclass(frozen=True, slots=True)
class Event:
    """A change of a key. Only a put has a value."""

    kind: Literal["put", "delete", "expire"]
    key: str
    value: Any = field(repr=False)
    revision: int


@dataclass(frozen=True, slots=True)
class Decision:
    """The answer of a rate limiter, which is true if it has granted the permits. `retry_after` is in seconds."""

    granted: bool
    retry_after: float

    def __bool__(self) -> bool:
        return self.granted


@dataclass(frozen=True, slots=True)
class JobInfo:
    """A job in its queue. `error` is that of the last failed attempt."""

    id: str
    state: Literal["waiting", "running", "dead"]
    value: Any = field(repr=False)
    attempts: int
    due: float
    error: str | None
