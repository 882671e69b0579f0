#!/usr/bin/env python3
"""Compares Concord's adoption of a crashed etcd with etcd's own recovery, on seeded random logs.

For each seed, one etcd gets random requests, many of which it rejects. It is killed, and its database is replaced by
an earlier copy, so that only the log has most requests. etcd and Concord then each start on a copy of the directory.
Concord must serve what etcd served before the crash, or refuse the directory unchanged. After a refusal, it must adopt
the directory that etcd has recovered.
"""

import argparse
import base64
import collections
import contextlib
import http.client
import json
import random
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

KEYS = ["a", "b", "b/1", "c", "d", "e"]
USERS = ["ann", "bob"]
ROLES = ["r1", "r2", "r3"]
PASSWORDS = ["one", "two"]
LEASES = [1, 2, 3]


def b64(text):
    return base64.b64encode(text.encode()).decode()


class Refused(Exception):
    """The program has ended instead of serving."""


class Client:
    def __init__(self, port):
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
        self.tokens = {}

    def send(self, path, body, token=None):
        self.connection.request("POST", f"/v3/{path}", json.dumps(body), {"Authorization": token} if token else {})
        return json.load(self.connection.getresponse())

    def log_in(self, user):
        """Returns the password that works."""
        for password in PASSWORDS:
            self.tokens[user] = self.send("auth/authenticate", {"name": user, "password": password}).get("token")
            if self.tokens[user]:
                return password
        return None

    def call(self, path, body=None, user="root"):
        answer = self.send(path, body or {}, self.tokens.get(user))
        if any(
            words in answer.get("message", "") for words in ["auth token", "is old", "name is empty", "user name not"]
        ):
            self.log_in(user)
            answer = self.send(path, body or {}, self.tokens[user])
        return answer

    def must(self, path, body=None):
        answer = self.call(path, body)
        assert "code" not in answer, f"{path}: {answer}"
        return answer


@contextlib.contextmanager
def serving(command, directory, ports, crash=False):
    clients, peers = (f"http://127.0.0.1:{port}" for port in ports)
    flags = [
        f"--data-dir={directory}",
        "--name=only",
        f"--initial-cluster=only={peers}",
        f"--listen-client-urls={clients}",
        f"--advertise-client-urls={clients}",
        f"--listen-peer-urls={peers}",
        f"--initial-advertise-peer-urls={peers}",
        "--heartbeat-interval=20",
        "--election-timeout=100",
        "--log-level=error",
    ]
    with tempfile.TemporaryFile("w+") as log:
        process = subprocess.Popen(command + flags, stdout=log, stderr=log)
        try:
            for _ in range(600):
                if process.poll() is not None:
                    log.seek(0)
                    raise Refused(log.read())
                client = Client(ports[0])
                with contextlib.suppress(OSError):
                    if "code" not in client.call("kv/range", {"key": b64("a")}):
                        break
                time.sleep(0.1)
            yield client
            client.connection.close()
        finally:
            process.kill() if crash else process.terminate()
            process.wait()


