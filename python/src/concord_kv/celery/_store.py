"""The client that all connections and backends of a process share, and its errors as kombu names them."""

import contextlib
import functools
import sys
import time
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlencode

from kombu.exceptions import OperationalError

from .. import _settings
from .._client import Client
from .._drivers import Operation
from .._drivers.threads import Threads, finish
from .._errors import Error, Unavailable, is_forgotten, is_outdated, is_throttled
from .._names import escape_name
from .._operations.outages import Outage
from .._times import LONGEST_SECONDS, encode_duration
from .._transport.call import Call
from .._transport.messages import Request
from .._transport.server import Certificates
from .._values import Fields

PREFIX = "@celery:"
_NAME_BYTES_MAX = 512
_PAUSE_SECONDS = 0.1


class Unreachable(OperationalError):
    """The store does not answer, or the lease of a consumer has ended. Nothing was written, so kombu may retry."""


@functools.lru_cache(maxsize=8)
def client_of(uri: str, certificates: Certificates | None) -> Client:
    return Client(_settings.of_uri(uri, certificates), Threads())


def queue_name(name: str) -> str:
    """Returns the name of the queue of jobs. `%` is escaped too, so that different names stay different."""
    is_valid = name.isprintable() and 0 < len(name.encode()) <= _NAME_BYTES_MAX
    return name if is_valid and "#" not in name and "%" not in name else escape_name(name) or "%"


def encode_ttl(seconds: float) -> str:
    return encode_duration(min(seconds, LONGEST_SECONDS))


def running_task() -> Any:
    """Returns the task that a worker of Celery is running in this thread, or `None`."""
    state = sys.modules.get("celery._state")
    task = state and state.get_current_worker_task()
    return task if task and not task.request.is_eager else None


def is_in_task() -> bool:
    return running_task() is not None


def is_full(error: Error) -> bool:
    return error.code == "quota_exceeded"


def is_too_large(error: Error) -> bool:
    return error.code == "value_too_large" or error.details.get("status") == 413


def translate(client: Client, error: Error) -> OperationalError:
    # After a first answer, a failed start of the program or a node that was rolled back can pass.
    may_pass = client.pool().has_answered and (error.code == "open_failed" or is_outdated(error))
    kind = Unreachable if isinstance(error, Unavailable) or may_pass else OperationalError
    return kind(f"Concord at {client.settings}: {error}")


@contextlib.contextmanager
def kombu_errors(client: Client) -> Iterator[None]:
    try:
        yield
    except Error as error:
        raise translate(client, error) from error


def run(call: Call, waits: bool = False) -> Fields:
    """A task waits through an outage, as does a caller with `waits`. A write applies once."""
    if not (waits or is_in_task()):
        return finish(call.run())

    def attempt() -> Operation[Fields]:
        call.renew_write_id()
        return call.run()

    return finish(Outage(Threads().sleep, "a worker of Celery").outlast(attempt, lambda: True))


def read(client: Client, path: str) -> Fields:
    return run(client.call(Request("GET", path, fails_fast=True)))


def count_keys(client: Client, prefix: str) -> int:
    return int(read(client, f"/kv?count_only&{urlencode({'prefix': prefix})}")["count"])


def transaction(client: Client, body: Fields) -> Call:
    return client.call(Request("POST", "/txn", body, is_write=True, fails_fast=True))


def commit(client: Client, body: Fields, waits: bool = False) -> Fields:
    """For a transaction that does no harm if it applies twice. So it gets a new id if the store has forgotten one."""
    while True:
        try:
            return run(transaction(client, body), waits)
        except Error as error:
            if not is_forgotten(error) or not (waits or is_in_task()):
                raise
        time.sleep(_PAUSE_SECONDS)


def check_access(client: Client, is_probe: bool = False) -> None:
    """Fails for an outage, a missing program, and a token that is refused or may not read the adapter's keys."""
    request = Request("GET", f"/kv?limit=1&keys_only&prefix={PREFIX}check", is_probe=is_probe, fails_fast=True)
    try:
        run(client.call(request))
    except Error as error:
        # A busy store has accepted the token.
        if not is_throttled(error):
            raise
