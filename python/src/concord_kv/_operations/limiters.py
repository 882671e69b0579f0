"""Rate limiters. The server has the bucket, which Rust programs share."""

from .._client import Client
from .._names import name_segment
from .._results import Decision
from .._times import Duration, encode_duration
from .._transport.messages import Request
from .._values import Fields, integer


class Limiter:
    def __init__(self, client: Client, name: str, rate: int, per: Duration, burst: int | None, stagger: bool) -> None:
        self._client = client
        self._path = f"/limiters/{name_segment(name, 'the name of a rate limiter')}/acquire"
        self._rule: Fields = {"rate": integer(rate, "rate"), "per": encode_duration(per)}
        if burst is not None:
            self._rule["burst"] = integer(burst, "burst")
        if stagger:
            self._rule["stagger"] = True

    async def try_acquire(self, permits: int) -> Decision:
        return await self._ask(permits, fails_fast=True)

    async def acquire(self, permits: int) -> None:
        while not (decision := await self._ask(permits, fails_fast=False)):
            await self._client.driver.sleep(decision.retry_after)

    async def _ask(self, permits: int, fails_fast: bool) -> Decision:
        body = {**self._rule, "permits": integer(permits, "permits")}
        answer = await self._client.send(Request("POST", self._path, body, is_write=True, fails_fast=fails_fast))
        return Decision(answer["granted"], answer["retry_after_ms"] / 1000)
