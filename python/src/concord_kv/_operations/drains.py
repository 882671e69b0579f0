"""Takes instances out of the list of their service, and lets them return."""

from .._client import Client
from .._errors import Error, OutcomeUnknown
from .._times import Duration, encode_duration, seconds, steady_clock
from .._transport.messages import Request
from .._values import Fields, text
from . import services
from .outages import Outage, last_failure


async def drain(
    client: Client, service: str, instance: str, *, reason: str, ttl: Duration | None, allow_last: bool, wait: Duration
) -> int:
    body: Fields = {"reason": text(reason, "a reason"), "allow_last": allow_last, "wait": encode_duration(wait)}
    if ttl is not None:
        body["ttl"] = encode_duration(ttl)
    path = f"{services.instance_path(service, instance)}/drain"
    call = client.call(Request("PUT", path, body, is_write=True, wait=seconds(wait)))

    async def attempt() -> Fields | Error:
        try:
            return await call.run()
        except OutcomeUnknown as error:
            answer = last_failure(error)
            # The node has written the mark, and has waited in vain. That is its answer, and no outage.
            if "mark" in answer.details:
                return answer
            raise

    deadline = steady_clock() + client.settings.timeout
    outage = Outage(client.driver.sleep, f"the drain of the instance {instance!r} of {service!r}")
    outcome = await outage.outlast(attempt, lambda: steady_clock() < deadline)
    if isinstance(outcome, Error):
        raise outcome
    return int(outcome["revision"])


async def undrain(client: Client, service: str, instance: str) -> bool:
    return bool((await client.write("DELETE", f"{services.instance_path(service, instance)}/drain"))["removed"])
