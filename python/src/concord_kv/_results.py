"""What calls return. Times are seconds since 1970. No `repr` shows a value, which may be secret or large."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Generic, Literal, TypeVar

from ._typing import V
from ._values import document

_Item = TypeVar("_Item")


@dataclass(frozen=True, slots=True)
class Record:
    """A key with its value. `mod_revision` is that of its last write, and `expires_at` is by the store's clock.

    After an eventual read, `age` says by about how many seconds it can be outdated. Otherwise it is `None`.
    """

    key: str
    value: Any = field(repr=False)
    mod_revision: int
    expires_at: float | None
    age: float | None = field(default=None, kw_only=True, compare=False, repr=False)


class Records(list[Record]):
    """The records of a scan, in the order of their keys. A watch after `revision` misses no change of them.

    `age` is that of `Record`.
    """

    def __init__(self, records: Iterable[Record], revision: int, *, age: float | None = None) -> None:
        super().__init__(records)
        self.revision = revision
        self.age = age


class Snapshot(Mapping[str, Any]):
    """The values of a mirror at one `revision`, by their keys without the prefix. It never changes.

    Each read of a dict or a list returns a copy.
    """

    def __init__(self, values: Mapping[str, Any], revision: int) -> None:
        self._values = values
        self._revision = revision

    @property
    def revision(self) -> int:
        """The revision of the store at which the prefix had these values."""
        return self._revision

    def __getitem__(self, name: str) -> Any:
        value = self._values[name]
        # Other snapshots and other threads share the value.
        return document(value) if isinstance(value, dict | list) else value

    def __contains__(self, name: object) -> bool:
        return name in self._values

    def __iter__(self) -> Iterator[str]:
        """Gives the keys in order."""
        return iter(sorted(self._values))

    def __len__(self) -> int:
        return len(self._values)

    def __repr__(self) -> str:
        return f"<Snapshot of {len(self)} keys at revision {self.revision}>"


class Listing(list[_Item]):
    """The instances or the services of the registry, at `revision` or later. `age` is that of `Record`."""

    def __init__(self, items: Iterable[_Item], revision: int, age: float | None = None) -> None:
        super().__init__(items)
        self.revision = revision
        self.age = age


@dataclass(frozen=True, slots=True)
class Instance:
    """An instance of a service. Its fencing `token` exceeds those of all earlier instances with this name."""

    instance: str
    value: Any = field(repr=False)
    lease: int
    token: int


@dataclass(frozen=True, slots=True, kw_only=True)
class DrainMark:
    """The request that an instance leaves the list. It lasts until `undrain`, or until `expires_at`."""

    reason: str
    since: float | None
    expires_at: float | None


@dataclass(frozen=True, slots=True, kw_only=True)
class InstanceStatus:
    """An instance of a service, whether it serves or not.

    Attributes:
        state: "draining" has a mark and is still listed. "absent" is a mark without an instance.
        token: The fencing token, while it is listed.
        since: When its process entered this state.
        cause: Why it fails.
        can_drain: Whether its process keeps a state, which `drain` needs.
    """

    instance: str
    state: Literal["serving", "failing", "draining", "drained", "absent"]
    value: Any = field(repr=False)
    lease: int | None
    token: int | None
    since: float | None
    cause: str | None
    mark: DrainMark | None
    can_drain: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceSummary:
    """The numbers of the instances of a service.

    A number is None if the caller sees no state of the service: it may not read them, or no instance keeps one.

    Attributes:
        instances: Those that are listed.
        drained: Those with a mark, also if they are still listed.
        absent: The marks without an instance.
    """

    service: str
    instances: int
    serving: int
    failing: int | None
    drained: int | None
    absent: int | None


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
class JobInfo(Generic[V]):
    """A job in its queue. `error` and `failed_at` are those of the last failed attempt."""

    id: str
    state: Literal["waiting", "running", "dead"]
    value: V = field(repr=False)
    attempts: int
    due: float
    error: str | None
    failed_at: float | None = field(default=None, kw_only=True, compare=False)


@dataclass(frozen=True, slots=True)
class Enqueued:
    """What has become of a new job: it was added, has replaced another one with its id, or was dropped."""

    id: str
    is_new: bool
    is_replaced: bool

    @property
    def is_dropped(self) -> bool:
        """Whether the queue has kept another job with this id. That one is waiting or running."""
        return not (self.is_new or self.is_replaced)


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueStatus:
    """The numbers of a queue, at one revision.

    Attributes:
        waiting: The sum of `due` and `delayed`.
        due: The jobs that a worker may claim.
        delayed: The jobs that are due later, also between two attempts.
        overdue_schedules: The schedules whose ticks are more than a minute late.
        oldest_due: For how many seconds the oldest due job has been due.
    """

    name: str
    waiting: int = 0
    due: int = 0
    delayed: int = 0
    running: int = 0
    dead: int = 0
    workers: int = 0
    schedules: int = 0
    overdue_schedules: int = 0
    oldest_due: float = 0
    is_paused: bool = False


@dataclass(frozen=True, slots=True)
class ScheduleInfo:
    """A schedule. `rule` is text for people, and `next` the time of its next tick. A minute later, it is overdue."""

    name: str
    rule: str | None
    next: float
    is_overdue: bool
