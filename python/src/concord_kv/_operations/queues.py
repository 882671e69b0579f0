"""What producers and operators do with a queue and its jobs."""

from collections.abc import Iterable, Sequence
from urllib.parse import urlencode

from .._client import Client
from .._errors import NotFound
from .._log import log
from .._names import name_segment
from .._results import Enqueued, JobInfo, QueueStatus
from .._times import Duration, Time, encode_delay, encode_time
from .._transport.messages import segment
from .._values import Fields, check_count, decode_value, encode_value, items, text
from .keys import check_limit

# A transaction has 10,000 parts. A job takes three, five with an id, and eight with the id of a dead job.
_BATCH_JOBS_MAX = 3333
_BATCH_JOBS_WITH_IDS_MAX = 1999


def path(queue: str) -> str:
    return f"/queues/{name_segment(queue, 'the name of a queue')}"


def key(queue: str, rest: str) -> str:
    """Returns a key of the queue, as docs/reference/key-layout.md lists them."""
    tenant, _, name = queue.rpartition("#")
    return f"{tenant}:@queue:{name}#{rest}" if tenant else f"@queue:{name}#{rest}"


def _job_path(queue: str, id: str, part: str = "jobs") -> str:
    return f"{path(queue)}/{part}/{segment(id, 'the id of a job')}"


def _state(state: str, allowed: Sequence[str]) -> str:
    if state not in allowed:
        raise ValueError(f"the state must be one of {', '.join(allowed)}")
    return state


def job_fields(value: object, after: Duration | None, at: Time | None, id: str | None, replace: bool) -> Fields:
    fields = encode_value(value)
    if after is not None:
        fields["after"] = encode_delay(after)
    if at is not None:
        fields["at"] = max(encode_time(at), 0)
    if id is not None:
        fields["id"] = text(id, "the id of a job")
    if replace:
        fields["replace"] = True
    return fields


def decode_enqueued(fields: Fields) -> Enqueued:
    return Enqueued(fields["id"], fields["is_new"], fields["is_replaced"])


def log_if_dropped(queue: str, job: Fields, outcome: Enqueued) -> None:
    """For a caller that gets only the id."""
    if outcome.is_dropped and "replace" in job:
        log.warning("the new value of the job %r in %r is dropped: upgrade the servers", outcome.id, queue)
    elif outcome.is_dropped:
        log.info("%r has a job %r already, so the new one is dropped", queue, outcome.id)


async def submit(client: Client, queue: str, job: Fields) -> Enqueued:
    return decode_enqueued(await client.write("POST", f"{path(queue)}/jobs", job))


async def enqueue(client: Client, queue: str, job: Fields) -> str:
    outcome = await submit(client, queue, job)
    log_if_dropped(queue, job, outcome)
    return outcome.id


async def enqueue_many(
    client: Client,
    queue: str,
    values: Iterable[object],
    after: Duration | None,
    at: Time | None,
    ids: Iterable[str] | None,
    replace: bool,
) -> list[Enqueued]:
    values = items(values, "values")
    check_count(len(values), _BATCH_JOBS_MAX if ids is None else _BATCH_JOBS_WITH_IDS_MAX, "jobs")
    given: Sequence[str | None] = [None] * len(values) if ids is None else items(ids, "ids")
    if len(given) != len(values):
        raise ValueError(f"there are {len(values)} values, but {len(given)} ids")
    jobs = [job_fields(value, after, at, id, replace) for value, id in zip(values, given, strict=True)]
    if not jobs:
        return []
    answer = await client.write("POST", f"{path(queue)}/bulk", {"jobs": jobs})
    return [decode_enqueued(job) for job in answer["jobs"]]


def _decode_job(job: Fields) -> JobInfo:
    failed_at = job["failed_at"] and job["failed_at"] / 1000
    value = decode_value(job)
    return JobInfo(
        job["id"], job["state"], value, job["attempts"], job["due"] / 1000, job["error"], failed_at=failed_at
    )


async def get(client: Client, queue: str, id: str) -> JobInfo | None:
    try:
        return _decode_job(await client.read(_job_path(queue, id)))
    except NotFound:
        return None


async def jobs(client: Client, queue: str, state: str, limit: int | None) -> list[JobInfo]:
    check_limit(limit)
    query = {"state": _state(state, ("waiting", "running", "dead"))}
    found: list[JobInfo] = []
    while True:
        page = await client.read(f"{path(queue)}/jobs?{urlencode(query)}")
        found.extend(map(_decode_job, page["jobs"]))
        if page["next"] is None or (limit is not None and len(found) >= limit):
            return found[:limit]
        query["after"] = page["next"]


async def cancel(client: Client, queue: str, id: str) -> None:
    await client.write("DELETE", _job_path(queue, id))


async def retry(client: Client, queue: str, id: str) -> None:
    await client.write("POST", f"{_job_path(queue, id, 'dead')}/retry", {})


async def clear(client: Client, queue: str, state: str | None) -> int:
    query = "" if state is None else f"?state={_state(state, ('waiting', 'dead'))}"
    answer = await client.write("DELETE", f"{path(queue)}/jobs{query}")
    return int(answer["deleted"])


async def set_paused(client: Client, queue: str, is_paused: bool) -> bool:
    answer = await client.write("POST", f"{path(queue)}/{'pause' if is_paused else 'resume'}", {})
    return bool(answer["has_changed"])


def _decode_status(queue: Fields) -> QueueStatus:
    counts = ("waiting", "due", "delayed", "running", "dead", "workers", "schedules", "overdue_schedules")
    return QueueStatus(
        name=queue["name"],
        oldest_due=queue["oldest_due_ms"] / 1000,
        is_paused=queue["is_paused"],
        **{name: queue[name] for name in counts},
    )


async def statuses(client: Client, prefix: str) -> list[QueueStatus]:
    answer = await client.read(f"/queues?{urlencode({'prefix': text(prefix, 'a prefix')})}")
    return [_decode_status(queue) for queue in answer["queues"]]


async def status(client: Client, queue: str) -> QueueStatus:
    # The list would only omit a queue with an invalid name.
    path(queue)
    found = (status for status in await statuses(client, queue) if status.name == queue)
    return next(found, QueueStatus(name=queue))
