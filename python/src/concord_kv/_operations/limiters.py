"""Rate limiters. The server has the bucket, which Rust programs share."""

from .._client import Client
from .._results import Decision
from .._times import Duration, encode_duration
from .._transport.messages import segment
from .._values import Fields, integer


class Limiter:
    def __init__(self, client: Client, name: str, rate: int, per: Duration, burst: int | None) -> None:
        self._client = client
        self._path = f"/limiters/{segment(name, 'the name of a rate limiter')}/acquire"
        self._rule: Fields = {"rate": integer(rate, "rate"), "per": encode_duration(per)}
        if burst is not None:
            self._rule["burst"] = integer(burst, "burst")

    async def try_acquire(self, permits: int) -> Decision:
        answer = await self._client.write("POST", self._path, {**self._rule, "permits": integer(permits, "permits")})
        return Decision(answer["granted"], answer["retry_after_ms"] / 1000)

    async def acquire(self, permits: int) -> None:
        while not (decision := await self.try_acquire(permits)):
            await self._client.driver.sleep(decision.retry_after)
