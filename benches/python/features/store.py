"""Starts a node and fills it. The cases in `benches/src/features` rely on the same keys and values."""

import contextlib
import http.client
import itertools
import json
import os
import subprocess
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cases import Clock, Failure, clock_of, column

# No wait lasts longer.
LIMIT_S = 120
BULK_KEYS_MAX = 500
ADDRESS = "10.0.0.1:80"
# The keys that no case returns, as multiples of the size.
FILLER = 20
BACKLOG = 40
DELETED = 40
LEASES = 10
TENANT_KEYS = 10
# What the limited token may use.
PATTERNS = ["app/*", "app-*", "@queue:app-*", "@service:app-*", "service:fleet-*", "@service:fleet-*"]
PATTERNS += [f"{recipe}:app-*" for recipe in ("service", "lock", "election", "rate-limiter")]
# The settings of the caller must not reach the programs.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("CONCORD_")}


class Api:
    """One connection to the HTTP API."""

    def __init__(self, address: str, token: str) -> None:
        self.connection = http.client.HTTPConnection(address, timeout=LIMIT_S)
        self.headers = {"authorization": f"Bearer {token}"} if token else {}

    def send(
        self, method: str, path: str, body: object = None, headers: Mapping[str, str] | None = None
    ) -> http.client.HTTPResponse:
        text = None if body is None else json.dumps(body).encode()
        kind = {"content-type": "application/json"} if text else {}
        self.connection.request(method, path, text, {**self.headers, **kind, **(headers or {})})
        return self.connection.getresponse()

    def raw(self, method: str, path: str, body: object = None) -> bytes:
        answer = self.send(method, path, body)
        text = answer.read()
        if answer.status >= 300:
            raise Failure(f"{method} {path}: {text[:300].decode(errors='replace')}")
        return text

    def __call__(self, method: str, path: str, body: object = None) -> dict[str, Any]:
        """Returns the data of a successful answer."""
        return dict(json.loads(self.raw(method, f"/api/v1{path}", body))["data"])

    def refusal(self, path: str, body: object, headers: Mapping[str, str] | None = None) -> object:
        """Returns the code of the error of a POST, or `None`."""
        return json.load(self.send("POST", f"/api/v1{path}", body, headers)).get("error", {}).get("code")

    def put_many(self, values: Mapping[str, object]) -> None:
        items = [{"key": key, "value": value} for key, value in values.items()]
        for first in range(0, len(items), BULK_KEYS_MAX):
            self("POST", "/kv/bulk", {"operations": items[first : first + BULK_KEYS_MAX]})

    def lease(self) -> int:
        return int(self("POST", "/leases", {"ttl": "1d"})["id"])

    def revision(self) -> int:
        return int(self("GET", "/revision")["revision"])


class Process:
    """A program whose output is read line by line."""

    def __init__(self, process: subprocess.Popen[str], log: Path) -> None:
        self.process = process
        self.log = log
        self.clock: Clock = clock_of(process.pid)

    def line(self) -> str:
        assert self.process.stdout
        watchdog = threading.Timer(LIMIT_S, self.process.kill)
        watchdog.daemon = True
        watchdog.start()
        line = self.process.stdout.readline()
        watchdog.cancel()
        if not line:
            raise Failure(f"the program has ended, or was silent for {LIMIT_S} s: {self.log.read_text()[-500:]}")
        return line.strip()

    def ask(self, question: str) -> str:
        print(question, file=self.process.stdin, flush=True)
        return self.line()

    def addresses(self, *purposes: str) -> list[str]:
        found: dict[str, str] = {}
        while not found.keys() >= set(purposes):
            purpose, _, address = self.line().partition(" listening on ")
            found[purpose] = address
        return [found[purpose] for purpose in purposes]


@contextlib.contextmanager
def running(command: Sequence[str | Path], log: Path, variables: Mapping[str, str] | None = None) -> Iterator[Process]:
    environment = {**ENVIRONMENT, **(variables or {})}
    pipe = subprocess.PIPE
    with (
        log.open("w") as errors,
        subprocess.Popen(command, env=environment, stdin=pipe, stdout=pipe, stderr=errors, text=True) as process,
    ):
        try:
            yield Process(process, log)
        finally:
            process.kill()


