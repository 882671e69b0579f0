"""What `concord registry` does for a running service. `run.py` puts this file beside `python/tests`, for its fixtures.

The tests of `concord-server` check the same, but they cannot run the program of another release.
"""

import contextlib
import json
import secrets
import select
import shutil
import signal
import socket
import socketserver
import subprocess
import sys
import urllib.request

import concord_kv
import pytest
from processes import PATIENCE, Node, background, frozen, is_running, kill_group, reserved_address, wait_for

# A server with one worker, which any of these signals would end. It prints each signal, and exits after a line.
SERVER = """
import os, signal, subprocess, sys
worker = subprocess.Popen(["sleep", "600"])
for kind in (signal.SIGHUP, signal.SIGTERM, signal.SIGWINCH):
    signal.signal(kind, lambda number, _: os.write(1, f"{signal.Signals(number).name}\\n".encode()))
print("started", flush=True)
sys.stdin.readline()
worker.kill()
print("worker ended by", signal.Signals(-worker.wait()).name)
"""


def attempt(*words):
    return subprocess.run(["concord", *words], capture_output=True, text=True, timeout=PATIENCE)


def concord(*words):
    ended = attempt(*words)
    assert ended.returncode == 0, ended.stderr
    return ended.stdout


class Command(subprocess.Popen):
    """A command of `concord` that continues in the background."""

    def __init__(self, notes, *words):
        self._notes = notes
        with notes.open("w") as file:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": file}
            super().__init__(["concord", *words], text=True, start_new_session=True, **pipes)

    def line(self):
        return background(self.stdout.readline).result(PATIENCE).strip()

    def notes(self):
        return self._notes.read_text()

    def wait_for(self, condition):
        """Fails as soon as the command has exited."""
        wait_for(lambda: self.poll() is not None or condition())
        assert self.poll() is None, self.notes()

    def finish(self):
        """Lets `SERVER` exit, and checks that no further signal has reached it or its worker."""
        print(file=self.stdin, flush=True)
        assert self.line() == "worker ended by SIGKILL"
        assert self.wait(PATIENCE) == 0, self.notes()

    def __exit__(self, *details):
        kill_group(self.pid)
        super().__exit__(*details)


@pytest.fixture
def start(tmp_path):
    with contextlib.ExitStack() as commands:
        yield lambda *words: commands.enter_context(Command(tmp_path / secrets.token_hex(), *words))


@pytest.fixture
def serve(start):
    """Starts `SERVER` as the instance `a`."""

    def started(url, *options, service="web", ttl="6s"):
        words = ["--endpoints", url, "registry", "register", service, "a", "address", "--ttl", ttl, *options]
        server = start(*words, "--", sys.executable, "-c", SERVER)
        assert server.line() == "started", server.notes()
        return server

    return started


@pytest.fixture
def secured(tmp_path, monkeypatch):
    """A node with authentication. Commands use it with the root token."""
    root = f"sk_concord_{secrets.token_urlsafe(32)}"
    with Node(tmp_path / "node", CONCORD_AUTH_MODE="on", CONCORD_ROOT_TOKEN=root) as node:
        wait_for(node.is_ready)
        monkeypatch.setenv("CONCORD_TOKEN", root)
        monkeypatch.setenv("CONCORD_ENDPOINTS", node.url)
        yield node


def tenant_token(file):
    concord("tenant", "create", "shop")
    file.write_text(concord("token", "create", "--name", "shop", "--role", "tenant_shop"))
    return file


def listed(node, service="web"):
    """Returns the token of each instance, by its name."""
    answer = concord("--endpoints", node.url, "--timeout", "60s", "registry", "list", service, "--output", "json")
    return {one["instance"]: one["token"] for one in json.loads(answer)["instances"]}


def test_a_reload_reaches_only_the_command_and_leaves_its_instance_listed(node, serve):
    server = serve(node.url, "--timeout", "60s")
    before = listed(node)
    server.send_signal(signal.SIGHUP)
    assert server.line() == "SIGHUP"
    assert listed(node) == before != {}
    server.finish()
    assert listed(node) == {}


def test_a_signal_to_end_reaches_the_command_once_and_not_its_workers(node, serve):
    server = serve(node.url)
    server.terminate()
    assert server.line() == "SIGTERM"
    wait_for(lambda: listed(node) == {})
    server.finish()


