"""What a producer does with a queue: jobs and schedules."""

from .._client import Client
from .._errors import NotFound
from .._results import JobInfo
from .._times import Duration, Time, encode_duration, encode_time
from .._transport.messages import segment
from .._values import Fields, decode_value, document, encode_value, text


def path(queue: str) -> str:
    return f"/queues/{segment(queue, 'the name of a queue')}"


def _job_path(queue: str, id: str) -> str:
    return f"{path(queue)}/jobs/{segment(id, 'the id of a job')}"


def _schedule_path(queue: str, name: str) -> str:
    return f"{path(queue)}/schedules/{segment(name, 'the name of a schedule')}"


def job_fields(value: object, after: Duration | None, at: Time | None, id: str | None, replace: bool) -> Fields:
    fields = encode_value(value)
    if after is not None:
        fields["after"] = encode_duration(after)
    if at is not None:
        fields["at"] = encode_time(at)
    if id is not None:
        fields["id"] = text(id, "the id of a job")
    if replace:
        fields["replace"] = True
    return fields


async def enqueue(client: Client, queue: str, job: Fields) -> str:
    answer = await client.write("POST", f"{path(queue)}/jobs", job)
    return str(answer["id"])


async def get(client: Client, queue: str, id: str) -> JobInfo | None:
    try:
        job = await client.read(_job_path(queue, id))
    except NotFound:
        return None
    return JobInfo(job["id"], job["state"], decode_value(job), job["attempts"], job["due"] / 1000, job["error"])


async def cancel(client: Client, queue: str, id: str) -> None:
    await client.write("DELETE", _job_path(queue, id))


async def ensure_schedule(
    client: Client, queue: str, name: str, value: object, every: Duration | None, cron: str | None, zone: str | None
) -> None:
    body = {"value": document(value)}
    if every is not None:
        body["every"] = encode_duration(every)
    if cron is not None:
        body["cron"] = text(cron, "cron")
    if zone is not None:
        body["zone"] = text(zone, "zone")
    await client.write("PUT", _schedule_path(queue, name), body)


async def delete_schedule(client: Client, queue: str, name: str) -> None:
    await client.write("DELETE", _schedule_path(queue, name))
