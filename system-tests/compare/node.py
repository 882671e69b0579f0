"""Runs a throwaway node of one program on loopback, and sends calls to it."""

from __future__ import annotations

import http.client
import json
import os
import re
import select
import shutil
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from answers import Answer, decode, find, normal
from calls import Call, text

# Waits for the answer to a call that has been sent.
Pending = Callable[[], Answer]

ROOT_TOKEN = "sk_concord_" + "A" * 43
ANSWER_SECONDS_MAX = 30
START_SECONDS_MAX = 120
ANSWER_HEADERS = (
    "content-type",
    "etag",
    "retry-after",
    "www-authenticate",
    "x-concord-revision",
    "x-concord-staleness-ms",
)
# The files that the stories name.
FILES = {
    "records": '{"key":"file:ü","value":1.5}\n{"key":"file:b c","value":"x","ttl":"1h"}\n',
    "txn": '{"success":[{"put":{"key":"file:t","value":1}},{"get":{"key":"file:t"}}]}',
}


def start(program: Path, words: list[str], folder: Path, variables: dict[str, str]) -> subprocess.Popen[bytes]:
    """Starts the program without the settings and contexts of the user."""
    return subprocess.Popen(
        [program, *words],
        cwd=folder,
        env={"PATH": os.defpath, "HOME": str(folder)} | variables,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )


def run(program: Path, words: list[str], folder: Path, variables: dict[str, str]) -> tuple[int, str]:
    """Returns the exit code and the output of a command that needs no node."""
    with start(program, words, folder, variables) as process:
        try:
            output, _ = process.communicate(timeout=ANSWER_SECONDS_MAX)
        finally:
            process.kill()
    return process.returncode, output.decode()


class Node:
    """A node with authentication, an audit log and the tenant `acme`."""

    def __init__(self, program: Path, top: Path) -> None:
        self.program = program
        self.folder = Path(tempfile.mkdtemp(dir=top))
        self.port = 0
        # The values of the placeholders.
        self.names: dict[str, Any] = {}
        self.tokens = {"administrator": ROOT_TOKEN}
        for name, content in FILES.items():
            (self.folder / name).write_text(content, "utf-8")
        variables = {
            "CONCORD_AUTH_MODE": "on",
            "CONCORD_ROOT_TOKEN": ROOT_TOKEN,
            "CONCORD_AUDIT_ENABLED": "true",
            "CONCORD_REQUEST_TIMEOUT": "20s",
        }
        words = ["start", "--data-dir=data", "--http=127.0.0.1:0", "--log=off"]
        self.process = start(program, words, self.folder, variables)

    def prepare(self) -> None:
        """Waits until the node serves, and creates the tenant."""
        self.port = self.read_port()
        self.ask("POST", "/api/v1/tenants", {"id": "acme"})
        answer = self.ask("POST", "/api/v1/tokens", {"name": "app", "roles": ["tenant_acme"]})
        self.tokens["tenant"] = find(answer, "token")

    def read_port(self) -> int:
        deadline = threading.Timer(START_SECONDS_MAX, self.process.kill)
        deadline.start()
        try:
            for line in self.process.stdout or []:
                if address := re.search(rb"127\.0\.0\.1:(\d+)", line):
                    return int(address[1])
        finally:
            deadline.cancel()
        raise RuntimeError(f"{self.program} has not started: {self.process.communicate()[1].decode()}")

    def stop(self) -> None:
        self.process.kill()
        self.process.communicate()
        shutil.rmtree(self.folder, ignore_errors=True)

    def ask(self, method: str, target: str, body: Any = None) -> Any:
        """Returns the body of the answer to a request of the administrator, which must succeed."""
        answer = self.request(method, target, ROOT_TOKEN, {}, body)()
        if not answer["ok"]:
            raise RuntimeError(f"{self.program} answered {method} {target} with {answer}")
        return answer["body"]

    def begin(self, call: Call, who: str, patience: float) -> Pending:
        """Sends a call without waiting, so that both programs work at the same time.

        A command that runs until it is stopped gets `patience` seconds for its first output.
        """
        call, token = call.filled(self.names), self.tokens[who]
        if call.is_request:
            return self.request(call.method, call.target(), token, call.parts["header"], call.parts["body"])
        address = f"127.0.0.1:{self.port}"
        variables = {"CONCORD_TOKEN": token, "CONCORD_ENDPOINTS": address}
        process = start(self.program, [f"--endpoints={address}", *call.words()], self.folder, variables)
        deadline = time.monotonic() + (patience if call.keeps_running else ANSWER_SECONDS_MAX)
        return lambda: finish_command(call, process, deadline)

    def request(self, method: str, target: str, token: str, headers: dict[str, Any], body: Any) -> Pending:
        content = None if body is None else json.dumps(body, ensure_ascii=False).encode()
        usual = {"Authorization": f"Bearer {token}"} | ({"Content-Type": "application/json"} if content else {})
        encoded = {name: text(value).encode() for name, value in (usual | headers).items()}
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=ANSWER_SECONDS_MAX)
        try:
            connection.request(method, target, content, encoded)
        except OSError:
            # An early refusal can still be read.
            pass
        return lambda: finish_request(connection)


def finish_request(connection: http.client.HTTPConnection) -> Answer:
    """Reads an answer. Of a stream, it reads only the first event."""
    try:
        response = connection.getresponse()
        if "event-stream" in response.getheader("content-type", ""):
            content = next((line.removeprefix(b"data:") for line in response if line.startswith(b"data:")), b"")
        else:
            content = response.read()
    except (OSError, http.client.HTTPException):
        return {"ok": False, "status": "no answer", "code": None}
    finally:
        connection.close()
    body = decode(content)
    return {
        "ok": response.status < 400,
        "status": response.status,
        "code": find(body, "code"),
        "body": body,
        "header": {name: response.headers[name] for name in ANSWER_HEADERS if name in response.headers},
    }


def finish_command(call: Call, process: subprocess.Popen[bytes], deadline: float) -> Answer:
    assert process.stdout is not None
    select.select([process.stdout], [], [], max(0, deadline - time.monotonic()))
    status: int | str
    try:
        output, errors = process.communicate(timeout=0.1 if call.keeps_running else max(1, deadline - time.monotonic()))
        status = process.returncode
    except subprocess.TimeoutExpired:
        process.kill()
        output, errors, status = process.communicate()[0], b"", "runs"
    code = re.search(rb'(?m)(?:^concord: |"code": ?")([a-z_]+)[:"]', errors)
    answer: Answer = {"ok": status in (0, "runs"), "status": status, "code": code[1].decode() if code else None}
    if "--output" in call.parts["flags"]:
        return answer | {"body": decode(output), "errors": decode(errors) if errors.startswith(b"{") else None}
    words = re.sub(r"(\S*\d\S*\s*)+", "# ", normal(output.decode(errors="replace"))).split()
    # Scripts read a plain value, but only people read a table.
    return answer | {"table" if len(words) > 1 else "value": " ".join(words)}
