#!/usr/bin/env python3
"""Takes settings from a file to nginx, gunicorn and other readers, with the commands of "Manage configuration":

system-tests/configuration_test.py PROGRAM [--only STEP ...] [--rounds N]
"""

import argparse
import concurrent.futures
import functools
import http.server
import os
import pathlib
import random
import re
import secrets
import shutil
import signal
import subprocess
import sys
import threading
import time
import tomllib

from checked_load import call, wait
from discovery_test import NGINX, Site, free_port, get
from systemctl import Unit, family_of, send

TESTS = pathlib.Path(__file__).resolve().parent
PAGE = TESTS.parent / "docs/guide/configuration.md"
PACKAGES = ["gunicorn==27.0.1", "httptools==0.9.0"]
BACKENDS = 7
# More than a batch of an import. Their names sort between `host` and `port`.
KEYS_BETWEEN = 600
MIRRORS = {"mirror-file": "concord mirror /etc/web", "mirror-nginx": "concord mirror /etc/nginx"}
# The exit codes of an import that a lost node explains. After an unknown outcome, its plan can be outdated.
RETRIED = (5, 7, 8)
APPLICATION = """import os

def app(environ, start_response):
    start_response("200 OK", [("Content-Type", "text/plain")])
    return ["{API_HOST}:{API_PORT} {API_PASSWORD} {GREETING}".format_map(os.environ).encode()]
"""


class Backend(http.server.BaseHTTPRequestHandler):
    """Answers with its own address."""

    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write("{}:{}".format(*self.server.server_address).encode())

    def log_message(self, *_):
        pass


def start_backends():
    """Returns addresses that each have their own host and port. So nginx reaches none with a mixed pair."""
    servers = []
    for number in range(BACKENDS):
        servers.append(http.server.ThreadingHTTPServer((f"127.0.0.{number + 2}", free_port()), Backend))
        threading.Thread(target=servers[-1].serve_forever, daemon=True).start()
    return ["{}:{}".format(*server.server_address) for server in servers]


class Reader(threading.Thread):
    """Reads an address again and again, and keeps each result that differs from the one before."""

    def __init__(self, read, interval_s):
        super().__init__(daemon=True)
        self.read = read
        self.interval_s = interval_s
        self.stopped = threading.Event()
        self.seen = []
        self.reads = 0
        self.start()

    def run(self):
        while not self.stopped.wait(self.interval_s):
            try:
                result = self.read()
            except Exception as error:
                result = repr(error)
            if self.seen[-1:] != [result]:
                self.seen.append(result)
            self.reads += 1


def text_at(address):
    status, text = get(f"http://{address}/", timeout=30)
    return text if status == 200 else f"status {status}"


