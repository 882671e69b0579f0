"""Runs the cases of the Rust handle, whose table is in `benches/src/features`. The time of the client counts too."""

import contextlib
import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from cases import Case, Clock, Failure, Table
from store import Data, Process, Store, fill, running


@contextlib.contextmanager
def remote(bench: Path, store: Store) -> Iterator[Table]:
    command: list[str | Path] = [bench, "features", "--size", str(store.data.size), "--endpoint", store.http]
    with running(command, store.directory / "remote.log") as process:
        yield table("remote", process, store.data, store.root_token, [store.clock, process.clock])


@contextlib.contextmanager
def guest(bench: Path, owner: Store) -> Iterator[Table]:
    data = owner.data
    command: list[str | Path] = [bench, "features", "--size", str(data.size), "--guest-of", owner.directory / "data"]
    with running(command, owner.directory / "guest.log") as process:
        yield table("guest", process, data, owner.root_token, [owner.clock, process.clock])


@contextlib.contextmanager
def embedded(bench: Path, directory: Path, size: int, is_lived_in: bool) -> Iterator[Table]:
    """The program has a node of its own, which is filled over HTTP. In the plain store, its handle has no token."""
    command: list[str | Path] = [bench, "features", "--size", str(size), "--data-dir", directory / "embedded"]
    with running(command, directory / "embedded.log") as process:
        (address,) = process.addresses("http")
        yield table("embedded", process, fill(address, "", size, is_lived_in), "", [process.clock])


def table(interface: str, process: Process, data: Data, root_token: str, clocks: list[Clock]) -> Table:
    def repeat(name: str, count: int) -> int:
        answer = json.loads(process.ask(f"{count} {name}"))
        if "error" in answer:
            raise Failure(answer["error"])
        return int(answer["items"])

    facts = {
        "machine": data.machine,
        "root_token": root_token,
        "limited_token": data.limited_token,
        "tenant_token": data.tenant_token,
        "backup": data.backup,
        "audited_ms": [data.audited_from_ms, data.audited_upto_ms],
    }
    names = json.loads(process.ask(json.dumps(facts)))
    cases = {kind: [Case(name, partial(repeat, name)) for name in names[kind]] for kind in names}
    return Table(interface, clocks, cases["reads"], cases["writes"])
