#!/usr/bin/env python3
"""Runs the tasks of an operator's year against etcd and against Concord, and compares the outcomes.

Usage: year.py ETCD_DIRECTORY CONCORD

ETCD_DIRECTORY has etcd, etcdctl and etcdutl of release 3.5 or later. All members listen at free ports of 127.0.0.1.
The script exits with 1 if an outcome differs and KNOWN does not list it. It then keeps the directories and logs.
"""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

TIMEOUT_S = 90
QUOTA_BYTES = 4 << 20

# The outcomes of etcd and of Concord that differ on purpose. docs/guide/etcd.md has the reasons.
KNOWN = {
    "a member starts without its disk": ("exits", "serves"),
    "write before the alarm is disarmed": ("mvcc: database space exceeded", "OK"),
}


def free_urls(count):
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    urls = [f"http://127.0.0.1:{one.getsockname()[1]}" for one in sockets]
    for one in sockets:
        one.close()
    return urls


def eventually(attempt):
    """Returns the first true result of `attempt`, or None after the timeout."""
    end = time.monotonic() + TIMEOUT_S
    while time.monotonic() < end:
        if result := attempt():
            return result
        time.sleep(0.5)
    return None


class Cluster:
    """Members of one program, and the outcomes of the operator's commands."""

    def __init__(self, tools, program, directory):
        self.tools, self.program, self.directory = tools, program, directory
        urls = free_urls(8)
        self.client, self.peer = dict(zip("abcd", urls, strict=False)), dict(zip("abcd", urls[4:], strict=False))
        self.running, self.outcomes, self.root = {}, {}, ""
        self.environment = {name: text for name, text in os.environ.items() if not name.startswith(("ETCD", "CONCORD"))}
        directory.mkdir()

    def initial(self, name, members, token="first"):
        return [
            "--initial-cluster=" + ",".join(f"{member}={self.peer[member]}" for member in members),
            f"--initial-advertise-peer-urls={self.peer[name]}",
            f"--initial-cluster-token={token}",
        ]

    def start(self, name, *flags):
        command = [
            *self.program,
            f"--name={name}",
            f"--data-dir={self.directory / name}",
            f"--listen-client-urls={self.client[name]}",
            f"--advertise-client-urls={self.client[name]}",
            f"--listen-peer-urls={self.peer[name]}",
            f"--quota-backend-bytes={QUOTA_BYTES}",
            *flags,
        ]
        with open(self.directory / f"{name}.log", "ab") as log:
            self.running[name] = subprocess.Popen(command, stdout=log, stderr=log, env=self.environment)

    def kill(self, names, wipe=False):
        for name in names:
            if process := self.running.pop(name, None):
                process.kill()
                process.wait()
            if wipe:
                shutil.rmtree(self.directory / name, ignore_errors=True)

    def tool(self, name, *arguments, text=""):
        """Returns whether a tool has succeeded, and its output or the server's error."""
        command = [self.tools / name, *arguments]
        done = subprocess.run(command, input=text, text=True, capture_output=True, env=self.environment)
        if done.returncode == 0:
            return True, done.stdout.strip()
        errors = re.findall(r"^Error: .*?etcdserver: (.*)", done.stderr, re.MULTILINE)
        return False, errors[-1] if errors else "fails"

    def ctl(self, line, at="a", user=None, text="", timeout_s=20):
        flags = [f"--endpoints={self.client[at]}", f"--user={self.root if user is None else user}"]
        flags += [f"--dial-timeout={timeout_s}s", f"--command-timeout={timeout_s}s"]
        return self.tool("etcdctl", *flags, *line.split(), text=text)

    def must(self, line):
        """Repeats a command until it succeeds. etcd rejects changes of members for some seconds after a start."""
        done = eventually(lambda: (answer := self.ctl(line))[0] and answer)
        if not done:
            raise RuntimeError(f"etcdctl {line}: {self.ctl(line)[1]}")
        return done[1]

    def note(self, step, outcome):
        self.outcomes[step] = outcome

    def ask(self, step, line, **options):
        self.note(step, self.ctl(line, **options)[1])

    def state(self, names):
        def of(name):
            if self.running[name].poll() is not None:
                return "exits"
            return self.ctl("endpoint health", at=name, timeout_s=4)[0] and "serves"

        return " ".join(eventually(lambda name=name: of(name)) or "waits" for name in names)

    def members(self):
        return {member.get("name", ""): member for member in json.loads(self.must("member list -w json"))["members"]}

    def voters(self, expected):
        """Returns the voters with their right peer URLs. A member publishes its name a moment after its start."""

        def names():
            return "".join(
                name if member["peerURLs"] == [self.peer.get(name)] and not member.get("isLearner") else "?"
                for name, member in sorted(self.members().items())
            )

        eventually(lambda: names() == expected)
        return names()

    def check_access(self, when):
        self.ask(f"{when}: read without a login", "get secret", user="")
        self.ask(f"{when}: old password", "get app/a", user="app:first-password")
        self.ask(f"{when}: new password", "get app/ --prefix", user="app:second-password")
        self.ask(f"{when}: read outside the role", "get secret", user="app:second-password")