class Team(Site):
    """Three nodes with authentication, and all that the page sets up. Commands have the token `web` by default."""

    def __init__(self, program, rounds):
        super().__init__(program)
        self.rounds = rounds
        self.nodes = [f"127.0.0.1:{free_port()}" for _ in range(3)]
        self.peers = [f"127.0.0.1:{free_port()}" for _ in range(3)]
        self.secret = secrets.token_hex()
        self.web = f"127.0.0.1:{free_port()}"
        self.live = f"127.0.0.1:{free_port()}"
        self.addresses = start_backends()
        # What a reader may see.
        self.stored = set(self.addresses)
        self.versions = 0
        # What the file in git has.
        self.address = None
        self.readers = {}
        self.substitutes = {
            "10.0.0.1:4000,10.0.0.2:4000,10.0.0.3:4000": ",".join(self.nodes),
            "listen 80;": f"listen {self.proxy};",
            "127.0.0.1:8000": self.web,
            "/usr/local/bin": str(self.work / "bin"),
            "/etc/nginx": str(self.work),
            "/etc/web": str(self.work),
            "/srv/web": str(self.work),
            "/var/cache/web": str(self.work / "cache"),
            "chown web": f"chown {os.getuid()}",
            "install -o web": f"install -o {os.getuid()}",
        }
        # gunicorn keeps a socket there.
        self.variables["HOME"] = str(self.work)
        self.variables.update(line.split("=", 1) for line in self.block("CONCORD_ENDPOINTS=").splitlines())

    def block(self, containing):
        """Returns the one example of the page with this text, with the test's addresses and directory."""
        blocks = re.findall(r"^```[\w,]+\n(.*?)^```", PAGE.read_text(), re.MULTILINE | re.DOTALL)
        [text] = [block for block in blocks if containing in block]
        return re.sub("|".join(map(re.escape, self.substitutes)), lambda found: self.substitutes[found[0]], text)

    def run(self, script, token=None, codes=(0,)):
        secret = {"CONCORD_TOKEN": (self.work / f"{token}.token").read_text().strip()} if token else {}
        options = {"cwd": self.work, "env": self.variables | secret, "text": True, "timeout": 180}
        result = subprocess.run(["sh", "-ec", script], capture_output=True, **options)
        assert result.returncode in codes, f"{script}\nexit code {result.returncode}: {result.stderr}"
        return result

    def install(self):
        subprocess.run([sys.executable, "-m", "venv", self.work / "venv"], check=True)
        pip = [self.work / "venv/bin/pip", "install", "--quiet", "--disable-pip-version-check"]
        subprocess.run([*pip, *PACKAGES], check=True)
        files = {
            "bin/systemctl": f'#!/bin/sh\nexec {sys.executable} {TESTS}/systemctl.py {self.work} "$@"\n',
            "root.token": f"sk_concord_{secrets.token_urlsafe(32)}",
            "password.txt": "sesame\n",
            "settings/web.yaml": "greeting: hello\n",
            "environment": self.block("CONCORD_ENDPOINTS="),
            "web.service": self.block("[Service]"),
            "app.py": APPLICATION,
            "live.py": self.block("import concord_kv"),
            "nginx.conf": NGINX % self.block("upstream api"),
            "reload-api.sh": self.block("nginx -s reload"),
        }
        (self.work / "settings").mkdir()
        (self.work / "cache").mkdir()
        for name, text in files.items():
            (self.work / name).write_text(text)
        (self.work / "bin/systemctl").chmod(0o755)

    def start_nodes(self, numbers):
        variables = f"CONCORD_AUTH_MODE=on CONCORD_ROOT_TOKEN=$(cat root.token) CONCORD_PEERS_SECRET={self.secret}"
        for number in numbers:
            addresses = f"--http {self.nodes[number]} --peer {self.peers[number]} --seeds {','.join(self.peers)}"
            self.start(f"node-{number}", f"{variables} concord start --data-dir node-{number} {addresses}")
        wait("all nodes are ready", lambda: all(call(node, "GET", "/ready") for node in self.nodes))

    def start_mirror(self, name):
        self.start(name, "exec " + self.block(MIRRORS[name]))

    def kill(self, name):
        """Like systemd, this also kills what has left the process group."""
        family = family_of(self.processes[name].pid)
        super().kill(name)
        send(family, signal.SIGKILL)

    def begin(self):
        self.install()
        self.start_nodes(range(3))
        for containing in ["role create", "--keep 90d", "password.txt"]:
            self.run(self.block(containing), "root")
        self.change()
        self.run(self.for_web("--to-prefix prod/infra/ --prune --dry-run", "prod"), "review")
        self.run(self.for_web("--confirm", "prod"), "apply")

        self.run("systemctl enable --now web")
        self.expect_variables(self.address)
        self.start("nginx", "nginx")
        wait("nginx starts without an address", lambda: text_at(self.proxy) == "status 502")
        self.run(self.block("install -o"))
        for name in MIRRORS:
            self.start_mirror(name)
        [gunicorn] = re.findall(r"`(gunicorn .*?)`", PAGE.read_text())
        self.start("live", f"PYTHONPATH={TESTS.parent}/python/src venv/bin/{gunicorn} --bind {self.live}")
        wait("the file is written", (self.work / "settings.toml").read_text)
        wait("nginx and gunicorn answer", lambda: text_at(self.proxy) == text_at(self.live) == self.address)
        # The workers from before the first reload accept connections for a moment, and have no address.
        wait("nginx has only new workers", lambda: len(family_of(int((self.work / "nginx.pid").read_text()))) == 2)
        self.readers = {
            "file": Reader(self.read_file, 0.02),
            "run": Reader(self.read_variables, 0.3),
            "gunicorn": Reader(lambda: text_at(self.live), 0.02),
            "nginx": Reader(lambda: text_at(self.proxy), 0.02),
        }
        self.expect_everywhere()

    def end(self):
        for reader in self.readers.values():
            reader.stopped.set()
            reader.join()
        if (self.work / "web.pid").exists():
            send(Unit(self.work, "web").processes(), signal.SIGKILL)
        for name in list(self.processes):
            self.kill(name)

    def read_file(self):
        return "{host}:{port}".format_map(tomllib.loads((self.work / "settings.toml").read_text())["api"])

    def read_variables(self):
        """Starts a program behind the entry point of the container, which has a cache of its own."""
        [entry] = re.findall(r"entrypoint: (.*)", self.block("entrypoint:").replace("/settings", "/container"))
        return ":".join(self.run(f"{entry} printenv API_HOST API_PORT").stdout.split())

    def for_web(self, containing, environment):
        """Returns an example of the page for the other file."""
        return self.block(containing).replace("prod.yaml", "web.yaml").replace("prod/infra/", f"{environment}/web/")

    def edit(self):
        """Writes the next address into the file in git."""
        self.versions += 1
        self.address = self.addresses[self.versions % BACKENDS]
        host, port = self.address.split(":")
        between = "".join(f"\n  key{number}: {self.versions}" for number in range(KEYS_BETWEEN))
        text = self.block("host: 10.0.0.8").replace("9000", port).replace("10.0.0.8", host + between)
        (self.work / "settings/prod.yaml").write_text(text)

    def review(self, codes=(0,)):
        return self.run(self.block("--to-prefix prod/infra/ --prune --dry-run"), "review", codes)

    def apply(self, codes=(0,)):
        return self.run(self.block("--confirm"), "apply", codes)

    def change(self):
        self.edit()
        self.review()
        return self.apply()

    def check_readers(self):
        for name, reader in self.readers.items():
            wrong = set(reader.seen) - self.stored
            assert not wrong, f"the reader {name} has seen {wrong}"

    def expect_everywhere(self):
        """Waits until each reader has the address of the file in git, in a read that begins after this call."""

        def has_address(reader, reads):
            self.check_readers()
            return reader.reads >= reads + 2 and reader.seen[-1] == self.address

        for name, reader, reads in [(name, reader, reader.reads) for name, reader in self.readers.items()]:
            wait(f"the reader {name} has {self.address}", functools.partial(has_address, reader, reads))

    def expect_variables(self, address):
        wait(f"the unit has {address}", lambda: text_at(self.web).startswith(f"{address} sesame hello"))

    def log(self, name):
        return (self.work / f"{name}.log").read_text()


