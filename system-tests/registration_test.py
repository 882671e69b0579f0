#!/usr/bin/env python3
"""Runs gunicorn behind nginx with the files of the manual's deploy, and a registered worker of Celery:

system-tests/registration_test.py PROGRAM [--only STEP ...]
"""

import argparse
import collections
import contextlib
import json
import os
import pathlib
import re
import secrets
import shutil
import signal
import subprocess
import sys
import threading
import time

from checked_load import call, wait
from discovery_test import NGINX, Site, free_port, get
from systemctl import Unit, family_of, living_processes, send

TESTS = pathlib.Path(__file__).resolve().parent
PAGE = TESTS.parent / "docs/guide/discovery-deploy.md"
PACKAGES = ["celery==5.7.0", "gunicorn==27.0.1", "httptools==0.9.0"]
# The default of `registry register`, which renews after each third of it.
TTL_S = 10
OUTAGE_S = 60
CLIENTS = 3
APPLICATION = """import pathlib, time

time.sleep({start_s})
pathlib.Path("loaded").touch()

def app(environ, start_response):
    start_response("200 OK", [("Content-Type", "text/plain")])
    return [b"{text}"]
"""
COUNTING = """import pathlib

def app(environ, start_response):
    if environ["PATH_INFO"] != "/health":
        with open("requests", "a") as requests:
            requests.write(".")
    start_response("503 Service Unavailable" if pathlib.Path("sick").exists() else "200 OK", [])
    return [pathlib.Path.cwd().name.encode()]
"""
REDIRECTING = """import pathlib

pathlib.Path("loaded").touch()

def app(environ, start_response):
    if environ["PATH_INFO"] == "/health":
        start_response("301 Moved Permanently", [("Location", "/health/")])
    else:
        start_response("500 Internal Server Error", [])
    return []
"""
TASKS = """import pathlib, time
import celery, concord_kv.celery

app = celery.Celery(broker="concord://")

@app.task(name="work")
def work():
    pathlib.Path("started").touch()
    while not pathlib.Path("may-finish").exists():
        time.sleep(0.05)
    pathlib.Path("finished").touch()
"""


