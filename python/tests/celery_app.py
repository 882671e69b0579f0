"""The application of the tests with real workers. Its tasks leave their traces as files, which need no store."""

import base64
import functools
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
        """A spawned child of a worker has a copy of the application, which gets only shared tasks."""
        return app.task(function, name=function.__name__, bind=True, shared="SHOP" in os.environ, lazy=False)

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
    def crash(self, name, neighbours):
        """Kills its worker. The first three times, it waits for other tasks to run beside it."""
        trace(name, self)
        starts = len((traces / name).read_text().split())
        deadline = time.monotonic() + (60 if starts < 4 else 0)
        while time.monotonic() < deadline and len(list(traces.glob(f"running-{os.getpid()}-*"))) < neighbours:
            time.sleep(0.02)
        os.kill(0, signal.SIGKILL)

    @task
    def neighbour(self, name):
        """The first three times, it runs until its worker is killed."""
        trace(name, self)
        (traces / f"running-{os.getpid()}-{name}").touch()
        time.sleep(60 if len((traces / name).read_text().split()) < 4 else 0.3)
        return name

    @task
    def noise(self, *arguments, retries=0):
        """The last arguments are its name, and the size of a result that the store cannot compress much."""
        *_, name, size = arguments
        if self.request.retries < retries:
            raise self.retry(countdown=0.1)
        trace(name, self)
        return base64.b64encode(os.urandom(size * 3 // 4)).decode()

    @task
    def grow(self, *arguments, retries=0, countdown=0.1):
        """Like `noise`, but each start leaves a trace, with the id of the task and the number of its retry."""
        with (traces / "runs").open("a") as file:
            print(self.request.id, self.request.retries, file=file)
        if self.request.retries < retries:
            raise self.retry(countdown=countdown)
        return base64.b64encode(os.urandom(arguments[-1] * 3 // 4)).decode()

    @task
    def loop(self, *arguments):
        """Keeps sending itself, in the way that its last argument names."""
        way = arguments[-1]
        trace(way, self)
        itself = app.signature("loop", [way])
        if way == "retry":
            raise self.retry(countdown=0, max_retries=1 << 30)
        if way == "replace":
            raise self.replace(itself)
        if way == "chain":
            itself |= app.signature("echo")
        itself.apply_async(link=app.signature("echo") if way == "link" else None)

    def afterwards(function):
        """Like a decorator that sends a task when its transaction has committed."""

        @functools.wraps(function)
        def wrapper(self, name):
            function(self, name)
            app.signature("echo", [name]).delay()

        return wrapper

    @task
    @afterwards
    def decorated(self, name):
        trace(name, self)

    @task
    def undecorated(self, name):
        trace(name, self)
        app.signature("echo", [name]).delay()

    @task
    def flood(self):
        while True:
            app.signature("echo", [os.urandom(5000).hex()], queue="unread").delay()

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