def check_tokens(team):
    files = [team.work / name for name in ["review.token", "apply.token", "token"]]
    before = [file.read_text() for file in files]
    team.run("set +e\n" + team.block("role create"), "root")
    assert [file.read_text() for file in files] == before, "a second run has changed a token file"


def check_review(team):
    # The temporary store goes into the test's directory.
    rehearsal = f"unset CONCORD_TOKEN_FILE; export TMPDIR={team.work}\n" + team.block("mktemp")
    (team.work / "settings/prod.yaml").write_text("api: 1\napi/port: 2\n")
    team.run(rehearsal, codes=[4])
    team.edit()
    team.run(rehearsal)
    shown = team.review().stdout
    assert all(part in shown for part in team.address.split(":")), "the review lacks the new values"
    team.run(team.block("--confirm"), "review", codes=[6])
    team.run("concord put prod/infra/hotfix yes", "apply")
    team.apply(codes=[5])
    assert "- hotfix" in team.review().stdout
    team.apply()
    team.run("concord get prod/infra/hotfix", codes=[3])
    team.run("concord get secrets/prod/web/api/password", "apply", codes=[6])
    team.run("concord put prod/web/greeting no", codes=[6])
    team.expect_everywhere()


def check_promotion(team):
    promote = team.block("--prefix staging/web/")
    (team.work / "settings/web.yaml").write_text("greeting: hello again\n")
    team.run(promote, "review", codes=[1])
    team.run(team.for_web("--to-prefix prod/infra/ --prune --dry-run", "staging"), "review")
    team.run(team.for_web("--confirm", "staging"), "apply")
    team.run(promote, "review")
    team.run(team.for_web("--confirm", "prod"), "apply")
    wait("the file has the setting", lambda: "hello again" in (team.work / "settings.toml").read_text())


def check_undo(team):
    earlier = team.address
    [revision] = re.findall(r"at revision (\d+)", team.change().stderr)
    team.expect_everywhere()
    listed = team.run(team.block("concord revert").replace("12", revision), "apply").stdout
    assert revision in listed.splitlines()[1].split(), "the import is not the newest change"
    team.address = earlier
    team.expect_everywhere()