def form(cluster):
    for name in "abc":
        cluster.start(name, *cluster.initial(name, "abc"))
    cluster.note("form", cluster.state("abc"))
    cluster.note("first members", cluster.voters("abc"))
    cluster.note("ready line", "ready to serve client requests" in (cluster.directory / "a.log").read_text())
    for line in ["put app/a 1", "put secret 2"]:
        cluster.ask(line, line)


def enable_authentication(cluster):
    for line in [
        "user add root:first-password",
        "user grant-role root root",
        "user add app:first-password",
        "user grant-role app admin",
        "role add app",
        "role grant-permission app readwrite app/ --prefix",
        "user grant-role app app",
        "auth enable",
    ]:
        cluster.ask(line, line)
    cluster.root = "root:first-password"


def change_passwords(cluster):
    for user in ["app", "root"]:
        cluster.ask(f"new password of {user}", f"user passwd {user} --interactive=false", text="second-password\n")
    cluster.root = "root:second-password"
    cluster.check_access("passwords changed")


def back_up(cluster):
    cluster.note("back up", cluster.ctl(f"snapshot save {cluster.directory / 'backup.db'}")[0])
    cluster.ask("write after the backup", "put app/late 3")


def lose_a_disk(cluster):
    cluster.kill("c", wipe=True)
    cluster.note("two of three members", cluster.state("ab"))
    cluster.start("c", *cluster.initial("c", "abc"))
    cluster.note("a member starts without its disk", cluster.state("c"))
    cluster.note("members after the lost disk", cluster.voters("abc"))


def replace_a_member(cluster):
    flags = [*cluster.initial("d", "abd"), "--initial-cluster-state=existing"]
    cluster.kill("c", wipe=True)
    cluster.must(f"member remove {cluster.members()['c']['ID']:x}")
    cluster.start("d", *flags)
    cluster.note("a node serves without member add", cluster.ctl("get secret", at="d", timeout_s=8)[0])
    cluster.kill("d", wipe=True)
    cluster.must(f"member add d --peer-urls={cluster.peer['d']}")
    cluster.start("d", *flags)
    cluster.note("the new member starts", cluster.state("d"))
    cluster.note("members after the replacement", cluster.voters("abd"))
    cluster.ask("read from the new member", "get app/ --prefix", at="d")


def lose_the_quorum_and_restore(cluster):
    lost_lease = cluster.must("lease grant 600").split()[1]
    cluster.kill("b", wipe=True)
    cluster.note("the new member votes", cluster.state("ad"))
    cluster.kill("d", wipe=True)
    cluster.note("write without a quorum", cluster.ctl("put app/lost 4", timeout_s=4)[0])
    cluster.kill("a", wipe=True)
    for name in "abc":
        flags = [f"--name={name}", f"--data-dir={cluster.directory / name}", *cluster.initial(name, "abc", "second")]
        cluster.note(
            f"restore {name}",
            cluster.tool("etcdutl", "snapshot", "restore", cluster.directory / "backup.db", *flags)[0],
        )
    for names in ["ab", "c"]:
        for name in names:
            cluster.start(name, *cluster.initial(name, "abc", "second"))
        cluster.note(f"start {names} after the restore", cluster.state(names))
    cluster.check_access("restored")
    cluster.must("lease grant 600")
    cluster.ask("renew a lease of the lost cluster", f"lease keep-alive --once {lost_lease}")


