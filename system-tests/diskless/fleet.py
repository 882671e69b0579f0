"""Instances that share only a place in a bucket and the secret of their cluster."""

import argparse
import pathlib
import re
import secrets
import shutil
import signal
import subprocess
import time
from collections.abc import Callable

from checked_load import call, wait
from compose.containers import request

from .bucket import Bucket
from .processes import Port, environment, spawn

SERVER, SHOP = "server", "shop"
CLOSED = re.compile(r"closed the cluster record after revision (\d+)")
EXIT_TIMEOUT_S = 90


class Instance:
    """A process of the server or of the guide's application, with a data directory of its own."""

    def __init__(self, kind: str, program: str, directory: pathlib.Path, settings: dict[str, str]) -> None:
        self.kind, self.directory, self.log_file = kind, directory, directory.with_suffix(".log")
        self.port = Port()
        self.address = self.port.address
        self.words = [program, "start"] if kind == SERVER else [program]
        listen = "CONCORD_HTTP_LISTEN" if kind == SERVER else "SHOP_LISTEN"
        self.settings = settings | {"CONCORD_DATA_DIR": str(directory), listen: self.address}

    def __repr__(self) -> str:
        return self.directory.name

    def start(self) -> None:
        self.process = spawn(self.words, self.log_file, self.settings)

    def log(self) -> str:
        return self.log_file.read_text(errors="replace")

    def is_ready(self) -> bool:
        assert self.process.poll() is None, f"{self} has exited with {self.process.returncode}"
        return request(self.address, "GET", "/ready")[0] == 200

    def ask(self, method: str, path: str, body: object = None) -> dict:
        """Repeats a request to a server until it succeeds."""
        return wait(f"{self} answers {method} {path}", lambda: call(self.address, method, path, body))

    def status(self) -> dict:
        return self.ask("GET", "/status")

    def await_reason(self, text: str) -> None:
        """Waits until a server gives this reason for not being ready."""
        wait(f"{self} says: {text}", lambda: text in (self.status()["reason"] or ""))


class Fleet:
    """The instances of one place. `serving` has those to which a load balancer would send requests."""

    def __init__(self, options: argparse.Namespace, bucket: Bucket, work: pathlib.Path) -> None:
        self.options, self.bucket, self.work, self.prefix = options, bucket, work, work.name
        self.instances: list[Instance] = []
        self.serving: list[Instance] = []
        self.started = 0
        work.mkdir()
        self.access = bucket.settings(self.prefix)
        self.url = self.access["CONCORD_BACKUP_S3_URL"]
        self.peers = {"CONCORD_PEERS_LISTEN": "127.0.0.1:0", "CONCORD_PEERS_SECRET": secrets.token_hex()}
        self.settings = self.access | self.peers | {"CONCORD_CLUSTER_FROM_ARCHIVE": "true"}

    def close(self) -> None:
        self.kill(self.instances)

    def mix(self, count: int) -> list[str]:
        """Returns the kinds of new instances: a server first, and then the application and the server in turn."""
        return [SHOP if self.options.shop and number % 2 else SERVER for number in range(count)]

    def servers(self) -> list[Instance]:
        return [instance for instance in self.serving if instance.kind == SERVER]

    def prepare(self, kind: str, settings: dict[str, str]) -> Instance:
        """Returns an instance that has neither a process nor a directory yet."""
        self.started += 1
        program = self.options.program if kind == SERVER else self.options.shop
        return Instance(kind, program, self.work / f"{self.started:03}-{kind}", settings)

    def launch(self, instance: Instance) -> Instance:
        instance.start()
        self.instances.append(instance)
        return instance

    def start(self, kinds: list[str]) -> list[Instance]:
        """Starts instances at once, with empty directories."""
        return [self.launch(self.prepare(kind, self.settings)) for kind in kinds]

    def admit(self, instances: list[Instance]) -> list[Instance]:
        """Waits until the instances are ready. Each gets requests as soon as it is."""

        def all_serve() -> bool:
            self.serving = self.serving + [one for one in instances if one not in self.serving and one.is_ready()]
            return all(one in self.serving for one in instances)

        wait(f"{instances} are ready", all_serve)
        return instances

    def grow(self, count: int) -> list[Instance]:
        return self.admit(self.start(self.mix(count)))

    def await_voters(self, count: int) -> None:
        def have_votes() -> bool:
            status = self.servers()[0].status()
            return status["voters"]["count"] == count and not status["changing_members"]

        wait(f"{count} voters", have_votes)

    def withdraw(self, instances: list[Instance]) -> None:
        self.serving = [instance for instance in self.serving if instance not in instances]

    def send(self, number: signal.Signals, instances: list[Instance]) -> None:
        for instance in instances:
            instance.process.send_signal(number)

    def kill(self, instances: list[Instance]) -> None:
        """Ends the processes that still run with SIGKILL, and deletes all directories."""
        self.send(signal.SIGKILL, instances)
        self.withdraw(instances)
        for instance in instances:
            instance.process.wait()
            instance.port.close()
            shutil.rmtree(instance.directory, ignore_errors=True)
        self.instances = [instance for instance in self.instances if instance not in instances]

    def stop(self, instances: list[Instance]) -> None:
        """Sends SIGTERM to all at once, while they still get requests. Deletes their directories afterwards."""
        self.send(signal.SIGTERM, instances)
        self.await_exits(instances)

    def await_exits(self, instances: list[Instance]) -> None:
        def all_have_ended() -> bool:
            ended = [instance for instance in instances if instance.process.poll() is not None]
            self.withdraw(ended)
            return len(ended) == len(instances)

        wait(f"{instances} exit", all_have_ended, EXIT_TIMEOUT_S)
        failed = {instance: instance.process.returncode for instance in instances if instance.process.returncode}
        assert not failed, f"exit codes after SIGTERM: {failed}"
        self.kill(instances)

    def stop_all(self) -> int:
        """Stops all instances. Returns the revision with which the record was closed."""
        instances = list(self.instances)
        self.stop(instances)
        closed = [int(revision) for instance in instances for revision in CLOSED.findall(instance.log())]
        assert len(closed) == 1, f"{len(closed)} of {instances} have closed the record"
        return closed[0]

    def run(self, *words: str) -> subprocess.CompletedProcess:
        """Runs a command of `concord`, with access to the bucket."""
        env = environment(self.work, self.access)
        words = [self.options.program, *words]
        return subprocess.run(words, capture_output=True, text=True, env=env, cwd=self.work, timeout=600)

    def command(self, *words: str) -> str:
        """Returns the output of a command that must succeed."""
        done = self.run(*words)
        assert done.returncode == 0, done
        return done.stdout

    def encrypt(self) -> None:
        """Gives all later instances a new key."""
        file = str(self.work / "archive-key")
        self.command("backup", "new-key", file)
        self.settings["CONCORD_BACKUP_ENCRYPTION_KEY_FILE"] = file


def holds(what: str, condition: Callable[[], object], seconds: float) -> None:
    """Checks that a condition stays true for some time."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        assert condition(), f"not for {seconds} s: {what}"
        time.sleep(0.25)
