"""Fixtures for pytest, which loads them from the installed package. Each test gets a store of its own."""

import contextlib
import os
import signal
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TypeVar

import pytest

from . import Concord, _settings, open
from ._client import Client, all_clients
from ._drivers.threads import Threads, finish
from ._shared import BaseConcord
from ._times import steady_clock

_Handle = TypeVar("_Handle", bound=BaseConcord)

# A start can take long on a busy machine.
_TIMEOUT_SECONDS = 60
_STOP_SECONDS = 10
_POLL_SECONDS = 0.01


@pytest.fixture
def concord_directory(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The directory of a temporary store, which `from_env` and `concord://` use too. All that ends with the test."""
    directory = tmp_path_factory.mktemp("concord").resolve()
    monkeypatch.setenv("CONCORD_DATA_DIR", str(directory))
    monkeypatch.delenv("CONCORD_ENDPOINTS", raising=False)
    adapters = {client: client.settings for client in all_clients() if client.settings.is_of_variables}
    for client in adapters:
        client.use(_settings.of_uri("concord://"))
    yield directory
    # A handle with a lock or a worker would start the program again.
    for client in all_clients():
        if client.settings.endpoints[0].name == str(directory):
            _close(client)
    for client, settings in adapters.items():
        client.use(settings)
    _stop_program(directory)


@pytest.fixture
def concord(concord_directory: Path) -> Concord:
    """A blocking handle for a temporary store."""
    return open(concord_directory, timeout=_TIMEOUT_SECONDS)


@pytest.fixture
def concord_redirect(concord_directory: Path) -> Iterator[Callable[[_Handle], _Handle]]:
    """A function that makes a handle of the application, with its queues and workers, use the temporary store."""
    with contextlib.ExitStack() as restorations:

        def redirect(handle: _Handle) -> _Handle:
            client = handle._client
            restorations.callback(client.use, client.settings)
            restorations.callback(_close, client)
            client.use(_settings.of_directory(concord_directory, _TIMEOUT_SECONDS))
            return handle

        yield redirect


def _close(client: Client) -> None:
    """Works for both kinds of handle, and needs no event loop."""
    pool = client.pool()
    pool.close()
    for lease in pool.leases.copy():
        if lease.end():
            finish(lease.revoke(Threads(), _STOP_SECONDS))
    pool.sends_releases = False


def _stop_program(directory: Path) -> None:
    # After this call, the file names a living program, even if the test has killed one, or one was still starting.
    with open(directory, timeout=_TIMEOUT_SECONDS) as db:
        db.get("any")
        pid = int((directory / "http.pid").read_text())
    for number in (signal.SIGTERM, signal.SIGKILL):
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)
        if _ends(pid):
            return


def _ends(pid: int) -> bool:
    deadline = steady_clock() + _STOP_SECONDS
    while _is_running(pid):
        if steady_clock() >= deadline:
            return False
        time.sleep(_POLL_SECONDS)
    return True


def _is_running(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    # In a container, nobody may collect the status of a process that has ended.
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    return True