class Deployment(Site):
    """Three nodes with authentication, nginx, and the units of the page. `port` is that of the present release."""

    def __init__(self, program):
        super().__init__(program)
        self.nodes = [f"127.0.0.1:{free_port()}" for _ in range(3)]
        self.peers = [f"127.0.0.1:{free_port()}" for _ in range(3)]
        self.secret = secrets.token_hex()
        self.port = free_port()
        self.substitutes = {
            "10.0.0.1:4000,10.0.0.2:4000,10.0.0.3:4000": ",".join(self.nodes),
            "10.0.0.7": "127.0.0.1",
            "listen 80;": f"listen {self.proxy};",
            "127.0.0.1:8001": f"127.0.0.1:{free_port()}",
            "/usr/local/bin": str(self.work / "bin"),
            "/etc/nginx": str(self.work),
            "/etc/web": str(self.work),
            "/srv/web": str(self.work),
            "chown web": f"chown {os.getuid()}",
        }
        self.variables["CONCORD_ENDPOINTS"] = ",".join(self.nodes)
        self.variables["CONCORD_TOKEN"] = f"sk_concord_{secrets.token_urlsafe(32)}"

    def block(self, containing):
        """Returns the one example of the page with this text, with the test's addresses and directory."""
        blocks = re.findall(r"^```\w+\n(.*?)^```", PAGE.read_text(), re.MULTILINE | re.DOTALL)
        [text] = [block for block in blocks if containing in block]
        return re.sub("|".join(map(re.escape, self.substitutes)), lambda found: self.substitutes[found[0]], text)

    def run(self, script):
        options = {"cwd": self.work, "env": self.variables, "text": True, "timeout": 180}
        return subprocess.check_output(["sh", "-ec", script], **options)

    def install(self):
        pip = [self.work / "venv/bin/pip", "install", "--quiet", "--disable-pip-version-check"]
        subprocess.run([sys.executable, "-m", "venv", self.work / "venv"], check=True)
        subprocess.run([*pip, *PACKAGES], check=True)
        files = {
            "bin/systemctl": f'#!/bin/sh\nexec {sys.executable} {TESTS}/systemctl.py {self.work} "$@"\n',
            "environment": self.block("CONCORD_ENDPOINTS="),
            "web@.service": self.block("ExecReload"),
            "web-upstreams.service": self.block("--service web"),
            "deploy.sh": self.block("Usage: deploy.sh"),
            "upstreams.py": self.block("import ipaddress"),
            "nginx.conf": NGINX % self.block("upstream web"),
        }
        for name, text in files.items():
            (self.work / name).write_text(text)
        (self.work / "bin/systemctl").chmod(0o755)

    def install_release(self, port, text, start_s=0):
        folder = self.work / str(port)
        if not folder.exists():
            folder.mkdir()
            (folder / "venv").symlink_to(self.work / "venv")
        (folder / "app.py").write_text(APPLICATION.format(text=text, start_s=start_s))

    def start_nodes(self, numbers):
        variables = f"CONCORD_AUTH_MODE=on CONCORD_ROOT_TOKEN=$CONCORD_TOKEN CONCORD_PEERS_SECRET={self.secret}"
        for number in numbers:
            addresses = f"--http {self.nodes[number]} --peer {self.peers[number]} --seeds {','.join(self.peers)}"
            self.start(f"node-{number}", f"{variables} concord start --data-dir node-{number} {addresses}")
        wait("all nodes are ready", lambda: all(call(node, "GET", "/ready") for node in self.nodes))

    def begin(self):
        self.install()
        self.start_nodes(range(3))
        self.run(self.block("role create"))
        self.start("nginx", "nginx")
        wait("nginx starts without a list", lambda: get(f"http://{self.proxy}/")[0] == 502)
        self.install_release(self.port, "first")
        self.run(self.block("enable --now web-upstreams").replace("8081", str(self.port)))
        self.expect_answers("first")

    def end(self):
        for file in self.work.glob("web*.pid"):
            send(self.unit(file.stem).processes(), signal.SIGKILL)
        for name in list(self.processes):
            self.kill(name)

    def unit(self, name):
        return Unit(self.work, name)

    def deploy(self, script, port):
        """Returns the exit code of the script. nginx must not get the new release before that can answer."""

        def has_ended():
            is_early = port in self.upstreams() and not (self.work / f"{port}/loaded").exists()
            assert not is_early, "a release that does not answer is listed"
            return self.processes["deploy"].poll() is not None

        self.start("deploy", script)
        wait("the deploy has ended", has_ended)
        return self.processes.pop("deploy").returncode

    def listed(self, service="web"):
        """Returns the token of each instance, by its value. An instance that has left and returned has a new one."""
        answer = json.loads(self.run(f"concord registry list {service} --output json"))
        return {one["value"]: one["token"] for one in answer["instances"]}

    def operate(self, containing, port):
        """Runs an example of the maintenance for an instance, with the operator's token."""
        script = self.block(containing).replace("host-7-8081", f"host-{port}").replace("8081", str(port))
        return self.run(f"unset CONCORD_TOKEN; export CONCORD_TOKEN_FILE=operator-token\n{script}")

    def status(self, port):
        answer = json.loads(self.run("concord registry list web --states --output json"))
        return next(one for one in answer["instances"] if one["instance"] == f"host-{port}")

    def requests_of(self, port):
        return (self.work / f"{port}/requests").stat().st_size

    def kill_leader(self):
        """Returns its number."""

        def leads(node):
            status = call(node, "GET", "/status", token=self.variables["CONCORD_TOKEN"])
            return status and status["role"] == "leader"

        [leader] = wait("a node leads", lambda: [number for number, node in enumerate(self.nodes) if leads(node)])
        self.kill(f"node-{leader}")
        return leader

    @contextlib.contextmanager
    def reloading(self, *ports):
        """Waits after the block until nginx has these instances, and no worker with the former list."""
        processes = family_of(self.processes["nginx"].pid)
        workers = {pid for pid in processes if b"nginx: worker" in pathlib.Path(f"/proc/{pid}/cmdline").read_bytes()}
        assert workers, "nginx has no worker"
        yield
        self.expect_upstreams(*ports)
        wait("nginx's former workers have ended", lambda: workers.isdisjoint(living_processes()))

    def expect_answers(self, *texts):
        answers = {(200, text) for text in texts}
        wait(f"nginx serves {texts}", lambda: {get(f"http://{self.proxy}/") for _ in range(12)} == answers)

    def expect_upstreams(self, *ports):
        wait(f"nginx's file has {ports}", lambda: self.upstreams() == sorted(ports))

    @contextlib.contextmanager
    def steady_requests(self):
        """Sends GETs through nginx, each on a new connection. None of them may fail."""
        stopped = threading.Event()
        statuses = []

        def request():
            while not stopped.wait(0.02):
                statuses.append(get(f"http://{self.proxy}/", timeout=30)[0])

        clients = [threading.Thread(target=request) for _ in range(CLIENTS)]
        for client in clients:
            client.start()
        try:
            wait("the first request has its answer", lambda: statuses)
            yield statuses
        finally:
            stopped.set()
            for client in clients:
                client.join()
            print(f"  requests by status: {dict(collections.Counter(statuses))}", flush=True)
        assert set(statuses) == {200}, "requests have failed"

    @contextlib.contextmanager
    def undisturbed(self):
        """Checks that the present release answers all the time, in one process and under one registration."""
        unit = self.unit(f"web@{self.port}")
        main = unit.processes()[0]
        address = f"127.0.0.1:{self.port}"
        token = self.listed()[address]
        with self.steady_requests():
            yield
            # An instance that is no longer renewed would expire in this time.
            time.sleep(TTL_S + 2)
        assert unit.processes()[:1] == [main], "the unit has ended"
        assert self.listed().get(address) == token, "the instance has left the list"


