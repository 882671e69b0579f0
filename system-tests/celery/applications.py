"""Runs pretalx by its variables alone, with Flower and django-celery-beat beside it. `run` starts it."""

import argparse
import contextlib
import email
import http.client
import json
import os
import socketserver
import subprocess
import sys
import threading
import urllib.parse

import servers
from servers import wait

WORKERS = {"one@test", "two@test"}
USER = "ada@concord.test"
MAIL_TASK = "pretalx.common.send_mail"
SCHEDULE = f"""
import json
from django_celery_beat.models import IntervalSchedule, PeriodicTask

PeriodicTask.objects.create(
    name="digest",
    task="{MAIL_TASK}",
    interval=IntervalSchedule.objects.create(every=2, period="seconds"),
    kwargs=json.dumps(dict(to=["{USER}"], subject="Digest", body="News", html=None)),
)
"""

subjects = []


class Mailbox(socketserver.StreamRequestHandler):
    """Enough of SMTP to note the subject of each mail."""

    def handle(self):
        self.wfile.write(b"220 ready\r\n")
        for line in self.rfile:
            if line.upper().startswith(b"DATA"):
                self.wfile.write(b"354 continue\r\n")
                subjects.append(email.message_from_bytes(b"".join(iter(self.rfile.readline, b".\r\n")))["Subject"])
            self.wfile.write(b"221 bye\r\n" if line.upper().startswith(b"QUIT") else b"250 ok\r\n")


def start(name, arguments, **variables):
    with open(f"{name}.log", "a") as log:
        return subprocess.Popen([sys.executable, "-m", *arguments], env=os.environ | variables, stdout=log, stderr=log)


def complete(name, arguments, **variables):
    assert start(name, arguments, **variables).wait() == 0, f"see {name}.log"


def request(port, method, path, body=None, headers=None):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=servers.PATIENCE)) as connection:
        connection.request(method, path, body, headers or {})
        response = connection.getresponse()
        return response.status, response.read()


def start_pretalx(uri, port):
    """Returns its workers."""
    mailbox = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Mailbox)
    threading.Thread(target=mailbox.serve_forever, daemon=True).start()
    os.environ.update(
        PRETALX_CELERY_BROKER=uri,
        PRETALX_CELERY_BACKEND=uri,
        PRETALX_DATA_DIR=os.path.abspath("pretalx"),
        PRETALX_DEBUG="False",
        PRETALX_MAIL_HOST="127.0.0.1",
        PRETALX_MAIL_PORT=str(mailbox.server_address[1]),
        PRETALX_SITE_URL=f"http://127.0.0.1:{port}",
    )
    complete("setup", ["pretalx", "migrate"])
    user = {"DJANGO_SUPERUSER_EMAIL": USER, "DJANGO_SUPERUSER_PASSWORD": "for tests"}
    complete("setup", ["pretalx", "createsuperuser", "--noinput"], **user)
    start("web", ["pretalx", "runserver", "--noreload", f"127.0.0.1:{port}"])
    worker = ["celery", "--app=pretalx.celery_app", "worker", "--concurrency=1", "--loglevel=INFO"]
    return [start(name, [*worker, f"--hostname={name}"]) for name in WORKERS]


def reset_password(port):
    token = "t" * 32
    headers = {"Content-Type": "application/x-www-form-urlencoded", "Cookie": f"pretalx_csrftoken={token}"}
    form = urllib.parse.urlencode({"login_email": USER, "csrfmiddlewaretoken": token})
    wait("pretalx listens", lambda: servers.listens(port))
    status, _ = request(port, "POST", "/orga/reset/", form, headers)
    assert status == 302, f"pretalx has answered {status}: see web.log"
    wait("the mail for the password arrives", lambda: "Password recovery" in subjects)


def run_beat(uri):
    project = {"DJANGO_SETTINGS_MODULE": "beat_project"}
    complete("beat", ["django", "migrate"], **project)
    complete("beat", ["django", "shell", "--command", SCHEDULE], **project)
    command = ["celery", "--app=beat_project", f"--broker={uri}", "beat", "--loglevel=INFO"]
    beat = start("beat", [*command, "--scheduler=django_celery_beat.schedulers:DatabaseScheduler"], **project)
    wait("three scheduled mails arrive", lambda: subjects.count("Digest") >= 3)
    beat.terminate()
    beat.wait(servers.PATIENCE)


class Flower:
    def __init__(self):
        self.port = servers.free_port()
        command = ["celery", "--app=pretalx.celery_app", "flower", "--address=127.0.0.1", f"--port={self.port}"]
        start("flower", command, FLOWER_UNAUTHENTICATED_API="true")
        wait("Flower listens", lambda: servers.listens(self.port))

    def call(self, path, method="GET", body=None):
        status, answer = request(self.port, method, f"/api/{path}", body and json.dumps(body))
        assert status == 200, f"Flower has answered {status} for {path}: {answer}"
        return json.loads(answer)

    def online(self):
        """Flower learns this from events."""
        return {name for name, is_alive in self.call("workers?status=1").items() if is_alive}

    def inspected(self):
        """Flower learns this from broadcasts and their replies."""
        workers = self.call("workers?refresh=1")
        return {
            name for name, facts in workers.items() if MAIL_TASK in facts.get("registered", []) and "stats" in facts
        }

    def mails(self):
        return [task for task in self.call("tasks?state=SUCCESS").values() if USER in (task["kwargs"] or "")]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--store", choices=servers.STORES, default="concord")
    uri = servers.concord_uri("data") if parser.parse_args().store == "concord" else servers.Redis("data").uri
    port = servers.free_port()
    workers = start_pretalx(uri, port)
    flower = Flower()
    wait("Flower shows that the workers are online", lambda: flower.online() == WORKERS)
    wait("Flower shows the workers' details", lambda: flower.inspected() == WORKERS)
    for name in WORKERS:
        enable = ["celery", f"--broker={uri}", "control", "enable_events", f"--destination={name}", "--timeout=60"]
        complete("control", enable)

    reset_password(port)
    run_beat(uri)
    wait("Flower shows a task for each mail", lambda: len(flower.mails()) == len(subjects))
    for task in flower.mails():
        assert task["name"] == MAIL_TASK and task["worker"] in WORKERS, task
    assert subjects.count("Password recovery") == 1, subjects
    # Its lack of a recipient makes this task do nothing.
    sent = flower.call(f"task/async-apply/{MAIL_TASK}", "POST", {"args": [[], "Nothing", "", None]})
    wait("Flower reads a result", lambda: flower.call(f"task/result/{sent['task-id']}")["state"] == "SUCCESS")

    for worker in workers:
        worker.terminate()
    assert [worker.wait(servers.PATIENCE) for worker in workers] == [0, 0]
    wait("Flower shows that the workers are offline", lambda: not flower.online())
    print(f"passed: {len(subjects)} mails have arrived, and Flower has shown {len(WORKERS)} workers and their tasks")


if __name__ == "__main__":
    main()
