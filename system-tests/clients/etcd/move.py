#!/usr/bin/env python3
"""Follows steps of docs/operations/move-from-etcd.md with the real etcd and kubeadm.

Usage: move.py TOOLS_DIRECTORY CONCORD [PART...]

TOOLS_DIRECTORY has etcd, etcdctl and etcdutl of release 3.5 or later, and kubeadm. The parts are wildcard, way_back and
kubeadm. The script runs in network and mount namespaces of its own. If a part fails, it keeps the directories and logs.
"""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path

PAGE = Path(__file__).resolve().parents[3] / "docs/operations/move-from-etcd.md"
TIMEOUT_S = 90
QUOTA_BYTES = 4 << 20
INSIDE = "--inside"

Words = Sequence[str | Path]


def run(*words: str | Path, text: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(words, input=text, text=True, capture_output=True, check=False)


def must(*words: str | Path, text: str = "") -> str:
    done = run(*words, text=text)
    assert done.returncode == 0, done
    return done.stdout


def eventually(what: str, holds: Callable[[], bool]) -> None:
    end = time.monotonic() + TIMEOUT_S
    while not holds():
        assert time.monotonic() < end, f"not within {TIMEOUT_S} s: {what}"
        time.sleep(0.5)


class Machine:
    """The programs, the directory of one part, and its running members."""

    def __init__(self, tools: Path, concord: Path, directory: Path) -> None:
        self.tools, self.concord, self.directory = tools, concord, directory
        self.running: list[subprocess.Popen[bytes]] = []
        directory.mkdir()

    def start(self, name: str, command: Words) -> None:
        with open(self.directory / f"{name}.log", "ab") as log:
            self.running.append(subprocess.Popen(command, stdout=log, stderr=log))

    def stop(self) -> None:
        while self.running:
            process = self.running.pop()
            process.kill()
            process.wait()

    def ctl(self, url: str, *words: str | Path) -> Words:
        return [self.tools / "etcdctl", f"--endpoints={url}", *words]

    def succeeds(self, url: str, *words: str | Path) -> None:
        eventually(f"{words} at {url}", lambda: run(*self.ctl(url, *words)).returncode == 0)


def wildcard(machine: Machine) -> None:
    """The members share a wildcard certificate, and the first name of their address is another one."""
    directory, hosts = machine.directory, machine.directory / "hosts"
    ca, ca_key, certificate, key = (directory / name for name in ["ca.pem", "ca.key", "peer.pem", "peer.key"])
    request = ["openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    must(*request, "-subj", "/CN=ca", "-keyout", ca_key, "-out", ca)
    request += ["-addext", "subjectAltName=DNS:*.peers.test", "-addext", "basicConstraints=CA:FALSE"]
    must(*request, "-subj", "/CN=peer", "-keyout", key, "-out", certificate, "-CA", ca, "-CAkey", ca_key)
    peer = {name: f"https://{name}.peers.test:{2380 + 10 * at}" for at, name in enumerate("abcd")}
    client = {name: f"http://127.0.0.1:{2379 + 10 * at}" for at, name in enumerate("abcd")}

    def flags(name: str, members: str = "abc") -> list[str]:
        return [
            f"--name={name}",
            f"--data-dir={directory / name}",
            f"--listen-client-urls={client[name]}",
            f"--advertise-client-urls={client[name]}",
            f"--listen-peer-urls={peer[name].replace(f'{name}.peers.test', '0.0.0.0')}",
            f"--initial-advertise-peer-urls={peer[name]}",
            "--initial-cluster=" + ",".join(f"{member}={peer[member]}" for member in members),
            f"--peer-cert-file={certificate}",
            f"--peer-key-file={key}",
            f"--peer-trusted-ca-file={ca}",
            "--peer-client-cert-auth",
        ]

    names = " ".join(f"{name}.peers.test" for name in peer)
    hosts.write_text(f"127.0.0.1 a.clients.test {names} localhost\n")
    must("mount", "--bind", hosts, "/etc/hosts")
    for name in "abc":
        machine.start(name, [machine.tools / "etcd", *flags(name)])
    for name in "abc":
        machine.succeeds(client[name], "put", "old", "from etcd")
    must(machine.concord, "etcd", "--check", *flags("a"))

    # The peer URLs now resolve to another address than the one from which the members connect.
    usual = hosts.read_text()
    hosts.write_text(f"127.0.0.1 a.clients.test pod.peers.test localhost\n127.0.0.2 {names}\n")
    checked = run(machine.concord, "etcd", "--check", *flags("a"))
    assert checked.returncode == 10 and "would reject connections from 127.0.0.1" in checked.stdout, checked
    must(machine.concord, "etcd", "--check", "--peer-skip-client-san-verification", *flags("a"))
    hosts.write_text(usual)

    machine.stop()
    for name in "abc":
        machine.start(name, [machine.concord, "etcd", *flags(name)])
    for name in "abc":
        machine.succeeds(client[name], "put", "new", "from Concord")
    machine.succeeds(client["a"], "member", "add", "d", f"--peer-urls={peer['d']}")
    machine.start("d", [machine.concord, "etcd", *flags("d", "abcd"), "--initial-cluster-state=existing"])
    machine.succeeds(client["d"], "get", "old")
    assert "from etcd" in must(*machine.ctl(client["d"], "get", "old"))


def way_back(machine: Machine) -> None:
    """The history exceeds the quota. etcd accepts writes only if the snapshot was saved after a compaction."""
    directory, url, quota = machine.directory, "http://127.0.0.1:2379", f"--quota-backend-bytes={QUOTA_BYTES}"
    machine.start("concord", [machine.concord, "etcd", quota, f"--data-dir={directory / 'concord'}"])
    machine.succeeds(url, "put", "key", "first")
    for _ in range(16):
        must(*machine.ctl(url, "put", "key"), text=os.urandom(QUOTA_BYTES // 16).hex())
    must(*machine.ctl(url, "snapshot", "save", directory / "whole.db"))
    status = json.loads(must(*machine.ctl(url, "endpoint", "status", "--write-out=json")))
    must(*machine.ctl(url, "compact", str(status[0]["Status"]["header"]["revision"])))
    must(*machine.ctl(url, "snapshot", "save", directory / "compacted.db"))
    assert (directory / "concord.log").read_text().count(f"etcd's quota is {QUOTA_BYTES}") == 1
    for name, fits in [("whole", False), ("compacted", True)]:
        machine.stop()
        data_dir = f"--data-dir={directory / name}"
        must(machine.tools / "etcdutl", "snapshot", "restore", directory / f"{name}.db", data_dir)
        machine.start(name, [machine.tools / "etcd", quota, data_dir])
        machine.succeeds(url, "get", "key")
        written = run(*machine.ctl(url, "put", "key", "last"))
        assert written.returncode == 0 if fits else "space exceeded" in written.stderr, written


def kubeadm(machine: Machine) -> None:
    """kubeadm writes the manifests with the patch of the page, and renews the certificates with its commands."""
    page, program = PAGE.read_text(), machine.tools / "kubeadm"
    version = must(program, "version", "--output=short").strip()

    def create(name: str, address: str) -> tuple[Path, list[str | Path]]:
        root = machine.directory / name
        (root / "patches").mkdir(parents=True, exist_ok=True)
        (root / "patches/etcd+json.yaml").write_text("\n".join(re.findall(r"- \{ op: .*", page)))
        api = {"apiVersion": "kubeadm.k8s.io/v1beta4"}
        node = api | {
            "kind": "InitConfiguration",
            "localAPIEndpoint": {"advertiseAddress": address},
            "nodeRegistration": {"name": name, "criSocket": "unix:///unused.sock"},
            "patches": {"directory": "/patches"},
        }
        cluster = api | {"kind": "ClusterConfiguration", "kubernetesVersion": version}
        (root / "config.yaml").write_text(f"{json.dumps(node)}\n---\n{json.dumps(cluster)}\n")
        for phase in [
            "certs etcd-ca",
            "certs etcd-server",
            "certs etcd-peer",
            "certs etcd-healthcheck-client",
            "etcd local",
        ]:
            must(program, "--rootfs", root, "init", "phase", *phase.split(), "--config=/config.yaml")
        manifest = (root / "etc/kubernetes/manifests/etcd.yaml").read_text()
        assert "- command:\n    - concord\n    - etcd\n" in manifest and "runAsUser: 0" in manifest, manifest
        flags = [flag.replace("=/", f"={root}/") for flag in re.findall(r"^    - (--.*)", manifest, re.MULTILINE)]
        # On one machine, the members cannot share the listeners on loopback.
        must("ip", "address", "add", address, "dev", "lo")
        return root, [machine.concord, "etcd", *(flag.replace("127.0.0.1", address) for flag in flags)]

    def served() -> str:
        return run("openssl", "s_client", "-connect", "10.59.0.1:2379").stdout

    pki = Path("etc/kubernetes/pki/etcd")
    first, command = create("first", "10.59.0.1")
    machine.start("first", command)
    url, login = "https://10.59.0.1:2379", first / pki / "healthcheck-client"
    tls = [f"--cacert={first / pki}/ca.crt", f"--cert={login}.crt", f"--key={login}.key"]
    machine.succeeds(url, *tls, "put", "key", "value")

    renewed = re.findall(r"^kubeadm certs renew (.*)", page, re.MULTILINE)
    before = {path: path.read_text() for path in (first / pki).glob("*.crt") if path.name != "ca.crt"}
    for name in renewed:
        must(program, "--rootfs", first, "certs", "renew", name, "--config=/config.yaml")
    assert len(before) == 3 and all(path.read_text() != old for path, old in before.items())
    eventually("the renewed certificate is served", lambda: (first / pki / "server.crt").read_text() in served())

    # A join needs an API server and a kubelet, so these are its requests to etcd.
    (machine.directory / "second" / pki).mkdir(parents=True)
    for name in ["ca.crt", "ca.key"]:
        shutil.copy(first / pki / name, machine.directory / "second" / pki)
    _, command = create("second", "10.59.0.2")
    # On loopback, a connection has its target as its source.
    for target, source in [("10.59.0.1", "10.59.0.2"), ("10.59.0.2", "10.59.0.1")]:
        must("ip", "route", "replace", "local", target, "dev", "lo", "table", "local", "src", source)
    add = ["member", "add", "second", "--learner", "--peer-urls=https://10.59.0.2:2380", "--write-out=json"]
    added = json.loads(must(*machine.ctl(url, *tls, *add)))["member"]["ID"]
    members = "--initial-cluster=first=https://10.59.0.1:2380,second=https://10.59.0.2:2380"
    machine.start("second", [*command, members, "--initial-cluster-state=existing"])
    machine.succeeds(url, *tls, "member", "promote", f"{added:x}")
    machine.succeeds("https://10.59.0.2:2379", *tls, "put", "key", "by two voters")


PARTS = {part.__name__: part for part in [wildcard, way_back, kubeadm]}


def main() -> None:
    if sys.argv[1:2] != [INSIDE]:
        if len(sys.argv) < 3 or not set(sys.argv[3:]) <= PARTS.keys():
            sys.exit(__doc__)
        command = ["unshare", "--map-root-user", "--net", "--mount", sys.executable, __file__, INSIDE, *sys.argv[1:]]
        environment = {name: text for name, text in os.environ.items() if not name.startswith(("ETCD", "CONCORD"))}
        os.execvpe(command[0], command, environment)
    # The exception stops the members.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    must("ip", "link", "set", "lo", "up")
    tools, concord = (Path(word).resolve() for word in sys.argv[2:4])
    directory = Path(tempfile.mkdtemp(prefix="move-"))
    print(f"the logs are in {directory}")
    for name in sys.argv[4:] or PARTS:
        machine = Machine(tools, concord, directory / name)
        try:
            PARTS[name](machine)
        finally:
            machine.stop()
        print(f"ok {name}")
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