def check_reload(site):
    with site.undisturbed():
        site.install_release(site.port, "reloaded", start_s=3)
        site.run(site.block("systemctl reload").replace("8082", str(site.port)))
        site.expect_answers("reloaded")


def check_deploy(site):
    old = site.port
    site.port = free_port()
    site.install_release(site.port, "second", start_s=3)
    with site.steady_requests():
        assert site.deploy(site.block("sh deploy.sh").replace("8081 8082", f"{old} {site.port}"), site.port) == 0
        site.expect_upstreams(site.port)
        site.expect_answers("second")
    assert get(f"http://127.0.0.1:{old}/")[0] is None, "the old release still runs"


def check_broken_deploy(site):
    port = free_port()
    site.install_release(port, "never", start_s=3600)
    # The script would wait for a minute.
    (site.work / "hasty.sh").write_text(site.block("Usage: deploy.sh").replace("+ 60", "+ 8"))
    # This worker cannot end in order, so gunicorn would wait for it.
    (site.work / f"{port}/gunicorn.conf.py").write_text("graceful_timeout = 1\n")
    with site.undisturbed():
        assert site.deploy(f"sh hasty.sh {site.port} {port}", port) == 1
    assert site.unit(f"web@{port}").processes() == []


def check_redirecting_deploy(site):
    port = free_port()
    site.install_release(port, "never")
    (site.work / f"{port}/app.py").write_text(REDIRECTING)
    (site.work / "hasty.sh").write_text(site.block("Usage: deploy.sh").replace("+ 60", "+ 8"))
    with site.undisturbed():
        assert site.deploy(f"sh hasty.sh {site.port} {port}", port) == 1


def check_rotation(site):
    with site.undisturbed():
        site.run(site.block("token rotate").replace("--grace 10m", "--grace 2s"))
    with site.undisturbed():
        site.run("concord token rotate web-instance > token.new")
        # Without a grace, at least one renewal is refused in this time.
        time.sleep(TTL_S / 3 + 0.5)
        site.run("mv token.new instance-token")


def expect_no_requests(site, statuses, port, count):
    """Lets the clients send 100 further requests, after which the instance must still have had `count`."""
    sent = len(statuses)
    wait("the clients send further requests", lambda: len(statuses) > sent + 100)
    assert site.requests_of(port) == count, f"the instance at {port} has got a request"


def maintain(site, statuses, port, others):
    unit = site.unit(f"web@{port}")
    main = unit.processes()[0]
    with site.reloading(*others):
        site.operate("registry drain", port)
        assert f"127.0.0.1:{port}" not in site.listed()
    count = site.requests_of(port)
    expect_no_requests(site, statuses, port, count)
    assert unit.processes()[0] == main and get(f"http://127.0.0.1:{port}/health")[0] == 200, "the drain has ended it"

    site.operate("systemctl restart", port)
    assert unit.processes()[0] != main
    wait("the server answers again", lambda: get(f"http://127.0.0.1:{port}/health")[0] == 200)
    wait("its check passes", lambda: [site.status(port)[name] for name in ("state", "cause")] == ["drained", None])
    assert re.search(rf"host-{port} +drained .* kernel update", site.operate("list web --states", port))
    expect_no_requests(site, statuses, port, count)

    with site.reloading(port, *others):
        site.operate("registry undrain", port)
    wait("it gets requests again", lambda: site.requests_of(port) > count)


def sicken(site, statuses, port, others):
    with site.reloading(*others):
        (site.work / f"{port}/sick").touch()
        leader = site.kill_leader()
    status = site.status(port)
    assert status["state"] == "failing" and "status 503" in status["cause"] and status["since"], status
    assert re.search(r"^ *web +2 +1 +0 +0$", site.run("concord registry list"), re.MULTILINE)
    expect_no_requests(site, statuses, port, site.requests_of(port))
    site.start_nodes([leader])
    with site.reloading(port, *others):
        (site.work / f"{port}/sick").unlink()


