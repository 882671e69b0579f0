"""Locks, elections and instances over HTTP, with copies of requests that arrive late, and with nodes that go away."""

import contextlib
import http.client
import json
import os
import secrets
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

import pytest
from processes import PATIENCE, background, wait_for

names = pytest.mark.parametrize("name", ["/locks/x", "/elections/x"])
# A node gives up a single write much earlier.
OUTAGE_SECONDS = 15


class Answer(NamedTuple):
    status: int
    # The data, or the error.
    content: dict


def send(node, method, path, body=None, headers=None):
    with contextlib.closing(http.client.HTTPConnection(node.address, timeout=PATIENCE)) as connection:
        data = None if body is None else json.dumps(body)
        connection.request(method, f"/api/v1{path}", data, {"content-type": "application/json", **(headers or {})})
        response = connection.getresponse()
        document = json.load(response)
    return Answer(response.status, document.get("error") or document["data"])


def succeed(node, method, path, body=None, headers=None):
    answer = send(node, method, path, body, headers)
    assert answer.status == 200, answer
    return answer.content


def grant(node):
    return succeed(node, "POST", "/leases", {"ttl": "10m"})["id"]


def new_key():
    return {"idempotency-key": secrets.token_hex()}


def new_write_id(node):
    return {"x-concord-write-id": f"{succeed(node, 'GET', '/write-position')['position']}-{secrets.token_hex(16)}"}


def body_for(name, **fields):
    """Only a candidate has a value."""
    return {**fields, "value": "candidate"} if name.startswith("/elections") else fields


def is_taken(node, name):
    """Asks as another client would."""
    answer = send(node, "POST", name, body_for(name, ttl="10m"))
    assert answer.status in (200, 412), answer
    if answer.status == 200:
        succeed(node, "DELETE", f"{name}?lease={answer.content['lease']}")
    return answer.status == 412


def waiting_tokens(node):
    return [waiter["token"] for waiter in succeed(node, "GET", "/locks/x")["waiting"]]


def follower_and_others(cluster):
    """A leader could keep a write in its log through an outage. A follower cannot."""

    def is_follower(node):
        return node.call("GET", "/status")["role"] == "follower"

    follower = next(filter(is_follower, cluster))
    return follower, [node for node in cluster if node is not follower]


@names
def test_a_late_release_does_not_end_the_next_acquisition_with_its_lease(node, name):
    lease = grant(node)
    first = succeed(node, "POST", name, body_for(name, lease=lease))
    release = f"{name}?lease={lease}&token={first['token']}"
    succeed(node, "DELETE", release)
    not_held = send(node, "DELETE", release)
    second = succeed(node, "POST", name, body_for(name, lease=lease))

    late = send(node, "DELETE", release)
    assert is_taken(node, name)
    assert (late.status, late.content["code"]) == (404, not_held.content["code"])
    succeed(node, "DELETE", f"{name}?lease={lease}&token={second['token']}")
    assert not is_taken(node, name)


def test_a_late_deregistration_does_not_end_the_next_registration_with_its_lease(node):
    lease = grant(node)
    instance = "/services/web/instances/a"
    first = succeed(node, "PUT", instance, {"value": "first", "lease": lease})
    deregistration = f"{instance}?lease={lease}&token={first['token']}"
    succeed(node, "DELETE", deregistration)
    second = succeed(node, "PUT", instance, {"value": "second", "lease": lease})

    assert send(node, "DELETE", deregistration).status == 404
    assert [found["value"] for found in succeed(node, "GET", "/services/web")["instances"]] == ["second"]
    succeed(node, "DELETE", f"{instance}?lease={lease}&token={second['token']}")


def test_a_release_whose_token_is_no_number_changes_nothing(node):
    lease = grant(node)
    succeed(node, "POST", "/locks/x", {"lease": lease})
    assert send(node, "DELETE", f"/locks/x?lease={lease}&token=seven").status == 400
    assert is_taken(node, "/locks/x")


@names
@pytest.mark.parametrize("wait", [{}, {"wait": "1s"}], ids=["at_once", "waiting"])
def test_a_late_acquisition_with_a_key_does_not_follow_its_release(node, name, wait):
    lease = grant(node)
    request = ("POST", name, body_for(name, lease=lease, **wait), new_key())
    token = succeed(node, *request)["token"]
    assert succeed(node, *request)["token"] == token
    succeed(node, "DELETE", f"{name}?lease={lease}&token={token}")

    assert send(node, *request).status in (404, 412)
    assert not is_taken(node, name)


