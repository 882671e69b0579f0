"""The application of the tests with real workers. Its tasks leave their traces as files, which need no store."""

import json
import os
import signal
import time
from pathlib import Path

from celery import Celery, group
from celery.exceptions import Reject


def create(uri, traces, backend=None, **settings):
    app = Celery("shop", broker=uri, backend=backend or uri, set_as_current=False)
    app.conf.update({"broker_transport_options": {"ttl": 5}, "broker_connection_retry_on_startup": True, **settings})
    traces = Path(traces)

    def trace(name, task):
        with (traces / name).open("a") as file:
            print(bool(task.request.delivery_info["redelivered"]), file=file)

    def task(function):
        return app.task(function, name=function.__name__, bind=True, shared=False, lazy=False)

    @task
    def echo(self, value):
        return value

    @task
    def note(self, *arguments):
        """The last argument is its name, so it can be the body of a chord."""
        trace(arguments[-1], self)
        return arguments[0]

    @task
    def hold(self, name, gate="gate"):
        trace(name, self)
        while not (traces / gate).exists():
            time.sleep(0.02)
        return name

    @task
    def compute(self, name):
        """Under gevent, it never yields."""
        trace(name, self)
        while not (traces / "gate").exists():
            sum(range(10_000))
        return name

    @task
    def fail(self, text):
        raise ValueError(text)

    @task
    def kill(self, name, whole_worker):
        trace(name, self)
        os.kill(0 if whole_worker else os.getpid(), signal.SIGKILL)

    @task
    def reject(self, name, times):
        trace(name, self)
        if len((traces / name).read_text().split()) <= times:
            raise Reject(requeue=True)
        return name

    @task
    def again(self):
        if self.request.retries < 2:
            raise self.retry(countdown=0)
        return self.request.retries

    @task
    def progress(self, name):
        for step in range(3):
            self.update_state(state="PROGRESS", meta=step)
        trace(name, self)
        return "done"

    @task
    def large(self, size, fails):
        if fails:
            raise ValueError("x" * size)
        return "x" * size

    @task
    def spread(self, values):
        return self.replace(group(app.signature("echo", [value]) for value in values))

    @task
    def recruit(self, value):
        self.add_to_chord(app.signature("echo", [value]))
        return "recruiter"

    return app


if settings := os.environ.get("SHOP"):
    app = create(**json.loads(settings))
    app.set_default()
