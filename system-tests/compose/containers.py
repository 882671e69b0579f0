"""Docker networks, and containers that run the server or the application of the guide."""

import http.client
import ipaddress
import json
import subprocess
import threading
import urllib.error
import urllib.request
from collections.abc import Iterable

from checked_load import TIMEOUT_S, call, wait


def run(*words: object) -> subprocess.CompletedProcess[str]:
    """Runs `docker`. The output includes the standard error."""
    command = ["docker", *map(str, words)]
    return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=300)


def docker(*words: object) -> str:
    """Runs `docker`, which must succeed. Returns its standard output."""
    done = subprocess.run(["docker", *map(str, words)], capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, f"docker {words}: {done.stderr}"
    return done.stdout


def request(address: str, method: str, path: str, body: object = None) -> tuple[int | None, str]:
    """Returns the status and the text of an answer. The status is None if there is no answer."""
    data = None if body is None else json.dumps(body).encode()
    sent = urllib.request.Request(f"http://{address}{path}", data, {"content-type": "application/json"}, method=method)
    try:
        try:
            answer = urllib.request.urlopen(sent, timeout=TIMEOUT_S)
        except urllib.error.HTTPError as refusal:
            answer = refusal
        with answer:
            return answer.status, answer.read().decode()
    except (OSError, http.client.HTTPException) as error:
        return None, str(error)


class Network:
    """A network in which a test can choose the address of a container."""

    creating = threading.Lock()

    def __init__(self, name: str) -> None:
        self.name = name
        # Docker accepts a chosen address only in a chosen subnet. So it first picks a free one.
        with self.creating:
            docker("network", "create", name)
            subnet = json.loads(docker("network", "inspect", name))[0]["IPAM"]["Config"][0]["Subnet"]
            docker("network", "rm", name)
            docker("network", "create", "--subnet", subnet, name)
        self.subnet = ipaddress.ip_network(subnet)

    def ip(self, machine: int, number: int) -> str:
        """Returns an address. Each machine has a range of 256, as in Kubernetes."""
        return str(self.subnet[machine * 256 + number])

    def remove(self) -> None:
        docker("network", "rm", self.name)


class Server:
    """A container with the program `concord`."""

    def __init__(self, name: str, network: Network) -> None:
        self.name, self.network = name, network
        # `address` is the published port on the host. Docker changes it at each start.
        self.address, self.ip = "127.0.0.1:0", ""
        self.may_fail = False

    def __str__(self) -> str:
        return self.name

    __repr__ = __str__

    def inspect(self) -> dict:
        """Reads the state of the container, and updates its addresses."""
        found = json.loads(docker("inspect", self))[0]
        settings = found["NetworkSettings"]
        if ports := settings["Ports"].get("4000/tcp"):
            self.address = f"127.0.0.1:{ports[0]['HostPort']}"
        self.ip = settings["Networks"].get(self.network.name, {}).get("IPAddress") or self.ip
        assert self.may_fail or not found["RestartCount"], f"{self} has failed"
        return found

    def disconnect(self) -> None:
        docker("network", "disconnect", self.network.name, self)

    def connect(self, ip: str | None, alias: str = "node") -> None:
        docker("network", "connect", f"--alias={alias}", *([f"--ip={ip}"] if ip else []), self.network.name, self)

    def logs(self) -> str:
        return run("logs", self).stdout

    def readiness(self) -> tuple[int | None, str]:
        status, text = request(self.address, "GET", "/ready")
        if status is None:
            self.inspect()
        return status, text

    def is_ready(self) -> bool:
        return self.readiness()[0] == 200

    def waits_for(self, words: str) -> bool:
        """Returns whether the node is not ready, and gives these words as the reason."""
        status, text = self.readiness()
        return status == 503 and words in text

    def put(self, item: str, price: int) -> bool:
        return bool(call(self.address, "PUT", f"/kv/price:{item}", {"value": price}))

    def get(self, item: str) -> int | None:
        page = call(self.address, "GET", f"/kv?prefix=price:{item}")
        return page["items"][0]["value"] if page and page["items"] else None

    def concord(self, *words: object) -> subprocess.CompletedProcess[str]:
        """Runs a command in the container."""
        return run("exec", self, "concord", *words)


class Shop(Server):
    """A container with the application of the guide. It serves only its own routes."""

    def waits_for(self, words: str) -> bool:
        """The route `/ready` of the application gives no reason, so its log must."""
        return not self.is_ready() and words in self.logs()

    def put(self, item: str, price: int) -> bool:
        return request(self.address, "PUT", f"/prices/{item}", price)[0] == 200

    def get(self, item: str) -> int | None:
        status, text = request(self.address, "GET", f"/prices/{item}")
        return int(text) if status == 200 else None


def start(nodes: Iterable[Server]) -> None:
    docker("start", *nodes)
    for node in nodes:
        node.inspect()


def wait_until_ready(nodes: Iterable[Server]) -> None:
    for node in nodes:
        wait(f"{node} is ready", node.is_ready)
