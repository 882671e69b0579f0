"""Nodes that each have a file system of their own, and a record of the writes that they have acknowledged."""

import base64
import contextlib
import http.client
import json
import os
import re
import secrets
import shutil
import socket
import subprocess
import urllib.error
import urllib.request
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from checked_load import wait

MIB = 1 << 20
MANUAL = Path(__file__).parents[2] / "docs/guide/application.md"
# A write waits for space for half of its timeout, which must outlast the 15 seconds of a restart.
TIMEOUT_S = 60


@dataclass
class Answer:
    status: int
    body: bytes

    @property
    def data(self) -> Any:
        assert self.status < 300, self
        return json.loads(self.body)["data"]

    @property
    def is_disk_full(self) -> bool:
        return self.status == 503 and b'"disk_full"' in self.body


def request(url: str, method: str = "GET", body: bytes | dict[str, Any] | None = None) -> Answer:
    """Sends one request on a new connection. The status is 599 if there is no answer."""
    kind = "application/json" if isinstance(body, dict) else "application/octet-stream"
    data = json.dumps(body).encode() if isinstance(body, dict) else body
    headers = {} if body is None else {"content-type": kind}
    sent = urllib.request.Request(url, data, headers, method=method)
    try:
        with urllib.request.urlopen(sent, timeout=TIMEOUT_S + 10) as answer:
            return Answer(answer.status, answer.read())
    except urllib.error.HTTPError as error:
        return Answer(error.code, error.read())
    except (OSError, http.client.HTTPException) as error:
        return Answer(599, str(error).encode())


@dataclass
class Endpoint:
    address: str

    def call(self, method: str, path: str, body: bytes | dict[str, Any] | None = None) -> Answer:
        return request(f"http://{self.address}/api/v1{path}", method, body)

    def is_ready(self) -> bool:
        return self.call("GET", "/ready").status == 200

    def status(self) -> Any:
        return self.call("GET", "/status").data

    def has_all_history(self) -> bool:
        return bool(self.status()["compact_revision"] <= 1)


