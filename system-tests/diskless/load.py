"""The checked load for instances that come and go."""

import itertools
import json
import random
import time

from checked_load import Load, call, wait
from compose.containers import request

from .fleet import SERVER, SHOP, Fleet, Instance

PREFIX = "price:load-"
# The archive interval is a second. The rest is for the upload on a busy machine.
LOSS_MAX_S = 3


class FleetLoad(Load):
    """Writes prices through all instances. The application has no route for a lock, so its holders use the servers."""

    def __init__(self, fleet: Fleet) -> None:
        self.fleet = fleet
        self.revisions: dict[int, int] = {}
        self.acknowledged_at: dict[int, float] = {}
        self.tokens: list[int] = []
        super().__init__([], interval_s=0.05)

    def call(self, method: str, path: str, body: object = None) -> dict | None:
        if not (servers := self.fleet.servers()):
            return None
        answer = call(random.choice(servers).address, method, path, body)
        if answer and (method, path) == ("POST", "/locks/load"):
            self.tokens.append(answer["token"])
        return answer

    def put(self, number: int) -> bool:
        if not (serving := self.fleet.serving):
            return False
        instance = random.choice(serving)
        if instance.kind == SERVER:
            if not (answer := call(instance.address, "PUT", f"/kv/{PREFIX}{number}", {"value": number})):
                return False
            self.revisions[number] = answer["revision"]
        elif request(instance.address, "PUT", f"/prices/load-{number}", number)[0] != 200:
            return False
        self.acknowledged_at[number] = time.monotonic()
        return True

    def newest_revision(self) -> int:
        """Returns the highest revision that a client has seen."""
        return max([0, *self.tokens, *list(self.revisions.values())])

    def progress(self, step: str) -> None:
        """Waits for further writes, for further holders of the lock, and until the application ships an order."""
        written, counted = len(self.written), len(self.counted)
        wait(f"writes after: {step}", lambda: len(self.written) >= written + 5)
        if self.fleet.servers():
            wait(f"holders of the lock after: {step}", lambda: len(self.counted) >= counted + 2)
        if shops := [instance for instance in self.fleet.serving if instance.kind == SHOP]:
            self.order(random.choice(shops).address, step)

    def order(self, address: str, step: str) -> None:
        name = f"order-{next(self.numbers)}"
        order = {"account": name, "item": f"load-{self.written[0]}"}
        account = {"balance": 10**9, "email": f"{name}@example.org"}
        wait("an account", lambda: request(address, "PUT", f"/accounts/{name}", account)[0] in (200, 409))
        wait("an order", lambda: request(address, "PUT", f"/orders/{name}", order)[0] == 200)

        def is_shipped() -> bool:
            status, text = request(address, "GET", f"/orders/{name}")
            return status == 200 and bool(json.loads(text)["shipped_by"])

        wait(f"an order is shipped after: {step}", is_shipped)

    def lacking(self, server: Instance) -> list[int]:
        """Returns the acknowledged writes that a server lacks. The others must have their revisions."""
        written, found, cursor = list(self.written), {}, ""
        while cursor is not None:
            page = server.ask("GET", f"/kv?prefix={PREFIX}{cursor}")
            found |= {item["value"]: item["mod_revision"] for item in page["items"]}
            cursor = page["next_cursor"] and f"&cursor={page['next_cursor']}"
        moved = [one for one in written if one in found and self.revisions.get(one, found[one]) != found[one]]
        assert not moved, f"{server} has writes at other revisions than the acknowledged ones: {moved}"
        return [number for number in written if number not in found]

    def check_mirror(self, shop: Instance) -> None:
        """Reads the last writes and some earlier ones. The application needs one request for each."""

        def has(number: int) -> bool:
            return request(shop.address, "GET", f"/prices/load-{number}") == (200, str(number))

        written = list(self.written)
        # The mirror may be a moment behind.
        wait(f"{shop} has the last write", lambda: has(written[-1]), 30)
        lost = [number for number in {*written[-10:], *random.choices(written, k=10)} if not has(number)]
        assert not lost, f"{shop} has lost writes: {lost}"

    def verify(self) -> None:
        """Checks the writes on each serving instance, and the holders of the lock. The clients may still run."""
        for instance in self.fleet.serving:
            if instance.kind == SHOP:
                self.check_mirror(instance)
            else:
                assert not (lost := self.lacking(instance)), f"{instance} has lost writes: {lost}"
        tokens = list(self.tokens)
        assert len(set(tokens)) == len(tokens), "a fencing token was given twice"
        for earlier, later in itertools.pairwise(sorted(self.counted)):
            assert earlier[1] < later[1], f"two holders of the lock: {earlier}, {later}"

    def await_archive(self) -> int:
        """Waits until the archive has all writes so far. Returns their number."""
        count, server = len(self.written), self.fleet.servers()[0]
        revision = server.ask("GET", "/kv?prefix=counter")["revision"]
        server.ask("GET", f"/archived?revision={revision}")
        return count

    def accept_loss(self, server: Instance, archived: int, ended_at: float) -> int:
        """Checks that a takeover has lost only the last writes, and forgets them. Returns their number."""
        lost = self.lacking(server)
        kept = len(self.written) - len(lost)
        assert lost == self.written[kept:], f"writes are lost, but later ones are kept: {lost}"
        assert kept >= archived, f"{archived - kept} writes are lost that /archived has confirmed"
        age = ended_at - self.acknowledged_at[lost[0]] if lost else 0
        assert age <= LOSS_MAX_S, f"the writes of the last {age:.1f} s are lost"
        del self.written[kept:]
        counter = sum(item["value"] for item in server.ask("GET", "/kv?prefix=counter")["items"])
        self.counted = [(token, value) for token, value in self.counted if value <= counter]
        return len(lost)

    def summary(self) -> str:
        return f"{len(self.written)} acknowledged writes, {len(self.counted)} holders of the lock in turn"
