"""The parts of the public classes that do not wait, and so are the same with and without asyncio."""

import weakref
from collections.abc import Callable
from typing import Concatenate, Generic, Literal, ParamSpec, Protocol, TypeVar

from ._client import Client
from ._operations.claims import Claim
from ._operations.locks import Holder
from ._operations.mirrors import Follower
from ._operations.registrations import Registrar
from ._operations.transactions import Attempt
from ._operations.watches import Watcher
from ._results import Snapshot
from ._times import Duration
from ._typing import V
from ._values import text
from ._workers.runner import Runner

_Job = TypeVar("_Job")
_Others = ParamSpec("_Others")
_Result = TypeVar("_Result")


class WorkerDecorator(Protocol[_Job]):
    """Registers a function that takes a job, and returns that function."""

    def __call__(
        self, handler: Callable[Concatenate[_Job, _Others], _Result]
    ) -> Callable[Concatenate[_Job, _Others], _Result]: ...


class BaseConcord:
    def __init__(self, client: Client) -> None:
        self._client = client
        self._runner = Runner(client)

    def __repr__(self) -> str:
        return f"<Concord {self._client.settings}>"

    def __reduce__(self) -> str:
        raise TypeError("a handle cannot be pickled or copied: open one in the other process")


class BaseQueue:
    def __init__(self, client: Client, runner: Runner, name: str) -> None:
        self.name = text(name, "the name of a queue")
        self._client = client
        self._runner = runner

    def __repr__(self) -> str:
        return f"<Queue {self.name!r}>"


class BaseTransaction:
    def __init__(self, attempt: Attempt) -> None:
        self._attempt = attempt
        self._calls = attempt.calls

    def put(self, key: str, value: object, *, ttl: Duration | None = None) -> None:
        """Writes a value.

        Args:
            ttl: The time after which the key expires. Without it, the key keeps its deadline.
        """
        self._attempt.writes().put(key, value, ttl)

    def add(self, key: str, delta: int) -> None:
        """Adds to an integer, or to 0 for an absent key. That causes no conflict, unless you also read the key."""
        self._attempt.writes().add(key, delta)

    def delete(self, key: str) -> None:
        """Deletes a key, if it exists."""
        self._attempt.writes().delete(key)

    def _name_of(self, queue: BaseQueue) -> str:
        if not isinstance(queue, BaseQueue):
            raise TypeError(f"the queue must come from db.queue(name), and not be a {type(queue).__name__}")
        if not queue._client.settings.shares_endpoint(self._attempt.client.settings):
            raise ValueError("the queue belongs to another store than the transaction")
        return queue.name


class BaseGuard:
    def __init__(self, holder: Holder) -> None:
        self._holder = holder

    def __repr__(self) -> str:
        return f"<Guard of {self._holder.name}>"

    @property
    def token(self) -> int:
        """The fencing token, which exceeds those of all earlier holders."""
        return self._holder.token

    def is_held(self) -> bool:
        """Whether this process is still the holder, as far as it knows. Only fenced writes are safe."""
        return self._holder.is_held()


class BaseWatch:
    def __init__(self, watcher: Watcher) -> None:
        self._watcher = watcher

    @property
    def age(self) -> float | None:
        """For an eventual watch, by how many seconds the last answer of its node could be outdated, or `None`."""
        return self._watcher.age


class BaseMirror:
    def __init__(self, follower: Follower) -> None:
        self._follower = follower
        weakref.finalize(self, follower.abandon).atexit = False

    def __repr__(self) -> str:
        return f"<Mirror of {self._follower.prefix!r}>"

    def snapshot(self) -> Snapshot:
        """Returns the newest values from memory. In an outage, these are the last ones that the mirror has read.

        It raises `Error` while the store refuses the token, and after the mirror or its handle is closed. The first
        call in a forked child waits for the present values, for up to two seconds.
        """
        return self._follower.snapshot()


class BaseRegistration:
    def __init__(self, registrar: Registrar) -> None:
        self.service: str = registrar.service
        self.instance: str = registrar.instance
        self._registrar = registrar

    def __repr__(self) -> str:
        return f"<Registration of {self._registrar.name}>"

    @property
    def lease(self) -> int | None:
        """The lease that keeps the instance registered, or `None` while `check` fails."""
        entry = self._registrar.registered()
        return None if entry is None else entry.lease_id

    @property
    def token(self) -> int | None:
        """The fencing token, or `None` unless `state` is "serving". It rises when the instance is listed again."""
        entry = self._registrar.registered()
        return entry.token if entry and entry.state == "serving" else None

    @property
    def state(self) -> Literal["serving", "failing", "drained"] | None:
        """The state at the last answer of the store, or `None` while `check` fails. Only "serving" is listed."""
        entry = self._registrar.registered()
        return None if entry is None else entry.state

    def check(self) -> None:
        """Raises `Lost` unless the instance is registered, as far as this process knows. It may be failing or drained.

        If another error has ended the registration, such as `forbidden`, it raises that one.
        """
        self._registrar.check()


class BaseJob(Generic[V]):
    def __init__(self, claim: Claim) -> None:
        self.id: str = claim.id
        self.value: V = claim.value
        self.attempt: int = claim.attempt
        self.due: float = claim.due
        self._claim = claim
        self._calls = claim.calls

    def __repr__(self) -> str:
        return f"<Job {self.id!r}, attempt {self.attempt}>"

    def is_held(self) -> bool:
        """False if the job is complete, cancelled or past its time limit, or may have gone to another worker."""
        return self._claim.is_held()
