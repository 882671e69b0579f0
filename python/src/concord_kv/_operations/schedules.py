"""The schedules of a queue."""

from .._client import Client
from .._results import ScheduleInfo
from .._times import Duration, encode_duration
from .._transport.messages import segment
from .._values import Fields, document, text
from . import keys, queues


def _path(queue: str, name: str) -> str:
    return f"{queues.path(queue)}/schedules/{segment(name, 'the name of a schedule')}"


def fields(value: object, every: Duration | None, cron: str | None, zone: str | None) -> Fields:
    body = {"value": document(value)}
    if every is not None:
        body["every"] = encode_duration(every)
    if cron is not None:
        body["cron"] = text(cron, "cron")
    if zone is not None:
        body["zone"] = text(zone, "zone")
    return body


async def ensure(client: Client, queue: str, name: str, schedule: Fields, skip_overlaps: bool | None) -> None:
    path = _path(queue, name)
    if skip_overlaps is None:
        stored = await keys.get(client, queues.key(queue, f"schedule#{name}"), None)
        skip_overlaps = isinstance(stored, dict) and bool(stored.get("skips_overlaps"))
    await client.write("PUT", path, {**schedule, "skip_overlaps": bool(skip_overlaps)})


async def delete(client: Client, queue: str, name: str) -> None:
    await client.write("DELETE", _path(queue, name))


async def list_all(client: Client, queue: str) -> list[ScheduleInfo]:
    answer = await client.read(f"{queues.path(queue)}/schedules")
    return [
        ScheduleInfo(one["name"], one["rule"], one["next"] / 1000, one["is_overdue"]) for one in answer["schedules"]
    ]
