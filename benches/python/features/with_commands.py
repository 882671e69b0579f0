"""The cases of the command line. The time of the command counts too."""

import contextlib
import itertools
import json
import resource
import subprocess
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from cases import Case, Failure, Table, case, check, column, rising
from store import ENVIRONMENT, LIMIT_S, Store

# The lines of a large file, as a multiple of the size.
LINES = 20


class Commands:
    """Runs the program. Its own file of contexts keeps those of the user out."""

    def __init__(self, store: Store, variables: dict[str, str]) -> None:
        self.program = store.program
        self.environment = {**ENVIRONMENT, "XDG_CONFIG_HOME": str(store.directory), **variables}

    def text(self, *words: str | Path, status: int = 0) -> str:
        ended = subprocess.run(
            [self.program, *words], env=self.environment, capture_output=True, text=True, timeout=LIMIT_S
        )
        if ended.returncode != status:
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
    cases = Table("command", clocks, reads(store, run), writes(store, run))
    cases.reads += [*administration(store, root), *whole_store(store, root)]
    if store.data.machine >= 12:
        cases.reads += state_reads(store, run)
        cases.writes += [drain(store, run), *whole_files(store, run)]
    yield cases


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


def state_reads(store: Store, run: Commands) -> list[Case]:
    data = store.data
    file = store.directory / "instances.json"

    def mirror() -> list[Any]:
        file.unlink(missing_ok=True)
        run.text("mirror", file, "--service", "app-all", "--once")
        return column(json.loads(file.read_bytes())["instances"], "instance")

    states = partial(run.listed, "instances", "state", "registry", "list", "fleet-mixed", "--states")
    counts = partial(run.listed, "services", "serving", "registry", "list", "--prefix", "fleet-0")
    return [
        case("states: list", states, list(data.states.values())),
        case("states: counts of many services", counts, [1] * data.size),
        case("states: mirror a service", mirror, data.ids),
    ]


def drain(store: Store, run: Commands) -> Case:
    """The instance fails, so the drain has no process to wait for."""
    instance = ["fleet-mixed", store.data.ids[1]]

    def drain_and_undrain() -> object:
        run.text("registry", "drain", *instance)
        return run.json("registry", "undrain", *instance)["removed"]

    return case("states: drain and undrain", drain_and_undrain, True)


def whole_files(store: Store, run: Commands) -> list[Case]:
    """A folder with as many small files as the size, and one large file."""
    size = store.data.size
    folder = store.directory / "files"
    folder.mkdir()
    large = store.directory / "large.cfg"
    mirrored = store.directory / "mirrored.cfg"
    lines = [f"server web-{number} 10.0.0.1:{number} check\n" for number in range(LINES * size)]
    versions = itertools.count()

    def imported(path: Path, prefix: str) -> dict[str, Any]:
        return run.json("import", path, "--format", "file", "--to-prefix", prefix, "--prune")

    def diff(path: Path, prefix: str, status: int) -> str:
        return run.text("diff", "now", path, "--format", "file", "--prefix", prefix, "--to-prefix", "", status=status)

    def import_new_files() -> object:
        version = next(versions)
        for name in store.data.ids:
            (folder / f"{name}.cfg").write_text(f"# {name} {version}\n{''.join(lines[:LINES])}")
        return imported(folder, "app/files/")["changed_keys"]

    @contextlib.contextmanager
    def stored() -> Iterator[None]:
        check(import_new_files(), size)
        large.write_text("".join(lines))
        imported(large, "app/large/")
        yield

    def added_lines(new: list[str]) -> int:
        large.write_text("".join(new))
        return sum(line.startswith("+server") for line in diff(large, "app/large/", 1).splitlines())

    def mirror() -> str:
        mirrored.unlink(missing_ok=True)
        run.text("mirror", mirrored, "--key", "app/large/large.cfg", "--once")
        return mirrored.read_text()

    one_added = [*lines[:size], "server new\n", *lines[size:]]
    all_changed = [line.replace("check", "backup") for line in lines]
    cases: list[tuple[str, Callable[[], object], object]] = [
        ("import a folder", import_new_files, size),
        ("import an unchanged folder", lambda: imported(folder, "app/files/")["changed_keys"], 0),
        ("diff of an unchanged folder", partial(diff, folder, "app/files/", 0), ""),
        ("diff of a file with one new line", partial(added_lines, one_added), 1),
        ("diff of a file whose lines have all changed", partial(added_lines, all_changed), len(lines)),
        ("mirror a key", mirror, "".join(lines)),
    ]
    return [case(f"files: {name}", call, expected, size, stored) for name, call, expected in cases]


def administration(store: Store, root: Commands) -> list[Case]:
    data = store.data
    return [
        case("status", lambda: root.json("status")["role"], "leader"),
        case("health of the cluster", lambda: "quorum" in root.listed("findings", "check", "health"), True, data.size),
        case("list backups", partial(root.listed, "backups", "name", "backup", "list"), [data.backup]),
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
    period = ["--from", str(data.audited_from_ms), "--to", str(data.audited_upto_ms)]
    search = ["audit", "export", *period, "--key", "app/audited"]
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
