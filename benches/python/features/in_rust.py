"""Runs the cases of the Rust handle, whose table is in `benches/src/features.rs`. The time of the client counts too."""

import contextlib
import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from cases import Case, Clock, Failure, Table
from store import Process, Store, fill, running


@contextlib.contextmanager
def remote(bench: Path, store: Store) -> Iterator[Table]:
    command: list[str | Path] = [bench, "features", "--size", str(store.data.size), "--endpoint", store.http]
    with running(command, store.directory / "remote.log") as process:
        yield table("remote", process, store.token, [store.clock, process.clock])


@contextlib.contextmanager
def embedded(bench: Path, directory: Path, size: int, is_lived_in: bool) -> Iterator[Table]:
    """The program has a node of its own, which is filled over HTTP. In the plain store, its handle has no token."""
    command: list[str | Path] = [bench, "features", "--size", str(size), "--data-dir", directory / "embedded"]
    with running(command, directory / "embedded.log") as process:
        (address,) = process.addresses("http")
        token = fill(address, "", size, is_lived_in).limited_token or ""
        yield table("embedded", process, token, [process.clock])


def table(interface: str, process: Process, token: str, clocks: list[Clock]) -> Table:
    def repeat(name: str, count: int) -> int:
        answer = json.loads(process.ask(f"{count} {name}"))
        if "error" in answer:
            raise Failure(answer["error"])
        return int(answer["items"])

    names = json.loads(process.ask(token))
    cases = {kind: [Case(name, partial(repeat, name)) for name in names[kind]] for kind in names}
    return Table(interface, clocks, cases["reads"], cases["writes"])
