"""Clients for the tests of deployments: writes whose acknowledgements are checked, and a contended lock."""

import http.client
import itertools
import json
import random
import threading
import time
import urllib.request

TIMEOUT_S = 5


def send(address, method, path, body=None, token=None):
    """Returns the data of an answer."""
    data = None if body is None else json.dumps(body).encode()
    headers = {"content-type": "application/json"} | ({"authorization": f"Bearer {token}"} if token else {})
    request = urllib.request.Request(f"http://{address}/api/v1{path}", data, headers, method=method)
    with urllib.request.urlopen(request, timeout=TIMEOUT_S) as answer:
        return json.load(answer)["data"]


def call(address, method, path, body=None, token=None):
    """Returns the data of an answer, or None after any error."""
    try:
        return send(address, method, path, body, token)
    except (OSError, http.client.HTTPException):
        return None


def wait(what, condition, seconds=90):
    """Returns the first true result of a condition."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, f"not within {seconds} s: {what}"
        time.sleep(0.2)
    return result


class Load:
    """Sends each request to a random one of `addresses`, as a load balancer does. The owner keeps that list current."""

    def __init__(self, addresses: list[str], interval_s: float = 0.02, token: str | None = None) -> None:
        self.addresses, self.interval_s, self.token = addresses, interval_s, token
        self.failures: list[str] = []
        self.written, self.counted, self.numbers = [], [], itertools.count()
        self.start()

    def start(self) -> None:
        """Starts the clients, also after `stop`."""
        self.last_write, self.pause = time.monotonic(), 0
        self.stopped = threading.Event()
        self.threads = [threading.Thread(target=work, daemon=True) for work in (self.write, self.count, self.count)]
        for thread in self.threads:
            thread.start()

    def stop(self) -> None:
        """Stops the clients, and waits for their last requests."""
        self.stopped.set()
        for thread in self.threads:
            thread.join()

    def call(self, method, path, body=None):
        address = random.choice(self.addresses)
        try:
            return send(address, method, path, body, self.token)
        except (OSError, http.client.HTTPException) as error:
            # 412 says that the other client has kept the lock for the whole wait.
            if getattr(error, "code", None) != 412:
                self.failures.append(f"{method} {address}{path}: {error}")
            return None

    def put(self, number: int) -> bool:
        """Writes one key. Returns whether the write was acknowledged."""
        return bool(self.call("PUT", f"/kv/load:{number}", {"value": number}))

    def missing(self, address: str) -> set[int]:
        """Returns the acknowledged writes that a node lacks."""
        missing, cursor = set(self.written), ""
        while cursor is not None:
            path = f"/kv?prefix=load:{cursor}"
            page = wait("a scan", lambda path=path: call(address, "GET", path, token=self.token))
            missing -= {item["value"] for item in page["items"]}
            cursor = page.get("next_cursor") and f"&cursor={page['next_cursor']}"
        return missing

    def write(self):
        while not self.stopped.wait(self.interval_s):
            if self.put(number := next(self.numbers)):
                self.written.append(number)
                now = time.monotonic()
                self.last_write, self.pause = now, max(self.pause, now - self.last_write)

    def count(self):
        """Increments a counter by a read and a write. Only the lock keeps two clients from writing the same number."""
        while not self.stopped.wait(2.5 * self.interval_s):
            if not (lock := self.call("POST", "/locks/load", {"ttl": "3s", "wait": "2s"})):
                continue
            if page := self.call("GET", "/kv?prefix=counter"):
                value = sum(item["value"] for item in page["items"]) + 1
                fence = [{"key": lock["key"], "create_revision": lock["token"]}]
                done = self.call(
                    "POST", "/txn", {"compare": fence, "success": [{"put": {"key": "counter", "value": value}}]}
                )
                if done and done["succeeded"]:
                    self.counted.append((lock["token"], value))
            self.call("DELETE", f"/locks/load?lease={lock['lease']}")

    def report(self, step):
        """Waits for a further write and holder, and prints the longest time without a write since the last step."""
        written, counted = len(self.written), len(self.counted)
        wait(f"writes after: {step}", lambda: len(self.written) > written and len(self.counted) > counted)
        print(f"{step}: longest pause {self.pause:.2f} s", flush=True)
        self.pause = 0

    def check(self):
        """Stops the clients, and checks the data of each node."""
        self.stop()
        for address in self.addresses:
            missing = self.missing(address)
            assert not missing, f"{address} has lost writes: {sorted(missing)}"
        for earlier, later in itertools.pairwise(sorted(self.counted)):
            assert earlier[0] < later[0] and earlier[1] < later[1], f"two holders of the lock: {earlier}, {later}"
        print(f"all {len(self.written)} acknowledged writes are on each node; {len(self.counted)} holders of the lock")
