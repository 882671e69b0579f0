"""The application of `celery_compare.py`. As a program, it is a worker that takes a URI and options of Celery."""

import sys
from pathlib import Path

from celery import Celery, Task, signals


def adder(uri: str) -> Task:
    """Returns the only task of a new application, which has Celery's default settings."""
    app = Celery(broker=uri, backend=uri, set_as_current=False)
    return app.task(name="add", shared=False, lazy=False)(add)


def add(first: int, second: int) -> int:
    return first + second


def report_start(sender: object, **_: object) -> None:
    Path(f"ready-{sender.hostname}").touch()


if __name__ == "__main__":
    signals.worker_ready.connect(report_start)
    adder(sys.argv[1]).app.worker_main(["--quiet", "worker", *sys.argv[2:]])
