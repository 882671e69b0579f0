"""A `get` that is no hit calls few functions, and still has the retries and the checks of every request."""

import asyncio
import contextlib
import gc
import math
import os
import socket
import sys
import threading
from pathlib import Path

import pytest
from processes import PATIENCE, background, wait_for
from relay import rejection

import concord_kv
from concord_kv import aio
from concord_kv._drivers.threads import Threads, finish
from concord_kv._transport.messages import Request
from concord_kv._transport.pool import REQUESTS_MAX
from concord_kv._transport.semaphore import Semaphore

PACKAGE = str(Path(concord_kv.__file__).parent)


@contextlib.contextmanager
def calls_of_the_package():
    """Collects their frames. A coroutine that continues keeps its frame."""
    frames = {}

    def note(frame, event, _):
        if event == "call" and frame.f_code.co_filename.startswith(PACKAGE):
            frames[frame] = frame.f_code.co_name

    before = sys.getprofile()
    # The collector would close the connections of other tests.
    gc.disable()
    sys.setprofile(note)
    try:
        yield frames.values()
    finally:
        sys.setprofile(before)
        gc.enable()


def test_a_blocking_get_calls_few_functions(db, monkeypatch):
    db.put("key", "value")
    # As after many reads without a hit.
    monkeypatch.setattr(db._client.pool().cache, "_credits", 0)
    with calls_of_the_package() as names:
        assert db.get("key") == "value"
    assert len(names) <= 29, list(names)


async def test_a_get_of_a_task_calls_few_functions(directory, monkeypatch):
    async with aio.open(directory, timeout=PATIENCE) as db:
        await db.put("key", "value")
        monkeypatch.setattr(db._client.pool().cache, "_credits", 0)
        with calls_of_the_package() as names:
            assert await db.get("key") == "value"
    assert len(names) <= 31, list(names)


def test_a_get_on_an_idle_connection_is_repeated(relayed, relay):
    relayed.put("key", 1)
    answers = iter([rejection(503, "no_quorum", retryable=True), (502, b"<html>")])
    relay.intercept = lambda *_: next(answers, None)
    assert relayed.get("key") == 1
    assert next(answers, None) is None


def test_an_absent_key_takes_one_request(relayed, relay):
    relayed.put("key", 1)
    paths = []
    relay.intercept = lambda path, _: paths.append(path)
    assert relayed.get("absent", 2) == 2
    assert paths == ["/api/v1/kv/absent"]


def test_a_get_on_an_idle_connection_leaves_a_silent_endpoint(relay, node):
    with concord_kv.connect([relay.url, node.url], timeout=PATIENCE) as db:
        db.put("key", 1)
        paths, is_over = [], threading.Event()
        relay.intercept = lambda path, _: paths.append(path) or (is_over.wait(PATIENCE) and (503, b""))
        assert db.get("key") == 1
        is_over.set()
        assert len(paths) == 1 and db._client.pool().endpoint.name == node.url


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_refused_get_on_an_idle_connection_is_repeated_only_with_a_new_token(relay, tmp_path, is_replaced):
    file = tmp_path / "token"
    file.write_text("old")
    with concord_kv.connect(relay.url, token_file=file, timeout=PATIENCE) as db:
        db.put("key", 1)
        file.write_text("new" if is_replaced else "old")
        answers = iter([rejection(401, "unauthorized", retryable=False)])
        relay.intercept = lambda *_: next(answers, None)
        with contextlib.nullcontext() if is_replaced else pytest.raises(concord_kv.Error, match="unauthorized"):
            assert db.get("key") == 1


def test_a_child_does_not_repeat_the_get_of_its_parent(relayed, relay):
    relayed.put("key", 1)
    pool, paths = relayed._client.pool(), []

    def fork(path, _):
        paths.append(path)
        pool.pid = os.getppid()
        return rejection(503, "no_quorum", retryable=True)

    relay.intercept = fork
    with pytest.raises(concord_kv.Error, match="parent process"):
        relayed.get("key")
    assert len(paths) == 1


def test_a_get_on_an_idle_connection_needs_a_permit(relayed):
    relayed.put("key", 1)
    requests = relayed._client.pool().requests
    assert all(requests.try_acquire(holder, math.inf) for holder in range(REQUESTS_MAX))
    get = background(relayed.get, "key")
    wait_for(lambda: requests._waiters)
    requests.release(0)
    assert get.result(PATIENCE) == 1
    assert len(requests._holders) == REQUESTS_MAX - 1


def test_a_permit_has_one_holder_wherever_another_caller_interrupts_its_handover():
    def overtake(frame, event, _):
        if event == "line" and frame.f_code.co_name in ("release", "_admit"):
            tries.append(semaphore.try_acquire("late", math.inf))
        return overtake

    semaphore, tries = Semaphore(Threads(), 1), []
    assert semaphore.try_acquire("first", math.inf)
    assert not finish(semaphore.acquire("waiter", 0, math.inf))
    before = sys.gettrace()
    sys.settrace(overtake)
    try:
        semaphore.release("first")
    finally:
        sys.settrace(before)
    assert tries and not any(tries) and list(semaphore._holders) == ["waiter"]


def test_a_get_that_has_begun_before_a_close_or_a_fork_sends_nothing(relayed, relay, monkeypatch):
    relayed.put("key", 1)
    paths = []
    relay.intercept = lambda path, _: paths.append(path)
    inherited, late = (relayed._client.send(Request("GET", "/kv/key")) for _ in range(2))
    with monkeypatch.context() as patch, pytest.raises(concord_kv.Error, match="parent process"):
        patch.setattr(relayed._client.pool(), "pid", os.getppid())
        asyncio.run(inherited)
    relayed.close()
    for get in [lambda: asyncio.run(late), lambda: relayed.get("key")]:
        with pytest.raises(concord_kv.Error, match="the handle is closed"):
            get()
    assert paths == []


@pytest.mark.parametrize("surplus", ["part", "whole"])
def test_a_connection_with_more_than_the_answer_is_not_used_again(surplus):
    def answer(value):
        body = b'{"data":{"value":%d}}' % value
        return b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body)

    def serve():
        for value in (1, 2):
            connection = connections.enter_context(listener.accept()[0])
            connection.recv(4096)
            connection.sendall(answer(value) + answer(0)[: 10 if surplus == "part" else None])

    with socket.create_server(("127.0.0.1", 0)) as listener, contextlib.ExitStack() as connections:
        served = background(serve)
        with concord_kv.connect(f"127.0.0.1:{listener.getsockname()[1]}", timeout=PATIENCE) as db:
            assert db.get("a") == 1
            assert not db._client.pool().take_idle(db._client.pool().endpoint)
            assert db.get("b") == 2
        served.result(PATIENCE)