def check_maintenance(site):
    ports = [free_port() for _ in range(3)]
    for port in ports:
        site.install_release(port, "")
        (site.work / f"{port}/app.py").write_text(COUNTING)
    units = " ".join(f"web@{port}" for port in ports)
    site.run(f"systemctl enable --now {units}")
    site.expect_upstreams(site.port, *ports)
    with site.reloading(*ports):
        site.run(f"systemctl disable --now web@{site.port}")
    site.expect_answers(*map(str, ports))
    first, second, third = ports
    with site.steady_requests() as statuses:
        maintain(site, statuses, first, [second, third])
        leader = site.kill_leader()
        maintain(site, statuses, second, [first, third])
        site.start_nodes([leader])
        sicken(site, statuses, first, [second, third])
        maintain(site, statuses, third, [first, second])
    site.run(f"systemctl enable --now web@{site.port}; systemctl disable --now {units}")
    site.expect_upstreams(site.port)
    wait("nginx serves again", lambda: get(f"http://{site.proxy}/")[0] == 200)


def check_outage(site):
    port = free_port()
    site.install_release(port, "late")
    with site.undisturbed():
        site.kill("node-0")
        site.kill("node-1")
        end = time.monotonic() + OUTAGE_S
        site.run("systemctl disable --now web-upstreams")
        (site.work / "web-servers.conf").rename(site.work / "former-servers")
        (site.work / "instances.json").unlink()
        site.run(f"systemctl enable --now web-upstreams web@{port}")
        site.expect_upstreams(site.port)
        wait("a server starts without a quorum", lambda: get(f"http://127.0.0.1:{port}/") == (200, "late"))
        time.sleep(max(end - time.monotonic(), 0))
        site.start_nodes([0, 1])
        site.expect_upstreams(site.port, port)
        site.run(f"systemctl disable --now web@{port}")
        site.expect_upstreams(site.port)


def check_pause(site):
    unit = site.unit(f"web@{site.port}")
    processes = unit.processes()
    # The arguments of `concord` name gunicorn too.
    server = [pid for pid in processes if "python" in os.readlink(f"/proc/{pid}/exe")]
    assert len(server) == 3, "gunicorn runs with two workers"
    send(server, signal.SIGSTOP)
    began = time.monotonic()
    try:
        site.expect_upstreams()
        print(f"  the paused server has left the list after {time.monotonic() - began:.1f} s", flush=True)
    finally:
        send(server, signal.SIGCONT)
    site.expect_upstreams(site.port)
    wait("nginx serves again", lambda: get(f"http://{site.proxy}/")[0] == 200)
    assert {processes[0], server[0]} <= set(unit.processes()), "the check has ended the server"


def check_celery(site):
    (site.work / "tasks.py").write_text(TASKS)
    celery = f"env PYTHONPATH={TESTS.parent}/python/src venv/bin/celery -A tasks"
    worker = f"{celery} worker --concurrency 2 --without-mingle"
    site.start("celery", f"exec concord registry register jobs a worker -- {worker}")
    site.run(f"{celery} call work")
    wait("the task runs", (site.work / "started").exists)
    assert list(site.listed("jobs")) == ["worker"]
    site.processes["celery"].terminate()
    log = site.work / "celery.log"
    wait("the worker has its signal", lambda: "Warm shutdown" in log.read_text())
    assert site.listed("jobs") == {}
    # The task outlasts the default of `--grace`, which must not apply while the command runs.
    time.sleep(7)
    (site.work / "may-finish").touch()
    assert site.processes["celery"].wait(90) == 0
    assert (site.work / "finished").exists(), "the task is lost"
    assert "WorkerLostError" not in log.read_text()


STEPS = {
    "reload": check_reload,
    "deploy": check_deploy,
    "broken-deploy": check_broken_deploy,
    "redirecting-deploy": check_redirecting_deploy,
    "rotation": check_rotation,
    "maintenance": check_maintenance,
    "outage": check_outage,
    "pause": check_pause,
    "celery": check_celery,
}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--only", nargs="+", choices=STEPS, metavar="STEP", help=f"one of {', '.join(STEPS)}")
    options = parser.parse_args()
    site = Deployment(options.program)
    try:
        site.begin()
        for name in options.only or STEPS:
            print(name, flush=True)
            STEPS[name](site)
    except BaseException:
        print(f"the logs are in {site.work}", file=sys.stderr)
        raise
    finally:
        site.end()
    shutil.rmtree(site.work)
    print("all steps have passed")


if __name__ == "__main__":
    main()
