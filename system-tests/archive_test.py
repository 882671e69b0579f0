#!/usr/bin/env python3
"""Checks that `concord health` agrees with real restores from the archive, while nodes die, copies run and files break:

    system-tests/archive_test.py PROGRAM [directory] [seaweedfs] [rclone]

Without a place, it uses all three. It starts the S3 servers `weed` and `rclone` from PATH, on loopback.
"""

import contextlib
import hashlib
import hmac
import http.client
import json
import os
import pathlib
import re
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time

PLACES = ["directory", "seaweedfs", "rclone"]
KEY_ID, KEY, BUCKET = "drill", secrets.token_hex(), "backups"
given_ports = set()


def ports(count):
    """Returns free ports, and none twice: a process may not have opened its own yet."""
    free = set()
    while len(free) < count:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            free |= {listener.getsockname()[1]} - given_ports
    given_ports.update(free)
    return list(free)


def wait(what, condition):
    deadline, last = time.monotonic() + 120, None
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except (OSError, AssertionError, ValueError) as error:
            last = error
        time.sleep(0.2)
    raise TimeoutError(f"waited in vain for {what}: {last}")


class Directory:
    def __init__(self, drill):
        self.url = drill.work / BUCKET
        drill.env["CONCORD_BACKUP_DIR"] = str(self.url)

    def names(self):
        return [str(path.relative_to(self.url)) for path in self.url.glob("*/*")]

    def read(self, name):
        return (self.url / name).read_bytes()

    def write(self, name, content):
        (self.url / name).write_bytes(content)


class Bucket:
    url = f"s3://{BUCKET}"

    def __init__(self, drill, server):
        free, data = ports(8), drill.work / "s3"
        self.address = f"127.0.0.1:{free[0]}"
        data.mkdir()
        if server == "rclone":
            drill.spawn(server, "rclone", "serve", "s3", data, "--addr", self.address, "--auth-key", f"{KEY_ID},{KEY}")
        else:
            user = {"name": KEY_ID, "credentials": [{"accessKey": KEY_ID, "secretKey": KEY}], "actions": ["Admin"]}
            (data / "users.json").write_text(json.dumps({"identities": [user]}))
            listeners = [f"{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
            drill.spawn(
                server,
                "weed",
                "server",
                "-s3",
                f"-dir={data}",
                f"-s3.config={data}/users.json",
                "-ip=127.0.0.1",
                "-ip.bind=127.0.0.1",
                "-s3.ip.bind=127.0.0.1",
                "-s3.port.iceberg=0",
                "-master.telemetry=false",
                "-master.volumeSizeLimitMB=64",
                "-volume.max=32",
                f"-filer.localSocket={data}/filer.sock",
                f"-s3.localSocket={data}/s3.sock",
                *(f"-{name}={port}" for name, port in zip(listeners, free, strict=False)),
            )
        wait("the bucket", lambda: self.request("PUT", "") is not None)
        wait("the first object", lambda: self.write("ready", b"yes") is not None)
        settings = {"URL": self.url, "ENDPOINT": f"http://{self.address}", "ALLOW_HTTP": "true", "CREDENTIALS": "keys"}
        settings |= {"REGION": "us-east-1", "ACCESS_KEY_ID": KEY_ID, "SECRET_ACCESS_KEY": KEY}
        drill.env |= {f"CONCORD_BACKUP_S3_{name}": value for name, value in settings.items()}

    def request(self, method, path, query="", body=b""):
        path, now, digest = (
            f"/{BUCKET}{path}",
            time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()),
            hashlib.sha256(body).hexdigest(),
        )
        headers = {"host": self.address, "x-amz-content-sha256": digest, "x-amz-date": now}
        signed, scope = ";".join(headers), f"{now[:8]}/us-east-1/s3/aws4_request"
        text = "\n".join(
            [method, path, query, *(f"{name}:{value}" for name, value in headers.items()), "", signed, digest]
        )
        key = f"AWS4{KEY}".encode()
        for step in [
            *scope.split("/"),
            f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(text.encode()).hexdigest()}",
        ]:
            key = hmac.digest(key, step.encode(), "sha256")
        headers["authorization"] = (
            f"AWS4-HMAC-SHA256 Credential={KEY_ID}/{scope}, SignedHeaders={signed}, Signature={key.hex()}"
        )
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=30)) as connection:
            connection.request(method, f"{path}?{query}".rstrip("?"), body, headers)
            answer = connection.getresponse()
            assert answer.status == 200, answer.read()
            return answer.read()

    def names(self):
        return re.findall("<Key>(archive-.*?)</Key>", self.request("GET", "", "list-type=2").decode())

    def read(self, name):
        return self.request("GET", f"/{name}")

    def write(self, name, content):
        return self.request("PUT", f"/{name}", body=content)