def fill_the_quota_and_compact(cluster):
    size = QUOTA_BYTES // 8
    for count in range(40):
        is_written, answer = cluster.ctl(f"put large/{count}", text=os.urandom(size // 2).hex())
        if not is_written:
            break
    cluster.note("fill the quota", answer)
    cluster.note("half of the quota fits", count * size >= QUOTA_BYTES // 2)
    cluster.note("alarm", "NOSPACE" in cluster.must("alarm list"))
    cluster.ask("read from a full store", "get app/a")
    revision = json.loads(cluster.must("del large/ --prefix -w json"))["header"]["revision"]
    cluster.note("compact", cluster.ctl(f"compact {revision} --physical")[0])
    cluster.ask("read compacted history", "get app/a --rev=2")
    cluster.note("defragment", [cluster.ctl("defrag", at=name)[0] for name in "abc"])
    cluster.ask("write before the alarm is disarmed", "put app/b 5")
    cluster.must("alarm disarm")
    cluster.ask("write after the alarm is disarmed", "put app/b 5")


def restart_without_initial_flags(cluster):
    cluster.kill("abc")
    for name, first in zip("abc", free_urls(3), strict=False):
        cluster.start(name, f"--listen-peer-urls={first},{cluster.peer[name]}")
    cluster.note("restart without the initial flags", cluster.state("abc"))
    cluster.note("members after the restart", cluster.voters("abc"))
    cluster.check_access("restarted")


def move_a_member(cluster):
    flags, member = cluster.initial("c", "abc", "second"), cluster.members()["c"]["ID"]
    [cluster.peer["c"]] = free_urls(1)
    cluster.must(f"member update {member:x} --peer-urls={cluster.peer['c']}")
    cluster.kill("c")
    cluster.start("c", *flags)
    cluster.note("start with outdated flags after member update", cluster.state("c"))
    cluster.note("members after the update", cluster.voters("abc"))
    cluster.kill("b")
    cluster.note("the updated member votes", cluster.state("ac"))


YEAR = [
    form,
    enable_authentication,
    change_passwords,
    back_up,
    lose_a_disk,
    replace_a_member,
    lose_the_quorum_and_restore,
    fill_the_quota_and_compact,
    restart_without_initial_flags,
    move_a_member,
]


def run(tools, program, directory):
    """Returns the outcomes of the year. An error has the program in its step, so it always counts as a difference."""
    cluster = Cluster(tools, program, directory)
    try:
        for task in YEAR:
            print(f"{directory.name}: {task.__name__.replace('_', ' ')}", file=sys.stderr)
            task(cluster)
    except RuntimeError as error:
        cluster.note(f"{directory.name} cannot continue", str(error))
    finally:
        cluster.kill("abcd")
    return cluster.outcomes


def main():
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    # The exception stops the members.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    tools, directory = Path(sys.argv[1]).resolve(), Path(tempfile.mkdtemp(prefix="year-"))
    etcd = run(tools, [tools / "etcd"], directory / "etcd")
    concord = run(tools, [sys.argv[2], "etcd"], directory / "concord")
    unknown = 0
    for step in etcd | concord:
        pair = (etcd.get(step), concord.get(step))
        if pair[0] == pair[1]:
            print(f"same       {step}: {pair[0]!r}")
        else:
            is_known = KNOWN.get(step) == pair
            unknown += not is_known
            print(f"{'known' if is_known else 'DIFFERENT':10} {step}: etcd {pair[0]!r}, Concord {pair[1]!r}")
    if unknown:
        sys.exit(f"{unknown} outcomes differ. The logs are in {directory}")
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
