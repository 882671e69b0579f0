"""A project of deploy/compose/scale.yaml, with its clients."""

import dataclasses
import json
import os
import pathlib
import secrets
import shutil
import tempfile
from collections.abc import Iterable

from checked_load import Load, call, wait

from .containers import Network, Server, Shop, docker, run, start, wait_until_ready
from .shop_load import ShopLoad

SCALE = pathlib.Path(__file__).resolve().parents[2] / "deploy/compose/scale.yaml"
SECRET = secrets.token_hex()
ROOT_TOKEN = f"sk_concord_{secrets.token_urlsafe(32)}"
WRITE_INTERVAL_S = 0.1


@dataclasses.dataclass(frozen=True)
class Images:
    server: str
    # If set, the instances run this image.
    application: str | None


class Project:
    """The instances of one project.

    The application serves no API for operators. So a server joins its instances as a read replica, which never votes
    and is not under their name in DNS. Commands and questions for the status go to that replica.
    """

    def __init__(self, title: str, images: Images, network: Network) -> None:
        self.title, self.images, self.network = title, images, network
        self.name = f"concord-{os.getpid()}-{title}"
        self.is_application = images.application is not None
        self.nodes: list[Server] = []
        self.replica: Server | None = None
        self.serving: list[Server] = []
        self.volumes: set[str] = set()
        self.load: Load | None = None
        self.work = pathlib.Path(tempfile.mkdtemp())
        shutil.copy(SCALE, self.work)
        (self.work / "cluster-secret").write_text(SECRET)
        (self.work / "root-token").write_text(ROOT_TOKEN)
        # The sequences also ask instances without data, which cannot check a token.
        self.settings = {"CONCORD_AUTH_MODE": "off", "CONCORD_AUTH_ROOT_TOKEN_FILE": ""}
        if self.is_application:
            self.settings["CONCORD_HTTP_ALLOWED_HOSTS"] = ""

    def compose(self, *words: object) -> str:
        # The test asks for readiness itself. Each health check of Docker would start a process.
        node = {"environment": self.settings, "healthcheck": {"disable": True}}
        changes = {
            "services": {"node": node | {"image": self.images.application or self.images.server}},
            "networks": {"default": {"name": self.network.name, "external": True}},
        }
        (self.work / "test.json").write_text(json.dumps(changes))
        files = [f"--file={self.work / name}" for name in ("scale.yaml", "test.json")]
        return docker("compose", *files, f"--project-name={self.name}", *words)

    def forbid_new_clusters(self) -> None:
        """Does what the header of scale.yaml recommends."""
        (self.work / ".env").write_text("CONCORD_CLUSTER_ALLOW_NEW=false\n")

    def refresh(self) -> list[Server]:
        """Updates `nodes`, which has all containers in the order of their numbers. Returns the new ones."""
        names = docker("ps", "--all", f"--filter=label=com.docker.compose.project={self.name}", "--format={{.Names}}")
        known, kind = {node.name: node for node in self.nodes}, Shop if self.is_application else Server
        names = sorted(names.split(), key=lambda name: int(name.rpartition("-")[2]))
        self.nodes = [known.get(name) or kind(name, self.network) for name in names]
        return [node for node in self.nodes if node.name not in known]

    def up(self, count: int | None = None, may_wait: bool = False) -> list[Server]:
        """Runs `docker compose up`. Returns the new instances. With `may_wait`, all may wait long for a cluster."""
        # Compose keeps the volumes of the containers that it removes.
        self.volumes |= {mount.get("Name") for node in self.nodes for mount in node.inspect()["Mounts"]} - {None}
        self.compose("up", "--detach", "--no-build", *([f"--scale=node={count}"] if count else []))
        new = self.refresh()
        if may_wait:
            self.allow_restarts(self.nodes)
        for node in self.nodes:
            node.inspect()
        return new

    def allow_restarts(self, nodes: list[Server]) -> None:
        """The application exits if its node is not ready a minute after the start. Docker then starts it again."""
        for node in nodes:
            node.may_fail = self.is_application

    def create(self, count: int, ips: Iterable[str | None] = (), alias: str = "node") -> list[Server]:
        """Creates further instances, and starts none."""
        self.compose("create", "--no-build", "--no-recreate", f"--scale=node={len(self.nodes) + count}")
        new = self.refresh()
        for node, ip in zip(new, ips, strict=False):
            node.disconnect()
            node.connect(ip, alias)
        return new

    def add(self, count: int, ips: Iterable[str | None] = ()) -> list[Server]:
        """Starts further instances."""
        start(new := self.create(count, ips))
        return new

    def remove(self, nodes: list[Server]) -> None:
        """Kills instances, and deletes their volumes."""
        docker("rm", "--force", "--volumes", *nodes)
        self.nodes = [node for node in self.nodes if node not in nodes]

    def admin(self) -> Server:
        """Returns a server for commands."""
        if not self.is_application:
            return self.serving[0]
        if not self.replica:
            settings = json.loads(self.compose("config", "--format=json"))["services"]["node"]["environment"]
            settings |= {"CONCORD_PEERS_REPLICA": "true"}
            self.replica = Server(f"{self.name}-replica", self.network)
            docker(
                *("run", "--detach", "--no-healthcheck", f"--name={self.replica}", "--publish=127.0.0.1::4000"),
                *(f"--network={self.network.name}", f"--ip={self.network.ip(0, 200)}"),
                f"--volume={self.work / 'cluster-secret'}:{settings['CONCORD_PEERS_SECRET_FILE']}:ro",
                *(f"--env={name}={value}" for name, value in settings.items()),
                self.images.server,
            )
            wait("the replica answers", lambda: self.replica.readiness()[0])
        return self.replica

    def remove_replica(self) -> None:
        """Leaves the instances by themselves. The next command starts a new replica."""
        if self.replica:
            docker("rm", "--force", "--volumes", self.replica)
            self.replica = None

    def status(self) -> dict:
        return wait("a status", lambda: call(self.admin().address, "GET", "/status"))

    def members(self, nodes: Iterable[Server]) -> dict[Server, dict]:
        """Returns those of the instances that are members, each with its entry in the status."""
        # An address can also have been that of a former member, which does not vote.
        listed = sorted(self.status()["members"], key=lambda member: member["voter"])
        by_ip = {member["address"].partition(":")[0]: member for member in listed}
        return {node: by_ip[node.ip] for node in nodes if node.ip in by_ip}

    def voters(self) -> list[Server]:
        """Returns the serving instances that vote."""
        return [node for node, member in self.members(self.serving).items() if member["voter"]]

    def leader(self) -> Server | None:
        leader = self.status()["leader"]
        return next((node for node, member in self.members(self.serving).items() if member["node_id"] == leader), None)

    def make_leader(self, node: Server) -> None:
        """A leader has every acknowledged write, so a recovery from it must lose none."""
        node_id = self.members([node])[node]["node_id"]

        def leads() -> bool:
            self.admin().concord("cluster", "transfer", node_id)
            return self.leader() == node

        wait(f"{node} leads", leads)

    def serve(self, nodes: list[Server]) -> None:
        """Sends the clients to these instances, whether they are ready or not."""
        self.serving = list(nodes)
        if self.load:
            self.load.addresses = [node.address for node in nodes]

    def settle(self, nodes: list[Server] | None = None) -> None:
        """Waits until instances are ready, have the first write of the cluster, and have all three votes."""
        nodes = nodes or self.nodes
        for node in nodes:
            node.inspect()
        wait_until_ready(nodes)
        self.serve(nodes)
        wait_until_ready([self.admin()])
        if not self.load:
            wait("the first write", lambda: nodes[0].put("flag", 1))
            arguments = [node.address for node in nodes], WRITE_INTERVAL_S
            self.load = ShopLoad(*arguments, self.replica.address) if self.is_application else Load(*arguments)
        elif self.is_application:
            self.load.server = self.replica.address
        for node in nodes:
            wait(f"{node} has the data of the cluster", lambda node=node: node.get("flag") == 1)

        def has_three_voters() -> bool:
            status = self.status()
            count = sum(member["voter"] for member in status["members"])
            return count == 3 and not status["changing_members"] and len(self.voters()) == 3

        wait("three running voters", has_three_voters, 45)

    def report(self, step: str) -> None:
        self.load.report(f"{self.title}: {step}")

    def fill(self, mebibytes: int) -> None:
        """Writes large values, which have this size after compression."""
        for number in range(mebibytes * 4):
            path, body = f"/kv/large:{number}", {"value": secrets.token_urlsafe(2**18)}
            wait("a large write", lambda path=path, body=body: call(self.admin().address, "PUT", path, body))

    def logs(self) -> str:
        """Returns the end of the log of each container."""
        nodes = [*self.nodes, *filter(None, [self.replica])]
        return "\n".join(f"--- {node} at {node.ip}\n{run('logs', '--tail=60', node).stdout}" for node in nodes)

    def close(self) -> None:
        if self.load:
            self.load.stop()
        self.remove_replica()
        self.refresh()
        if self.nodes:
            self.remove(self.nodes)
        if self.volumes:
            docker("volume", "rm", "--force", *self.volumes)
        shutil.rmtree(self.work)