def check_restart(team):
    restart = team.block("concord lock")
    team.run(restart)
    earlier = team.address
    reloads = team.log("web").count("Booting worker")
    team.change()
    team.expect_everywhere()
    wait("the mirror has reloaded the unit", lambda: team.log("web").count("Booting worker") > reloads)

    team.start("other-machine", "concord lock restart-web -- sh -c 'touch held; until [ -e done ]; do sleep 0.1; done'")
    wait("another machine restarts", (team.work / "held").exists)
    team.start("restart", restart)
    wait("this machine waits", lambda: team.run("concord scan 'lock:restart-web#'").stdout.count("lock:") == 2)
    team.expect_variables(earlier)
    (team.work / "done").touch()
    assert team.processes["restart"].wait(90) == 0
    assert text_at(team.web).startswith(team.address), "the lock was released before the unit answered"


def check_bad_value(team):
    port = team.address.partition(":")[2]
    # The other readers deliver this value, as they should.
    team.stored.add(f"{team.address};down")
    noted = len(team.log("mirror-nginx"))
    team.run(f"concord put prod/infra/api/port '{port};down'", "apply")
    wait("the failure is reported", lambda: "failed" in team.log("mirror-nginx")[noted:])
    assert (team.work / "api-server.conf").read_text() == f"server {team.address};\n"
    team.change()
    team.expect_everywhere()


def check_kills(team):
    stopped = threading.Event()
    applied = []

    def import_all_the_time():
        while not stopped.wait(0.2):
            team.edit()
            if team.review((0, *RETRIED)).returncode == 0 and team.apply((0, *RETRIED)).returncode == 0:
                applied.append(team.address)

    def wait_for_imports(count):
        goal = len(applied) + count
        wait("imports succeed", lambda: len(applied) >= goal or (imports.done() and imports.result()))
        team.check_readers()

    changes = {name: len(reader.seen) for name, reader in team.readers.items()}
    with concurrent.futures.ThreadPoolExecutor() as threads:
        imports = threads.submit(import_all_the_time)
        try:
            for victim in ["node-0", "mirror-file", "node-1", "mirror-nginx", "node-2"] * team.rounds:
                # The kill hits any phase of an import.
                time.sleep(random.random())
                team.kill(victim)
                wait_for_imports(2)
                if victim in MIRRORS:
                    team.start_mirror(victim)
                else:
                    team.start_nodes([int(victim[-1])])
                wait_for_imports(2)
        finally:
            stopped.set()
        imports.result()
    team.change()
    team.expect_everywhere()
    changes = {name: len(reader.seen) - changes[name] for name, reader in team.readers.items()}
    print(f"  {len(applied)} imports; changes that each reader has seen: {changes}", flush=True)
    assert min(changes.values()) >= 5 * team.rounds, "a reader has hardly followed"


def check_outage(team):
    team.run("systemctl restart web")
    team.expect_variables(team.address)
    for number in range(3):
        team.kill(f"node-{number}")
    for name in MIRRORS:
        team.kill(name)
        team.start_mirror(name)
    team.run("systemctl restart web")
    team.expect_variables(team.address)
    assert "come from the cache" in team.log("web")
    team.expect_everywhere()
    team.start_nodes(range(3))
    team.change()
    team.expect_everywhere()


STEPS = {
    "tokens": check_tokens,
    "review": check_review,
    "promotion": check_promotion,
    "undo": check_undo,
    "restart": check_restart,
    "bad-value": check_bad_value,
    "kills": check_kills,
    "outage": check_outage,
}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--only", nargs="+", choices=STEPS, metavar="STEP", help=f"one of {', '.join(STEPS)}")
    parser.add_argument("--rounds", type=int, default=3, help="how often each node and each mirror is killed")
    options = parser.parse_args()
    team = Team(options.program, options.rounds)
    try:
        team.begin()
        for name in options.only or STEPS:
            print(name, flush=True)
            STEPS[name](team)
        team.check_readers()
    except BaseException:
        print(f"the logs are in {team.work}", file=sys.stderr)
        raise
    finally:
        team.end()
    shutil.rmtree(team.work)
    print(f"all steps have passed; reads: { {name: reader.reads for name, reader in team.readers.items()} }")


if __name__ == "__main__":
    main()