class Drill:
    def __init__(self, program):
        self.program, self.work = os.path.abspath(shutil.which(program) or program), pathlib.Path(tempfile.mkdtemp())
        # Nothing is inherited, so that no setting or credential of this machine reaches a process.
        self.plain = {"PATH": os.environ["PATH"], "HOME": str(self.work)}
        self.env = self.plain | {"CONCORD_BACKUP_CONTINUOUS": "true", "CONCORD_BACKUP_ARCHIVE_INTERVAL": "500ms"}
        self.env["CONCORD_BACKUP_ARCHIVE_CHECK_INTERVAL"] = "3s"
        self.processes, self.http, self.written = {}, {}, {}

    def spawn(self, name, *words, env=None):
        with open(self.work / f"{name}.log", "a") as log:
            self.processes[name] = subprocess.Popen(words, stdout=log, stderr=log, env=env or self.plain, cwd=self.work)

    def start(self, name, *flags, env=None):
        self.http[name] = f"127.0.0.1:{ports(1)[0]}"
        self.spawn(
            name,
            self.program,
            "start",
            "--data-dir",
            self.work / name,
            "--http",
            self.http[name],
            *flags,
            env=env or self.env,
        )

    def kill(self, *names):
        for name in names:
            self.processes[name].kill()
            self.processes.pop(name).wait()
            self.http.pop(name, None)

    @contextlib.contextmanager
    def paused(self):
        nodes = [self.processes[name] for name in self.http]
        for node in nodes:
            node.send_signal(signal.SIGSTOP)
        yield
        for node in nodes:
            node.send_signal(signal.SIGCONT)

    def run(self, *words):
        return subprocess.run([self.program, *words], capture_output=True, text=True, env=self.env, timeout=120)

    def ask(self, node, *words):
        done = self.run("--endpoints", self.http[node], *words)
        assert done.returncode == 0 or words[0] == "health", done.stderr
        return done.stdout

    def status(self, node):
        return json.loads(wait(f"node {node}", lambda: self.ask(node, "status", "-o", "json")))

    def write(self, node):
        for _ in range(3):
            # Large enough that a file needs several requests for ranges.
            key, value = f"key/{len(self.written)}", secrets.token_hex(40_000)
            wait("a write", lambda key=key, value=value: self.ask(node, "put", key, value) is not None)
            self.written[key] = value

    def health(self, node):
        findings = json.loads(self.ask(node, "health", "-o", "json"))["findings"]
        return "\n".join(f"{found['level']}: {found['message']}" for found in findings if found["check"] == "archive")

    def proven(self, node, also=""):
        """Waits until `health` says that the current revision is proven."""
        revision = self.status(node)["revision"]

        def said():
            health = self.health(node)
            assert f"proved revision {revision}," in health and also in health, health
            return health

        return wait("a proof", said)

    def restore(self, source, *options):
        shutil.rmtree(self.work / "restored", ignore_errors=True)
        return self.run("backup", "restore", source, "--data-dir", self.work / "restored", *options)

    def check(self, step, health, source, *options):
        """Restores, starts the result, and compares it with all acknowledged writes."""
        done = self.restore(source, *options)
        assert done.returncode == 0 and f"with {len(self.written)} keys" in done.stdout, done
        self.start("restored", env=self.plain)
        for key, value in self.written.items():
            assert wait(key, lambda key=key: self.ask("restored", "get", key)).strip() == value, key
        self.kill("restored")
        print(f"  {step}: restored {len(self.written)} keys", *health.splitlines(), sep="\n    ", flush=True)

    def damage(self, place, node, ending):
        with self.paused():
            names = place.names()
            last = max(name for name in names if name.endswith(ending))
            # During a merge, two parts end with the same entry.
            for name in (name for name in names if name.startswith(last.split("-r")[0]) and name.endswith(ending)):
                content = bytearray(place.read(name))
                content[len(content) // 2] ^= 1
                place.write(name, bytes(content))
            assert self.restore(place.url).returncode == self.run("backup", "verify", place.url).returncode == 10
        wait("a report of the damage", lambda: f"{ending} is damaged" in self.health(node))
        self.write(node)
        self.check(f"a damaged {ending} file", self.proven(node), place.url)

    def cluster(self, place):
        (self.work / "secret").touch(0o600)
        (self.work / "secret").write_text(secrets.token_hex())
        peers = {name: f"127.0.0.1:{port}" for name, port in zip("abc", ports(3), strict=False)}
        flags = ["--seeds", ",".join(peers.values()), "--cluster-secret-file", self.work / "secret"]
        for name, peer in peers.items():
            self.start(name, "--peer", peer, *flags)
        self.write("a")
        self.check("writes", self.proven("a"), place.url)
        leader = wait(
            "a leader", lambda: [name for name in peers if (seen := self.status(name))["leader"] == seen["node_id"]]
        )[0]
        self.kill(leader)
        node = next(iter(self.http))
        self.write(node)
        self.check("the leader is killed", self.proven(node), place.url)
        shutil.copytree(self.work / leader, self.work / "twin")
        self.start("twin", "--peer", peers[leader], *flags)
        self.write("twin")
        self.check("a copy replaces it", self.proven(node), place.url)
        done = self.run("backup", "verify", "--replay", place.url)
        assert done.returncode == 0 and "equals the live store" in done.stdout, done
        self.damage(place, node, ".changes")
        self.damage(place, node, ".backup")
        self.kill(*self.http)
        self.check("all nodes are lost", "", place.url)

    def clone(self, place):
        """The restored cluster has one node, so a copy of it can commit writes of its own."""
        (self.work / "restored").rename(self.work / "original")
        self.start("original")
        self.write("original")
        self.proven("original")
        folder = f"{place.url}/archive-{self.status('original')['cluster_id']}"
        assert self.restore(place.url).stderr.count(" to revision ") == 2, "both archives are listed with their times"
        with self.paused():
            shutil.copytree(self.work / "original", self.work / "copy")
        refused = self.run("start", "--data-dir", self.work / "copy", "--http", "127.0.0.1:0")
        assert refused.returncode != 0 and "belongs to the original" in refused.stderr, refused
        # On another machine, the copy does not see the directory of its original.
        with self.paused():
            (self.work / "original").rename(self.work / "unseen")
            self.start("copy")
            wait("a write", lambda: self.ask("copy", "put", "key/0", "of the copy") is not None)
            (self.work / "unseen").rename(self.work / "original")
        self.write("original")
        self.proven("copy")
        health = self.proven("original", also="writes history")
        self.kill("copy", "original")
        done = self.restore(folder)
        assert done.returncode != 0 and "several histories" in done.stderr, done
        history = re.search(r"writes history (\d+)", health)[1]
        self.check("a copy runs beside the original", f"{health}\n{done.stderr}", folder, "--history", history)
        done = self.run("backup", "verify", "--replay", folder)
        assert done.returncode == 0, done


if len(sys.argv) < 2 or not set(sys.argv[2:]) <= set(PLACES):
    sys.exit(__doc__)
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
for kind in sys.argv[2:] or PLACES:
    drill = Drill(sys.argv[1])
    print(f"{kind}, with logs in {drill.work}", flush=True)
    try:
        backups = Directory(drill) if kind == "directory" else Bucket(drill, kind)
        drill.cluster(backups)
        drill.clone(backups)
    finally:
        drill.kill(*drill.processes)
    shutil.rmtree(drill.work)
