"""Measures instances without disks beside the same work without the setting. Only the server program runs."""

import concurrent.futures
import contextlib
import json
import pathlib
import secrets
import signal
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator

from checked_load import wait

from .fleet import CLOSED, SERVER, Fleet, Instance
from .processes import spawn
from .relay import Relay

START_RATIO_MAX, CLOSING_MAX_S, RATE_RATIO_MIN = 1.5, 8, 0.95
VALUE_BYTES = 1000
WAITS_RATIO_MAX, LATENCY_S = 2, 0.03
SLOW_RATIO_MAX, SLOW_TIMEOUT_S, PERIOD_US = 2, 1800, 100_000

NewFleet = Callable[[str], Fleet]


def seconds_until(what: str, condition: Callable[[], object], began: float) -> float:
    while not condition():
        assert time.monotonic() < began + 300, f"not within 300 s: {what}"
        time.sleep(0.02)
    return time.monotonic() - began


def show(name: str, samples: list[float], unit: str) -> float:
    """Prints samples, and returns their median."""
    median = statistics.median(samples)
    print(f"    {name}: median {median:.2f} {unit} of {', '.join(f'{one:.2f}' for one in samples)}", flush=True)
    return median


def judge(name: str, value: float, target: str, is_met: bool) -> None:
    print(f"  {name}: {value:.2f} (target: {target}; {'met' if is_met else 'MISSED'})", flush=True)