def test_a_replacement_signals_the_command_and_not_its_workers(node, serve):
    server = serve(node.url, "--grace", f"{PATIENCE}s")
    wait_for(lambda: listed(node))
    node.call("PUT", "/services/web/instances/a", {"value": "successor", "ttl": "10m"})
    assert server.line() == "SIGTERM"
    print(file=server.stdin, flush=True)
    assert server.line() == "worker ended by SIGKILL"
    assert server.wait(PATIENCE) == 3


def test_a_signal_to_end_reaches_the_children_of_a_registered_script(node, start):
    # The shell runs its trap only after its child has ended.
    script = "trap 'exit 0' TERM; sh -c 'echo $$; exec sleep 600'; exit 1"
    shell = start("--endpoints", node.url, "registry", "register", "web", "a", "address", "--", "sh", "-c", script)
    child = int(shell.line())
    shell.terminate()
    assert shell.wait(PATIENCE) == 0 and not is_running(child)


def test_sigwinch_reaches_a_registered_command(node, serve):
    server = serve(node.url)
    server.send_signal(signal.SIGWINCH)
    assert server.line() == "SIGWINCH"
    server.finish()


def test_a_command_that_cannot_run_replaces_nothing(node, serve):
    server = serve(node.url)
    before = wait_for(lambda: listed(node))
    register = ["--endpoints", node.url, "registry", "register", "web", "a", "address"]
    assert attempt(*register, "--", "no-such-program").returncode == 127
    assert listed(node) == before
    server.finish()


def test_a_registered_command_starts_without_a_quorum_and_is_listed_later(cluster, serve):
    for node in cluster[1:]:
        node.kill()
    server = serve(",".join(node.url for node in cluster), "--timeout", "3s")
    for node in cluster[1:]:
        node.start()
    server.wait_for(lambda: listed(cluster[0]))


def test_a_registered_command_outlasts_the_rotation_of_its_token(secured, serve, tmp_path):
    file = tenant_token(tmp_path / "token")
    server = serve(secured.url, "--token-file", file, service="shop#web")
    wait_for(lambda: listed(secured, "shop#web"))
    rotated = concord("token", "rotate", "shop")
    server.wait_for(lambda: listed(secured, "shop#web") == {})
    file.write_text(rotated)
    server.wait_for(lambda: listed(secured, "shop#web"))
    server.finish()


def test_a_registered_command_outlasts_a_spent_quota(node, remote, serve):
    concord("--endpoints", node.url, "tenant", "create", "shop", "--max-keys", "2")
    server = serve(node.url, service="shop#web")
    wait_for(lambda: listed(node, "shop#web"))
    with frozen(server.pid):
        wait_for(lambda: listed(node, "shop#web") == {})
        remote.put_many({"shop:filler": 1, "shop:other": 1})
    wait_for(lambda: "quota" in server.notes())
    remote.delete("shop:filler")
    remote.delete("shop:other")
    server.wait_for(lambda: listed(node, "shop#web"))
    server.finish()


def test_a_registered_command_continues_on_a_copy_of_the_store_from_before_it(node, serve, tmp_path):
    node.kill()
    shutil.copytree(tmp_path / "node", tmp_path / "copy")
    node.start()
    wait_for(node.is_ready)
    # The lease outlasts the restart, by the clock of the command.
    server = serve(node.url, ttl="30s")
    wait_for(lambda: listed(node))
    node.kill()
    shutil.rmtree(tmp_path / "node")
    (tmp_path / "copy").rename(tmp_path / "node")
    node.start()
    wait_for(node.is_ready)
    server.wait_for(lambda: listed(node))
    server.finish()


class PeerRelay(socketserver.ThreadingTCPServer):
    """Carries the connections of peers to one node. After `cut`, it drops all their data."""

    daemon_threads = True

    def __init__(self, target):
        super().__init__(("127.0.0.1", 0), None)
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self._target = ("127.0.0.1", int(target.rpartition(":")[2]))
        self._is_cut = False
        background(self.serve_forever, 0.02)

    def cut(self):
        self._is_cut = True

    def finish_request(self, request, client_address):
        with contextlib.suppress(OSError), socket.create_connection(self._target) as node:
            other = {request: node, node: request}
            while True:
                sender = select.select(other, [], [])[0][0]
                data = sender.recv(1 << 16)
                if not data:
                    return
                if not self._is_cut:
                    other[sender].sendall(data)

    def __exit__(self, *details):
        self.shutdown()
        super().__exit__(*details)


