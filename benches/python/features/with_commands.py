"""The cases of the command line. The time of the command counts too."""

import contextlib
import itertools
import json
import resource
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

from cases import Case, Failure, Table, case, column, rising
from store import ENVIRONMENT, LIMIT_S, Store


class Commands:
    """Runs the program. Its own file of contexts keeps those of the user out."""

    def __init__(self, store: Store, variables: dict[str, str]) -> None:
        self.program = store.program
        self.environment = {**ENVIRONMENT, "XDG_CONFIG_HOME": str(store.directory), **variables}

    def text(self, *words: str | Path) -> str:
        ended = subprocess.run(
            [self.program, *words], env=self.environment, capture_output=True, text=True, timeout=LIMIT_S
        )
        if ended.returncode:
            raise Failure(f"{words[0]} has exited with {ended.returncode}: {ended.stderr.strip():.300}")
        return ended.stdout.strip()

    def json(self, *words: str | Path) -> dict[str, Any]:
        return dict(json.loads(self.text(*words, "--output", "json")))

    def listed(self, rows: str, field: str, *words: str) -> list[Any]:
        return column(self.json(*words)[rows], field)


def seconds_of_children() -> float:
    """Counts only children that have ended, and so not the servers."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


@contextlib.contextmanager
def table(store: Store) -> Iterator[Table]:
    run = Commands(store, {"CONCORD_ENDPOINTS": store.http, "CONCORD_TOKEN": store.token})
    root = Commands(store, {"CONCORD_ENDPOINTS": store.http, "CONCORD_TOKEN": store.root_token})
    clocks = [store.clock, seconds_of_children]
    yield Table("command", clocks, [*reads(store, run), *whole_store(store, root)], writes(store, run))


def reads(store: Store, run: Commands) -> list[Case]:
    data = store.data
    texts = list(data.texts.values())
    documents = list(data.documents.values())
    values = partial(partial, run.listed, "items", "value")
    file = store.directory / "texts.jsonl"
    file.write_text("".join(json.dumps({"key": key, "value": text}) + "\n" for key, text in data.texts.items()))

    def export() -> list[Any]:
        return [json.loads(line)["value"] for line in run.text("export", "app/text/").splitlines()]

    instances = partial(run.listed, "instances", "instance", "registry", "list", "app-all")
    return [
        case("get", partial(run.text, "get", "app/text/000000"), texts[0]),
        case("scan", values("scan", "app/text/"), texts),
        case("query", values("query", "value.name != ''", "--prefix", "app/doc/"), documents),
        case("index lookup", values("index", "lookup", "app-group", "all"), documents),
        case("export", export, texts),
        case("diff without differences", partial(run.text, "diff", file, "--prefix", "app/text/"), "", data.size),
        case("registry list", instances, data.ids),
        case("queue list", partial(run.listed, "queues", "name", "queue", "list", "--prefix", "app-"), data.queues),
    ]


def whole_store(store: Store, root: Commands) -> list[Case]:
    """These use every key, so they need the root token in both stores."""
    data = store.data
    local = Commands(store, {})
    backup = store.directory / "store.backup"
    copy = store.directory / "copy"

    def create_backup() -> bool:
        backup.unlink(missing_ok=True)
        root.text("backup", "create", "--to", backup)
        return backup.stat().st_size > 0

    @contextlib.contextmanager
    def restored() -> Iterator[None]:
        create_backup()
        local.text("backup", "restore", backup, "--data-dir", copy)
        yield

    get = partial(local.text, "--dir", copy, "get", "app/text/000000")
    search = ["audit", "export", "--from", str(data.filled_ms), "--key", "app/audited"]
    return [
        case("audit export of recent lines", lambda: len(root.text(*search).splitlines()), 1),
        case("backup create", create_backup, True, data.size),
        case("get from a directory at rest", get, data.texts["app/text/000000"], data.size, restored),
    ]


def writes(store: Store, run: Commands) -> list[Case]:
    data = store.data
    is_new = rising()
    versions = itertools.count()
    file = store.directory / "import.jsonl"

    def import_and_scan() -> bool:
        version = next(versions)
        lines = [json.dumps({"key": f"app/imported/{name}", "value": version}) + "\n" for name in data.ids]
        file.write_text("".join(lines))
        run.text("import", file)
        return run.listed("items", "value", "scan", "app/imported/") == [version] * data.size

    return [
        case("put", lambda: is_new(run.json("put", "app/written", "v" * 100)["revision"]), True),
        case("import and scan", import_and_scan, True, data.size),
        case("lock", partial(run.text, "lock", "app-free", "--", "echo", "held"), "held"),
    ]