class Requests:
    """Random requests. Only a `doubtful` log has those for which etcd's releases or its recovery differ."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.pick = self.random.choice
        self.doubtful = seed % 4 == 0
        self.revision = 1

    def chance(self, probability):
        return self.random.random() < probability

    def keys(self):
        return {"key": b64(self.pick(KEYS)), "range_end": b64(self.pick(["", "", "", "\0", "c", "e"]))}

    def put(self, plain=False):
        put = {"key": b64(self.pick(KEYS)), "prev_kv": not plain and self.chance(0.3)}
        put |= {"ignore_value": True} if self.chance(0.1) else {"value": b64(self.pick("xyz"))}
        if not plain and self.chance(0.4):
            put |= {"ignore_lease": True} if self.chance(0.2) else {"lease": self.pick(LEASES)}
        return put

    def delete(self):
        return self.keys() | {"prev_kv": self.chance(0.3)}

    def compare(self):
        earlier = self.revision - self.pick(range(8))
        target, operand = self.pick(
            [
                (0, {"version": self.pick(range(3))}),
                (1, {"create_revision": earlier}),
                (2, {"mod_revision": earlier}),
                (3, {"value": b64(self.pick("xyz"))}),
                (4, {"lease": self.pick([0] + LEASES)}),
                (9, {"version": 1}),
            ]
        )
        return self.keys() | operand | {"target": target, "result": self.pick([0, 1, 2, 3, 9])}

    def txn(self, plain, nested=False):
        def operation():
            kind = self.pick(["put", "put", "delete"] + ([] if plain else ["range"] + ["txn"] * (not nested)))
            if kind == "range":
                revision = self.pick([0, 0, 1, self.revision + 9]) if self.doubtful else 0
                return {"request_range": self.keys() | {"revision": revision}}
            if kind == "txn":
                return {"request_txn": self.txn(plain, nested=True)}
            if kind == "delete":
                return {"request_delete_range": self.delete()}
            # etcd crashes if a transaction deletes a key and then asks for its value or lease.
            return {"request_put": {name: part for name, part in self.put(plain).items() if "ignore" not in name}}

        def some(make):
            return [make() for _ in range(self.pick(range(3)))]

        return {"compare": some(self.compare), "success": some(operation), "failure": some(operation)}

    def access(self):
        user, role, password = self.pick(USERS), self.pick(ROLES), self.pick(PASSWORDS)
        permission = self.keys() | {"permType": self.pick([0, 1, 2, 2])}
        permission |= {"key": self.pick([b64("a"), b64("a"), b64("a"), ""])} if self.chance(0.5) else {}
        return self.pick(
            8 * [("auth/role/grant", {"name": role, "perm": permission})]
            + 4 * [("auth/user/grant", {"user": user, "role": role})]
            + 3 * [("auth/role/add", {"name": role}), ("auth/enable", {})]
            + 3
            * [("auth/user/add", {"name": user, "password": password, "options": {"no_password": self.chance(0.2)}})]
            + [
                ("auth/user/changepw", {"name": user, "password": password}),
                ("auth/user/changepw", {"name": user, "hashedPassword": "not Base64"}),
                ("auth/user/revoke", {"name": user, "role": role}),
                ("auth/role/revoke", {"role": role} | self.keys()),
                ("auth/user/delete", {"name": self.pick(USERS + ["nobody"])}),
                ("auth/role/delete", {"role": self.pick(ROLES + ["unknown"])}),
                ("auth/disable", {}),
            ]
        )

    def next(self, is_full):
        """Returns the path, the body and the user of a request."""
        user = "root" if is_full and not self.doubtful else self.pick(USERS + ["root"])
        if self.chance(0.3):
            return *self.access(), user if self.chance(0.2) else "root"
        if self.chance(0.3 if is_full else 0.02):
            return "maintenance/alarm", {"action": 2 if is_full else 1, "memberID": 1, "alarm": 1}, "root"
        return *self.pick(
            8 * [("kv/put", self.put())]
            + 8 * [("kv/txn", self.txn(plain=user != "root" and not self.doubtful))]
            + 2 * [("kv/deleterange", self.delete()), ("lease/grant", {"ID": self.pick(LEASES), "TTL": 9000})]
            + [("lease/revoke", {"ID": self.pick(LEASES)})]
            + [("kv/compaction", {"revision": max(1, self.revision + self.pick([-40, -20, 5])), "physical": True})]
        ), user


def write(client, seed, count, database):
    """Sends the requests. Returns an early content of the database, and the number of rejections."""
    requests, is_full, rejected = Requests(seed), False, 0
    for role in ROLES:
        client.must("auth/role/add", {"name": role})
    for user, role in zip(["root"] + USERS, ["root"] + ROLES, strict=False):
        client.must("auth/user/add", {"name": user, "password": PASSWORDS[0]})
        client.must("auth/user/grant", {"user": user, "role": role})
    client.must("auth/enable")
    copied_at = requests.pick(range(count // 3))
    for number in range(count):
        if number == copied_at:
            early = database.read_bytes()
        path, body, user = requests.next(is_full)
        if is_full:
            client.log_in(user)
        answer = client.call(path, body, user)
        rejected += "code" in answer
        is_full ^= path == "maintenance/alarm" and "code" not in answer
        requests.revision = int(answer.get("header", {}).get("revision", requests.revision))
    return early, rejected


def rights(permissions):
    """Returns the permissions of a role in a form that does not depend on their order or their repetition."""
    found = set()
    for permission in permissions:
        key, end = (base64.b64decode(permission.get(name, "")) for name in ["key", "range_end"])
        if key and (end in [b"", b"\0"] or key < end):
            found |= {(key, end, kind) for kind in ["READ", "WRITE"] if kind in permission.get("permType", "READ")}
    return sorted(found)


def observe(client):
    """Returns everything that clients can see."""
    client.log_in("root")
    everything = {"key": b64("\0"), "range_end": b64("\0")}
    state = {"authentication": client.must("auth/status").get("enabled", False)}
    for revision in range(int(client.must("kv/range", everything)["header"]["revision"]), 0, -1):
        answer = client.call("kv/range", everything | {"revision": revision})
        if "code" in answer:
            break
        state[f"revision {revision}"] = answer.get("kvs", [])
    state["leases"] = sorted(lease["ID"] for lease in client.must("lease/leases").get("leases", []))
    for user in client.must("auth/user/list")["users"]:
        state[f"user {user}"] = (
            sorted(client.must("auth/user/get", {"name": user}).get("roles", [])),
            client.log_in(user),
        )
    for role in set(client.must("auth/role/list").get("roles", [])) - {"root"}:
        state[f"role {role}"] = rights(client.must("auth/role/get", {"role": role}).get("perm", []))
    return state


def files(directory):
    return {path: (path.stat().st_size, path.stat().st_mtime_ns) for path in directory.rglob("*")}


def compare(options, seed, root):
    """Returns the outcome of one seed, and the number of rejected requests."""
    with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as other:
        ports = [one.getsockname()[1], other.getsockname()[1]]
    etcd, concord = [options.etcd, "--bcrypt-cost=4"], [options.concord, "etcd"]
    if seed % 2:
        # Such a token names a revision of the users, so etcd rejects it after each change.
        (root / "key").write_text("a key of this comparison")
        etcd.append(f"--auth-token=jwt,sign-method=HS256,priv-key={root / 'key'}")
    crashed, recovered, database = root / "crashed", root / "recovered", "member/snap/db"
    with serving(etcd + ["--backend-batch-interval=1h"], crashed, ports, crash=True) as client:
        early, rejected = write(client, seed, options.requests, crashed / database)
        expected = observe(client)
    (crashed / database).write_bytes(early)
    shutil.copytree(crashed, recovered, ignore=shutil.ignore_patterns("*.tmp"))
    with serving(etcd, recovered, ports) as client:
        by_etcd = observe(client)
    if options.keep:
        kept = shutil.copytree(
            crashed / "member", options.keep / f"random-{seed}", ignore=shutil.ignore_patterns("*.tmp")
        )
        shutil.copy(recovered / database, kept / "recovered.db")
    outcome = "equal" if by_etcd == expected else "equal to the answers before the crash, unlike etcd's recovery"
    before = files(crashed)
    try:
        with serving(concord, crashed, ports, crash=True) as client:
            found = observe(client)
    except Refused as refusal:
        assert "start etcd, and stop it" in str(refusal) and files(crashed) == before, refusal
        outcome, expected = "refused, and equal after etcd's recovery", by_etcd
        with serving(concord, recovered, ports, crash=True) as client:
            found = observe(client)
    different = [name for name in expected | found if expected.get(name) != found.get(name)]
    for name in different[-2:]:
        print(f"seed {seed}, {name}:\n  etcd:    {expected.get(name)}\n  Concord: {found.get(name)}")
    return "DIFFERENT" if different else outcome, rejected


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("etcd", help="the program etcd")
    parser.add_argument("concord", help="the program concord")
    parser.add_argument("--first", type=int, default=1, help="the first seed")
    parser.add_argument("--seeds", type=int, default=20, help="the number of seeds")
    parser.add_argument("--requests", type=int, default=300, help="the number of requests for each seed")
    parser.add_argument("--keep", type=Path, help="a directory that receives the files of etcd")
    options, outcomes = parser.parse_args(), collections.Counter()
    for seed in range(options.first, options.first + options.seeds):
        with tempfile.TemporaryDirectory() as root:
            outcome, rejected = compare(options, seed, Path(root))
        print(f"seed {seed}: {rejected} of {options.requests} requests rejected; {outcome}", flush=True)
        outcomes[outcome] += 1
    for outcome, count in outcomes.most_common():
        print(f"{count}: {outcome}")
    return "DIFFERENT" in outcomes


if __name__ == "__main__":
    sys.exit(main())