def own_millisecond() -> int:
    """Returns a time that lies between the audit lines of earlier and of later requests."""
    time.sleep(0.002)
    now = time.time_ns() // 1_000_000
    time.sleep(0.002)
    return now


class Data:
    """Fills a node, and keeps what the cases must find there."""

    def __init__(self, root: Api, size: int, is_lived_in: bool) -> None:
        self.size = size
        self.ids = [f"{number:06}" for number in range(size)]
        self.texts = {f"app/text/{name}": name.zfill(100) for name in self.ids}
        self.documents = {f"app/doc/{name}": {"group": "all", "name": name} for name in self.ids}
        self.queues = [f"app-{name}" for name in self.ids]
        # Machine version 12 has come with whole files, tables of all tenants and the states of instances.
        self.machine: int = root("GET", "/status")["machine"]["known"]
        root("POST", "/indexes", {"name": "app-group", "extractor": "$.group", "prefix": "app/doc/"})
        self.limited_token = self.add_other_users(root) if is_lived_in else None
        self.add_recipes(root)
        self.tenant_token = self.add_tenants(root)
        self.add_fleet(root)
        self.add_keys(root)
        self.backup: str = root("POST", "/backups", {})["name"]
        # The audit search has this period.
        self.audited_from_ms = own_millisecond()
        root("PUT", "/kv/app%2Faudited", {"value": 1})
        self.audited_upto_ms = own_millisecond()

    def add_other_users(self, root: Api) -> str:
        """Adds what a store gathers in use, and returns a token that sees only the keys of the cases."""
        root("POST", "/indexes", {"name": "other-owner", "extractor": "$.owner", "prefix": "other/"})
        for version in range(5):
            root.put_many(dict.fromkeys([*self.texts, *self.documents], version))
        root.put_many({f"other/{name}": {"owner": name, "page": "compressible " * 200} for name in self.ids})
        for name in self.ids:
            root("POST", f"/queues/other-{name}/jobs", {"value": name})
            leased = [{"key": f"other/{name}/{number}", "value": 1, "lease": root.lease()} for number in range(LEASES)]
            root("POST", "/kv/bulk", {"operations": leased})
            root("POST", "/tenants", {"id": f"other-{name}"})
        root.put_many({f"other-{name}:route:www": {"scheme": "http", "name": name} for name in self.ids})
        root("POST", "/roles", {"role": "app", "permissions": ["read", "write", "delete"], "at": PATTERNS})
        return str(root("POST", "/tokens", {"name": "app", "roles": ["app"]})["token"])

    def add_recipes(self, root: Api) -> None:
        lease = root.lease()
        for service, names in {"app-all": self.ids, "app-three": ["a", "b", "c"]}.items():
            for name in names:
                root("PUT", f"/services/{service}/instances/{name}", {"value": ADDRESS, "lease": lease})
        root("POST", "/elections/app-led", {"value": ADDRESS, "lease": lease})
        root("POST", "/locks/app-held", {"lease": lease})
        self.waiters = [root.lease() for _ in self.ids]
        for waiter in self.waiters:
            root.refusal("/locks/app-held", {"lease": waiter, "wait": "1ms"}, {"x-concord-stay-queued": "true"})
        for queue in self.queues:
            root("POST", f"/queues/{queue}/jobs", {"value": queue, "id": "first"})
        for _ in range(BACKLOG):
            root("POST", f"/queues/{self.queues[0]}/bulk", {"jobs": [{"value": name} for name in self.ids]})

    def add_tenants(self, root: Api) -> str:
        """Gives each tenant one row of `route:`, between other keys. Returns a token of the last tenant."""
        tenants = {f"app-{name}": name for name in self.ids}
        for tenant in tenants:
            root("POST", "/tenants", {"id": tenant, "max_ops_per_sec": "unlimited"})
        root.put_many({f"{tenant}:route:www": {"scheme": "http", "name": name} for tenant, name in tenants.items()})
        for table in ("agent", "user"):
            root.put_many({f"{tenant}:{table}:{number}": 1 for tenant in tenants for number in range(TENANT_KEYS // 2)})
        return str(root("POST", "/tokens", {"roles": [f"tenant_app-{self.ids[-1]}"]})["token"])

    def add_fleet(self, root: Api) -> None:
        """Adds a service whose instances have all states, many services with one instance, and one for each tenant."""
        self.states = dict(zip(self.ids, itertools.cycle(["serving", "failing", "drained"])))
        has_states = self.machine >= 12
        instance = {"value": ADDRESS, "lease": root.lease()}
        serving = {**instance, "state": "serving"} if has_states else instance
        failing = {**instance, "state": "failing", "cause": "the check fails"}
        for name, state in self.states.items():
            root("PUT", f"/services/fleet-{name}/instances/a", serving)
            root("PUT", f"/services/app-{name}%23web/instances/a", serving)
            mixed = f"/services/fleet-mixed/instances/{name}"
            if state == "serving":
                root("PUT", mixed, serving)
            elif has_states:
                root("PUT", mixed, failing)
            if state == "drained" and has_states:
                root("PUT", f"{mixed}/drain", {"reason": "maintenance"})

    def add_keys(self, root: Api) -> None:
        root.put_many({f"app/filler/{number}": f"{number:0100}" for number in range(FILLER * self.size)})
        root.put_many({f"app/deleted/{number:06}": number for number in range(DELETED * self.size)})
        self.emptied_revision = root("POST", "/txn", {"success": [{"delete": {"prefix": "app/deleted/"}}]})["revision"]
        root.put_many(self.texts)
        self.texts_revision = root.revision()
        root.put_many(self.documents)
        for version in range(self.size):
            root("PUT", "/kv/app%2Fversions", {"value": version})
        if column(root("GET", "/locks/app-held")["waiting"], "lease") != self.waiters:
            raise Failure("the waiters have not stayed in the queue of their lock")


@dataclass
class Store:
    """A filled server."""

    program: Path
    directory: Path
    http: str
    etcd: str
    clock: Clock
    root_token: str
    data: Data

    @property
    def token(self) -> str:
        return self.data.limited_token or self.root_token


def fill(address: str, token: str, size: int, is_lived_in: bool) -> Data:
    root = Api(address, token)
    with contextlib.closing(root.connection):
        return Data(root, size, is_lived_in)


def wait_until_ready(address: str) -> None:
    probe = Api(address, "")
    deadline = time.monotonic() + LIMIT_S
    with contextlib.closing(probe.connection):
        while (answer := probe.send("GET", "/ready")).status != 200:
            text = answer.read()
            if time.monotonic() > deadline:
                raise Failure(f"the node is not ready after {LIMIT_S} s: {text.decode()}")
            time.sleep(0.02)


@contextlib.contextmanager
def server(program: Path, directory: Path, size: int, is_lived_in: bool, is_shared: bool = False) -> Iterator[Store]:
    directory.mkdir()
    token_file = directory / "root-token"
    variables = {
        "CONCORD_AUTH_MODE": "on",
        "CONCORD_AUTH_ROOT_TOKEN_FILE": str(token_file),
        "CONCORD_ETCD_LISTEN": "127.0.0.1:0",
        "CONCORD_AUDIT_ENABLED": "true",
        # An old log has many files.
        "CONCORD_AUDIT_ROTATE_BYTES": "64KiB",
        "CONCORD_SHARED": json.dumps(is_shared),
    }
    command: list[str | Path] = [program, "start", "--data-dir", directory / "data", "--http", "127.0.0.1:0"]
    with running(command, directory / "server.log", variables) as process:
        address, etcd = process.addresses("http", "etcd")
        wait_until_ready(address)
        token = token_file.read_text().strip()
        yield Store(program, directory, address, etcd, process.clock, token, fill(address, token, size, is_lived_in))
