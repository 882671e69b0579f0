"""What a type checker tells a user. mypy checks this file, and fails for each `ignore` that hides no error."""

from typing import Any, TypedDict

from typing_extensions import assert_type

import concord_kv
from concord_kv import Job, Queue, aio


class Mail(TypedDict):
    to: str


def typed_queue(db: concord_kv.Concord) -> None:
    mail: Queue[Mail] = db.queue("mail")
    assert_type(mail.enqueue({"to": "ada"}), str)
    mail.enqueue({"too": "ada"})  # type: ignore[typeddict-item]
    mail.submit(7)  # type: ignore[arg-type]
    mail.enqueue_many([7])  # type: ignore[list-item]
    mail.ensure_schedule("digest", 7, every=60)  # type: ignore[arg-type]
    assert_type(mail.jobs("dead")[0].value, Mail)

    def sign_up(tx: concord_kv.Transaction) -> None:
        tx.enqueue(mail, Mail(to="ada"))
        tx.enqueue(mail, 7)  # type: ignore[misc]

    @mail.worker()
    def send(job: Job[Mail], is_test: bool = False) -> int:
        assert_type(job.value["to"], str)
        return job.attempt

    @mail.worker()  # type: ignore[arg-type]
    def count(job: Job[int]) -> None:
        assert_type(send(Any, is_test=True), int)  # type: ignore[arg-type]


async def typed_queue_with_asyncio(db: aio.Concord) -> None:
    mail: aio.Queue[Mail] = db.queue("mail")
    await mail.enqueue(7)  # type: ignore[arg-type]

    @mail.worker()
    async def send(job: aio.Job[Mail]) -> None:
        assert_type(job.value, Mail)


async def typed_mirrors(db: concord_kv.Concord, other: aio.Concord) -> None:
    with db.mirror("settings/") as mirror:
        assert_type(next(mirror).revision, int)
        mirror.snapshot()["workers"] = 4  # type: ignore[index]
    assert_type((await other.mirror("settings/")).snapshot(), concord_kv.Snapshot)


def annotations_of_release_0_7(db: concord_kv.Concord, mail: Queue, info: concord_kv.JobInfo) -> None:
    other = db.queue("other")
    other.enqueue(info.value)

    @mail.worker()
    def send(job: Job) -> None:
        assert_type(job.value, Any)
