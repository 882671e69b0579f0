"""The application of `kills.py`. Each run of a task adds a line to the file `runs`."""

import json
import os
import time
import uuid
from pathlib import Path

from celery import Celery, signals

TTL = 5
RUNS = Path("runs")

app = Celery(broker=os.environ["STORE_URI"], backend=os.environ["STORE_URI"])
app.conf.update(
    # The second option is for Redis.
    broker_transport_options={"ttl": TTL, "visibility_timeout": TTL},
    task_acks_late=True,
    task_reject_on_worker_lost=True,
    worker_send_task_events=True,
)


@signals.before_task_publish.connect
def mark_message(headers, **_):
    """Distinguishes a task that was sent twice from a message that was delivered twice."""
    headers["message"] = uuid.uuid4().hex


@signals.worker_ready.connect
def report_start(**_):
    Path(f"ready-{os.getpid()}").touch()


def note(request, name):
    run = {
        "name": name,
        "at": time.time(),
        "message": request.message,
        "is_redelivered": bool(request.delivery_info.get("redelivered")),
    }
    with RUNS.open("ab", buffering=0) as file:
        file.write(f"{json.dumps(run)}\n".encode())


@app.task(bind=True)
def work(self, name, seconds):
    note(self.request, name)
    time.sleep(seconds)
    return name


@app.task(bind=True)
def end_chord(self, members, name):
    note(self.request, name)
    return members
