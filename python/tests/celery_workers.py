"""Real workers of Celery for the tests."""

import json
import os
import subprocess
import sys
from pathlib import Path

import celery_app
from processes import PATIENCE, kill_group, wait_for

from concord_kv._drivers.threads import finish

if sys.version_info >= (3, 11):
    import tomllib
else:
    import tomli as tomllib

TESTS = Path(__file__).parent


def install_entry_points(folder):
    """Makes those of pyproject.toml visible in a folder, as an installation of the package does."""
    groups = tomllib.loads((TESTS.parent / "pyproject.toml").read_text())["project"]["entry-points"]
    lines = []
    for group in ("celery.result_backends", "kombu.serializers"):
        lines += [f"[{group}]", *(f"{name} = {target}" for name, target in groups[group].items())]
    info = folder / "concord_entry_points-1.dist-info"
    info.mkdir()
    (info / "METADATA").write_text("Metadata-Version: 2.1\nName: concord-entry-points\nVersion: 1\n")
    (info / "entry_points.txt").write_text("\n".join(lines))


def set_limit(db, size):
    finish(db._client.write("PUT", "/cluster/limit", {"limit_bytes": size}))


def store_size(db):
    return finish(db._client.read("/cluster/limit"))["data_bytes"]


def fill_store(db):
    """Makes the store full of other data, by far."""
    set_limit(db, 1 << 30)
    db.put("ballast", os.urandom(1 << 20))
    set_limit(db, 1 << 20)


def is_drained(db):
    return all(queue.waiting + queue.running == 0 for queue in db.queues())


def lasting_keys(db):
    """Returns the keys that have neither a TTL nor a lease."""
    records = finish(db._client.read("/kv?with_ttl&limit=10000"))["items"]
    return [record["key"] for record in records if not (record.get("expires_at") or record.get("lease"))]


class Shop:
    """An application, and its workers."""

    def __init__(self, uri, traces, site, **settings):
        self.traces = traces
        self.app = celery_app.create(uri, traces, **settings)
        self.app.set_current()
        self._options = {"uri": uri, "traces": str(traces), **settings}
        self._path = os.pathsep.join([os.environ["PYTHONPATH"], str(TESTS), str(site), str(traces)])
        self._workers = []

    def s(self, task, *arguments, **options):
        return self.app.signature(task, arguments, **options)

    def worker(self, *flags, pool="threads", concurrency=4, app="celery_app", timeout=PATIENCE):
        command = [sys.executable, "-m", "celery", "-A", app, "worker", "--loglevel", "info"]
        command += ["--pool", pool, "--concurrency", str(concurrency), "--hostname", f"w{len(self._workers)}@test"]
        variables = {**os.environ, "PYTHONPATH": self._path, "SHOP": json.dumps(self._options), "C_FORCE_ROOT": "1"}
        variables["CONCORD_TIMEOUT"] = str(timeout)
        with (self.traces / "workers.log").open("a") as log:
            worker = subprocess.Popen([*command, *flags], env=variables, stdout=log, stderr=log, start_new_session=True)
        self._workers.append(worker)
        return worker

    def log(self):
        return (self.traces / "workers.log").read_text()

    def wait_until_ready(self, workers=1):
        wait_for(lambda: len(self.app.control.ping(timeout=1, limit=workers)) == workers)

    def _lines(self, name):
        """Returns the complete lines of a trace. A worker may be writing the last one."""
        path = self.traces / name
        return path.read_text().split("\n")[:-1] if path.exists() else []

    def starts(self, name):
        """Returns for each start of a task whether it was redelivered."""
        return [line == "True" for line in self._lines(name)]

    def runs(self):
        """Returns the id and the retry of each start of the task `grow`."""
        return [tuple(line.split()) for line in self._lines("runs")]

    def open_gate(self, name="gate"):
        (self.traces / name).touch()

    def kill(self, worker):
        kill_group(worker.pid)
        worker.wait(PATIENCE)

    def close(self):
        for worker in self._workers:
            self.kill(worker)
        if self._workers:
            print(self.log())
