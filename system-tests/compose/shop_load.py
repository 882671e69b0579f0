"""The checked load for the application of the guide."""

import json
import random

from checked_load import Load, call, wait

from .containers import request


class ShopLoad(Load):
    """Writes prices through the routes of the application. That has no lock, so the holders use the node `server`."""

    def __init__(self, addresses: list[str], interval_s: float, server: str) -> None:
        self.server = server
        super().__init__(addresses, interval_s)

    def call(self, *request: object) -> object:
        return call(self.server, *request)

    def send(self, *words: object) -> tuple[int | None, str]:
        return request(random.choice(self.addresses), *words)

    def put(self, number: int) -> bool:
        return self.send("PUT", f"/prices/load-{number}", number)[0] == 200

    def missing(self, address: str) -> set[int]:
        def has(number: int) -> bool:
            return request(address, "GET", f"/prices/load-{number}") == (200, str(number))

        # An instance answers from its mirror, which may be a moment behind.
        wait(f"{address} has the last write", lambda: has(self.written[-1]), 30)
        return {number for number in self.written if not has(number)}

    def report(self, step: str) -> None:
        """Also places an order. Only the instance that leads the election of the application ships it."""
        super().report(step)
        name = f"order-{next(self.numbers)}"
        order = {"account": name, "item": f"load-{self.written[0]}"}
        wait("an account", lambda: self.send("PUT", f"/accounts/{name}", {"balance": 10**9})[0] in (200, 409))
        wait("an order", lambda: self.send("PUT", f"/orders/{name}", order)[0] == 200)

        def is_shipped() -> bool:
            status, text = self.send("GET", f"/orders/{name}")
            return status == 200 and bool(json.loads(text)["shipped_by"])

        wait(f"an order is shipped after: {step}", is_shipped)