@pytest.fixture
def divisible(tmp_path):
    """Three nodes, and a function after which the others cannot reach the first one. Its clients still can."""
    secret = secrets.token_hex()
    with contextlib.ExitStack() as stack:
        peers = [stack.enter_context(reserved_address()) for _ in range(3)]
        relays = [stack.enter_context(PeerRelay(peer)) for peer in peers]
        seeds = ",".join(relay.address for relay in relays)
        nodes = []
        for number, (peer, relay) in enumerate(zip(peers, relays, strict=True)):
            variables = {"CONCORD_PEERS_SECRET": secret, "CONCORD_PEERS_ADVERTISE": relay.address}
            node = Node(tmp_path / str(number), "--peer", peer, "--seeds", seeds, **variables)
            nodes.append(stack.enter_context(node))
        wait_for(lambda: all(node.is_ready() for node in nodes))

        def cut():
            # A leader needs no connections from the others, so they must elect another one meanwhile.
            with frozen(nodes[0].process.pid):
                relays[0].cut()
                wait_for(lambda: any(node.call("GET", "/status")["role"] == "leader" for node in nodes[1:]))

        yield nodes, cut


def check_that_it_leaves_a_cut_off_node(divisible, start, observer):
    nodes, cut = divisible
    others = [node.url for node in nodes[1:]]
    with concord_kv.connect(others, timeout=PATIENCE) as db:
        registration = db.registry(ttl=PATIENCE).register("web", "a", "before")
        watch = start("--endpoints", ",".join([nodes[0].url, *others]), *observer.split(), "--output", "json")
        watch.wait_for(lambda: "before" in watch.line())
        cut()
        wait_for(lambda: not nodes[0].is_ready())
        registration.update("afterwards")
        watch.wait_for(lambda: "afterwards" in watch.line())


def test_an_eventual_observer_leaves_a_cut_off_node(divisible, start):
    check_that_it_leaves_a_cut_off_node(divisible, start, "registry watch web --consistency eventual")


def test_an_observer_with_a_bound_on_staleness_leaves_a_cut_off_node(divisible, start):
    check_that_it_leaves_a_cut_off_node(divisible, start, "registry watch web --max-staleness 5s")


def test_an_eventual_watch_with_the_first_state_leaves_a_cut_off_node(divisible, start):
    check_that_it_leaves_a_cut_off_node(divisible, start, "watch service:web# --initial --consistency eventual")


def test_prometheus_gets_the_port_beside_an_address(node):
    values = [{"address": "10.0.0.1", "port": 9100}, {"address": "10.0.0.2:80", "port": 9100}, "10.0.0.3:81"]
    for number, value in enumerate(values):
        node.call("PUT", f"/services/web/instances/{number}", {"value": value, "ttl": "10m"})
    with urllib.request.urlopen(f"{node.url}/api/v1/prometheus/targets", timeout=PATIENCE) as answer:
        targets = [target for group in json.load(answer) for target in group["targets"]]
    assert targets == ["10.0.0.1:9100", "10.0.0.2:80", "10.0.0.3:81"]


def test_a_command_reads_the_token_file_of_the_variable_unless_it_has_a_token(secured, tmp_path, monkeypatch):
    monkeypatch.setenv("CONCORD_TOKEN_FILE", str(tenant_token(tmp_path / "token")))
    concord("put", "other:key", "by root")
    monkeypatch.delenv("CONCORD_TOKEN")
    concord("put", "shop:key", "by the tenant")
    assert "forbidden" in attempt("get", "other:key").stderr


def test_a_tenant_finds_its_own_elections(secured, start, tmp_path):
    token = ["--token-file", tenant_token(tmp_path / "token")]
    assert start(*token, "election", "campaign", "shop#leader", "a").line()
    assert "shop#leader" in concord(*token, "election", "list")