def fill(fleet: Fleet) -> int:
    """Leaves the data in a closed place. Returns the number of keys."""
    count, file = (fleet.options.mebibytes << 20) // VALUE_BYTES, fleet.work / "data.jsonl"
    with file.open("w") as lines:
        for number in range(count):
            print(
                json.dumps({"key": f"data/{number}", "value": secrets.token_urlsafe(VALUE_BYTES * 3 // 4)}), file=lines
            )
    (server,) = fleet.grow(1)
    fleet.command("--endpoints", server.address, "--timeout", "60s", "import", str(file))
    fleet.stop_all()
    return count


def start(fleet: Fleet) -> None:
    keys = fill(fleet)

    def measure(instance: Instance, began: float) -> float:
        seconds = seconds_until(f"{instance} is ready", fleet.launch(instance).is_ready, began)
        assert instance.ask("GET", "/kv?prefix=data/&count_only=true")["count"] == keys
        fleet.stop([instance])
        return seconds

    by_itself, by_hand = [], []
    for _ in range(fleet.options.repeats):
        by_itself.append(measure(fleet.prepare(SERVER, fleet.settings), time.monotonic()))
        restored, began = fleet.prepare(SERVER, fleet.peers), time.monotonic()
        fleet.command("backup", "restore", fleet.url, "--data-dir", str(restored.directory))
        by_hand.append(measure(restored, began))
    ratio = show("empty instance", by_itself, "s") / show("restore and start", by_hand, "s")
    name = f"start with {fleet.options.mebibytes} MiB, as a ratio to restore and start"
    judge(name, ratio, f"at most {START_RATIO_MAX}", ratio <= START_RATIO_MAX)


def close_under_load(fleet: Fleet) -> float:
    servers = fleet.admit(fleet.start([SERVER] * 3))
    fleet.await_voters(3)
    endpoints, before = ",".join(server.address for server in servers), servers[0].status()["revision"]
    words = [fleet.options.program, "bench", "--endpoints", endpoints, "--reads", "0", "--duration", "120s"]
    bench = spawn(words, fleet.work / "bench.log", {})
    try:
        wait("the load", lambda: servers[0].status()["revision"] > before + 100)
        time.sleep(fleet.options.seconds)
        assert bench.poll() is None, "the load has ended early"
        began = time.monotonic()
        fleet.send(signal.SIGTERM, servers)
        seconds = seconds_until("a closed record", lambda: any(CLOSED.search(one.log()) for one in servers), began)
    finally:
        bench.kill()
        bench.wait()
    fleet.await_exits(servers)
    return seconds


def closing(new_fleet: NewFleet, repeats: int) -> None:
    samples = [close_under_load(new_fleet(f"closing-{number}")) for number in range(repeats)]
    show("three instances", samples, "s")
    longest = max(samples)
    judge("longest time from SIGTERM to a closed record", longest, f"{CLOSING_MAX_S} s", longest <= CLOSING_MAX_S)


def write_rate(fleet: Fleet, variant: str) -> float:
    """Measures one node without peers, in a new place."""
    setting = "CONCORD_BACKUP_CONTINUOUS" if variant == "continuous" else "CONCORD_CLUSTER_FROM_ARCHIVE"
    fleet.settings = fleet.access | {setting: "true"}
    if variant == "encrypted":
        fleet.encrypt()
    (server,) = fleet.grow(1)
    # The archive works before the measurement begins.
    server.ask("GET", f"/archived?revision={server.ask('PUT', '/kv/first', {'value': 1})['revision']}")
    flags = ["--reads", "0", "--duration", f"{fleet.options.seconds}s", "--output", "json"]
    writes = json.loads(fleet.command("bench", "--endpoints", server.address, *flags))["writes"]
    assert not writes["failed"], writes
    fleet.stop([server])
    return writes["per_second"]


def rates(new_fleet: NewFleet, repeats: int) -> None:
    variants = ["continuous", "from_archive", "encrypted"]
    samples = {variant: [] for variant in variants}
    for number in range(repeats):
        for variant in variants[number % 3 :] + variants[: number % 3]:
            samples[variant].append(write_rate(new_fleet(f"{variant}-{number}"), variant))
    medians = {variant: show(variant, samples[variant], "writes/s") for variant in variants}
    for variant in variants[1:]:
        ratio = medians[variant] / medians["continuous"]
        judge(
            f"writes, {variant} as a ratio to continuous", ratio, f"at least {RATE_RATIO_MIN}", ratio >= RATE_RATIO_MIN
        )


def speed(new_fleet: NewFleet) -> str:
    """Prints the figures. A missed target fails no test, because a busy machine can cause it."""
    fleet = new_fleet("start")
    start(fleet)
    closing(new_fleet, fleet.options.repeats)
    rates(new_fleet, fleet.options.repeats)
    return "measured"


def start_after_writes(fleet: Fleet, waits: bool) -> float:
    """Three instances write for some minutes. Returns the time of the next start."""

    def write(server: Instance, end: float) -> int:
        count = 0
        while time.monotonic() < end:
            revision = server.ask("PUT", f"/kv/{server}", {"value": (count := count + 1)})["revision"]
            # Without the wait, the pause gives about as many writes.
            server.ask("GET", f"/archived?revision={revision}") if waits else time.sleep(0.15)
        return count

    with contextlib.closing(Relay(fleet.bucket.address, LATENCY_S)) as relay:
        fleet.settings["CONCORD_BACKUP_S3_ENDPOINT"] = f"http://{relay.address}"
        servers = fleet.admit(fleet.start([SERVER] * 3))
        fleet.await_voters(3)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            counts = list(pool.map(write, servers, [time.monotonic() + 60 * (fleet.options.minutes or 10)] * 3))
        fleet.stop_all()
        parts = sum(name.endswith(".changes") for name in fleet.bucket.names(fleet.prefix))
        began = time.monotonic()
        (server,) = fleet.start([SERVER])
        seconds = seconds_until(f"{server} is ready", server.is_ready, began)
        for writer, count in zip(servers, counts, strict=True):
            assert server.ask("GET", f"/kv/{writer}")["value"] == count
        fleet.stop_all()
    print(f"    {fleet.prefix}: {sum(counts)} writes, {parts} parts, a start of {seconds:.2f} s", flush=True)
    return seconds


def waits(new_fleet: NewFleet) -> str:
    """Compares a start after a wait for the archive with each write, and without."""
    ratio = start_after_writes(new_fleet("with"), True) / start_after_writes(new_fleet("without"), False)
    judge("start after waits, as a ratio to none", ratio, f"at most {WAITS_RATIO_MAX}", ratio <= WAITS_RATIO_MAX)
    return "measured"


def set_cores(group: pathlib.Path, cores: float) -> None:
    name = "cpu.max" if (group / "cpu.max").exists() else "cpu.cfs_quota_us"
    (group / name).write_text(str(round(cores * PERIOD_US)))


@contextlib.contextmanager
def throttled(parent: pathlib.Path, cores: float) -> Iterator[pathlib.Path]:
    """Makes a cgroup with a share of a processor, in version 1 or 2."""
    path = pathlib.Path(tempfile.mkdtemp(prefix="concord-slow-", dir=parent))
    try:
        set_cores(path, cores)
        yield path
    finally:
        path.rmdir()


def start_throttled(fleet: Fleet, count: int, epoch: int, keys: int) -> float:
    """Returns the time until all of these instances are ready."""
    parent, ready = fleet.options.cpu_cgroup, {}
    with contextlib.ExitStack() as stack:
        groups = [stack.enter_context(throttled(parent, fleet.options.cores)) for _ in range(count)]
        stack.callback(fleet.close)
        began, servers = time.monotonic(), fleet.start([SERVER] * count)
        for group, server in zip(groups, servers, strict=True):
            (group / "cgroup.procs").write_text(str(server.process.pid))
        while len(ready) < count:
            assert time.monotonic() < began + SLOW_TIMEOUT_S, f"only {list(ready)} are ready"
            # Each question takes processor time from the instance.
            time.sleep(1)
            ready |= {one: time.monotonic() - began for one in servers if one not in ready and one.is_ready()}
        for group in groups:
            set_cores(group, 1)
        print(f"    ready after {', '.join(f'{seconds:.0f} s' for seconds in ready.values())}", flush=True)
        for server in servers:
            assert server.status()["epoch"] == epoch, "an instance has lost its claim"
            assert server.ask("GET", "/kv?prefix=data/&count_only=true")["count"] == keys
        fleet.stop_all()
    return max(ready.values())


def slow_start(new_fleet: NewFleet) -> str:
    """Compares the start of three instances with that of one, each with a small share of a processor."""
    fleet = new_fleet("place")
    keys = fill(fleet)
    alone = start_throttled(fleet, 1, 2, keys)
    ratio = start_throttled(fleet, 3, 3, keys) / alone
    judge("start of three, as a ratio to one", ratio, f"at most {SLOW_RATIO_MAX}", ratio <= SLOW_RATIO_MAX)
    return "measured"