@dataclass
class Node(Endpoint):
    peer: str
    etcd: str
    mount: Path
    process: subprocess.Popen[bytes] | None = None

    def free_bytes(self) -> int:
        return shutil.disk_usage(self.mount).free

    def is_full(self) -> bool:
        return b"\nconcord_disk_full 1" in request(f"http://{self.address}/metrics").body

    def deleted_open_files(self) -> list[str]:
        assert self.process
        targets = []
        for descriptor in Path(f"/proc/{self.process.pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                targets.append(os.readlink(descriptor))
        return [target for target in targets if target.startswith(str(self.mount)) and target.endswith("(deleted)")]

    def stop(self) -> None:
        assert self.process
        self.process.terminate()
        assert self.process.wait(TIMEOUT_S) == 0


class Site(contextlib.AbstractContextManager["Site"]):
    def __init__(self, program: str, work: Path) -> None:
        self.program = program
        self.work = work
        self.nodes: list[Node] = []
        self.variables = dict(os.environ)
        # For each key, its last acknowledged value, and the later ones whose outcome is unknown.
        self.values: dict[str, list[bytes]] = {}
        self.stack = contextlib.ExitStack()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stack.close()

    def reserve_address(self) -> str:
        """Keeps other programs from getting the port, also while its node is stopped."""
        reservation = self.stack.enter_context(socket.socket())
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{reservation.getsockname()[1]}"

    def mount(self, name: str, size_mib: int) -> Path:
        image, mount = self.work / f"{name}.ext4", self.work / name
        mount.mkdir()
        self.stack.callback(image.unlink)
        with image.open("wb") as file:
            file.truncate(size_mib * MIB)
        # Root could use reserved blocks, which the free space does not show.
        subprocess.run(["mkfs.ext4", "-q", "-m", "0", image], check=True)
        subprocess.run(["mount", "-o", "loop", image, mount], check=True)
        self.stack.callback(subprocess.check_call, ["umount", str(mount)])
        return mount

    def spawn(self, name: str, command: list[str]) -> subprocess.Popen[bytes]:
        with (self.work / f"{name}.log").open("a") as log:
            process = self.stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log, env=self.variables))
        self.stack.callback(process.kill)
        return process

    def form(self, disks_mib: tuple[int, ...], **variables: str) -> list[Node]:
        """Starts one node for each disk, and waits until all of them vote."""
        self.variables |= variables
        if len(disks_mib) > 1:
            self.variables["CONCORD_PEERS_SECRET"] = secrets.token_hex()
        for number, size_mib in enumerate(disks_mib):
            address, peer, etcd = (self.reserve_address() for _ in range(3))
            self.nodes.append(Node(address, peer, etcd, self.mount(f"node-{number}", size_mib)))
        for node in self.nodes:
            self.start(node)
        self.wait_until_whole()
        return self.nodes

    def start(self, node: Node) -> None:
        command = [self.program, "start", "--data-dir", str(node.mount / "data"), "--http", node.address]
        command += ["--etcd", node.etcd]
        if len(self.nodes) > 1:
            command += ["--peer", node.peer, "--seeds", ",".join(other.peer for other in self.nodes)]
        node.process = self.spawn(node.mount.name, command)

    def wait_until_whole(self) -> None:
        def is_whole() -> bool:
            assert all(node.process and node.process.poll() is None for node in self.nodes), "a node has ended"
            return all(node.call("GET", "/ready?voter=true").status == 200 for node in self.nodes)

        wait("all nodes are ready and vote", is_whole, 180)

    def start_haproxy(self) -> Endpoint:
        """Uses the configuration of the manual, and changes only its addresses."""
        found = re.search(r"```\w+\n(listen concord.*?)```", MANUAL.read_text(), re.DOTALL)
        assert found
        text, proxy = found[1], Endpoint(self.reserve_address())
        for number, endpoint in [*enumerate(self.nodes, 1), (9, proxy)]:
            text = text.replace(f"10.0.0.{number}:4000", endpoint.address)
        assert "10.0.0." not in text
        (self.work / "haproxy.cfg").write_text(text)
        self.spawn("haproxy", ["haproxy", "-db", "-f", str(self.work / "haproxy.cfg")])
        # It begins with all servers up, and logs each one that fails its check.
        stopped = sum(not node.is_ready() for node in self.nodes)
        log = self.work / "haproxy.log"
        wait("HAProxy has checked the nodes", lambda: log.read_text().count("is DOWN") >= stopped and proxy.is_ready())
        return proxy

    def put(self, endpoint: Endpoint, key: str, size: int) -> Answer:
        """Writes a value that does not compress."""
        value = os.urandom(size)
        answer = endpoint.call("PUT", f"/kv/{key}?timeout={TIMEOUT_S}s", value)
        if answer.status < 300:
            self.values[key] = [value]
        elif key in self.values and not answer.is_disk_full:
            self.values[key].append(value)
        return answer

    def write(self, endpoint: Endpoint, key: str, size: int) -> None:
        answer = self.put(endpoint, key, size)
        assert answer.status < 300, (key, answer)

    def delete(self, endpoint: Endpoint, prefix: str) -> None:
        for key in [key for key in self.values if key.startswith(prefix)]:
            answer = endpoint.call("DELETE", f"/kv/{key}?timeout={TIMEOUT_S}s")
            assert answer.status < 300, (key, answer)
            del self.values[key]

    def check_value(self, endpoint: Endpoint, key: str) -> None:
        answer = endpoint.call("GET", f"/kv/{key}?timeout={TIMEOUT_S}s")
        is_kept = base64.b64decode(answer.data["value"]) in self.values[key]
        assert is_kept, f"{endpoint.address} has lost the last write of {key}"

    def check_values(self, endpoint: Endpoint) -> None:
        for key in self.values:
            self.check_value(endpoint, key)