@pytest.mark.parametrize("has_own_lease", [True, False], ids=["lease", "ttl"])
def test_polls_with_one_key_get_a_free_lock_once(node, has_own_lease):
    poll = ("POST", "/locks/x", {"lease": grant(node)} if has_own_lease else {"ttl": "10m"}, new_key())
    holder = succeed(node, "POST", "/locks/x", {"ttl": "10m"})
    assert [send(node, *poll).status for _ in range(3)] == [412] * 3
    succeed(node, "DELETE", f"/locks/x?lease={holder['lease']}")
    held = succeed(node, *poll)
    assert succeed(node, *poll)["token"] == held["token"]
    succeed(node, "DELETE", f"/locks/x?lease={held['lease']}&token={held['token']}")

    assert send(node, *poll).status in (404, 412)
    assert not is_taken(node, "/locks/x")


def test_one_key_serves_an_acquisition_its_repeat_without_a_wait_and_its_release(node):
    lease = grant(node)
    key = new_key()
    token = succeed(node, "POST", "/locks/x", {"lease": lease, "wait": "1s"}, key)["token"]
    assert succeed(node, "POST", "/locks/x", {"lease": lease}, key)["token"] == token
    succeed(node, "DELETE", f"/locks/x?lease={lease}&token={token}", headers=key)
    assert not is_taken(node, "/locks/x")


@pytest.mark.parametrize("mark", ["key", "write_id", "lease"])
def test_a_waiter_that_can_retry_keeps_its_position_when_its_node_stops(cluster, mark):
    stopping, (other, _) = follower_and_others(cluster)
    holder = succeed(other, "POST", "/locks/x", {"ttl": "10m"})
    body = {"lease": grant(other)} if mark == "lease" else {"ttl": "10m"}
    headers = {"key": new_key(), "write_id": new_write_id(other), "lease": {}}[mark]
    request = ("POST", "/locks/x", {**body, "wait": "60s"}, headers)
    first_attempt = background(send, stopping, *request)
    (token,) = wait_for(lambda: waiting_tokens(stopping))
    stopping.process.terminate()
    assert first_attempt.result(PATIENCE).status != 200
    stopping.process.wait(PATIENCE)

    assert waiting_tokens(other) == [token]
    retry = background(succeed, other, *request)
    succeed(other, "DELETE", f"/locks/x?lease={holder['lease']}")
    assert retry.result(PATIENCE)["token"] == token


def test_a_waiter_that_cannot_retry_leaves_no_key_when_its_node_stops(cluster):
    stopping, (other, _) = follower_and_others(cluster)
    succeed(other, "POST", "/locks/x", {"ttl": "10m"})
    waiter = background(send, stopping, "POST", "/locks/x", {"ttl": "1h", "wait": "5m"})
    wait_for(lambda: waiting_tokens(stopping))
    stopping.process.terminate()
    assert waiter.result(PATIENCE).status != 200
    stopping.process.wait(PATIENCE)
    assert waiting_tokens(other) == []


def test_after_a_long_outage_only_a_waiter_that_can_retry_has_its_key(cluster):
    alone, others = follower_and_others(cluster)
    holder = succeed(alone, "POST", "/locks/x", {"ttl": "10m"})
    request = ("POST", "/locks/x", {"ttl": "1h", "wait": "60s"})
    key = new_key()
    without_key = background(send, alone, *request)
    wait_for(lambda: waiting_tokens(alone))
    with_key = background(send, alone, *request, key)
    (token,) = wait_for(lambda: waiting_tokens(alone)[1:])
    for node in others:
        node.kill()
    assert [waiter.result(PATIENCE).content["code"] for waiter in (without_key, with_key)] == ["not_ready"] * 2
    sent_away_at = time.monotonic()
    wait_for(lambda: time.monotonic() > sent_away_at + OUTAGE_SECONDS)
    for node in others:
        node.start()
    wait_for(lambda: all(node.is_ready() for node in cluster))

    succeed(alone, "DELETE", f"/locks/x?lease={holder['lease']}")
    assert succeed(alone, *request, key)["token"] == token


def test_the_client_of_the_manual_waits_at_a_node_that_answers_and_leaves_nothing(node):
    page = Path(__file__).resolve().parents[1] / "docs/reference/http-locks.md"
    program = page.read_text().split("```python\n")[1].split("```")[0]
    held = succeed(node, "POST", "/locks/nightly", {"ttl": "10m"})
    # The first address refuses connections.
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        endpoints = f"127.0.0.1:{closed.getsockname()[1]},{node.address}"
        environment = {**os.environ, "CONCORD_ENDPOINTS": endpoints}
        with subprocess.Popen([sys.executable, "-c", program], env=environment) as client:
            try:
                wait_for(lambda: succeed(node, "GET", "/locks/nightly")["waiting"])
                succeed(node, "DELETE", f"/locks/nightly?lease={held['lease']}")
                assert client.wait(PATIENCE) == 0
            finally:
                client.kill()
    assert succeed(node, "GET", "/kv/nightly:step")["value"] == 2
    assert succeed(node, "GET", "/locks/nightly")["holder"] is None
