"""Mirrors: whole revisions, and what they do in outages, after a restore, without rights and in a forked child."""

import asyncio
import gc
import os
import secrets
import shutil
import subprocess
import threading

import pytest
from processes import PATIENCE, Node, background, kill_program, wait_for
from relay import rejection

import concord_kv
from concord_kv import aio

GEVENT = "import gevent.monkey\ngevent.monkey.patch_all()"
# Without its hooks, Python itself hangs in the child if another thread was waiting for the GIL. So the mirror's
# thread keeps the GIL until it is parked, and stays there until the fork.
WITHOUT_HOOKS = """
import ctypes, sys, threading
sys.setswitchinterval(1000)
parked, forked = threading.Event(), threading.Event()

def park(*_):
    sys.setprofile(None)
    parked.set()
    forked.wait()

def fork_without_hooks():
    parked.wait()
    threading.setprofile(None)
    if child := ctypes.PyDLL(None).fork():
        forked.set()
    return child

threading.setprofile(park)
"""


def following(mirror):
    return background(next, mirror).result(PATIENCE)


def refusal(mirror):
    try:
        mirror.snapshot()
    except concord_kv.Error as error:
        return error.code
    return None


def threads():
    return {thread for thread in threading.enumerate() if thread.name == "concord-mirror"}


def test_a_snapshot_is_read_only_and_shows_no_values(db):
    revision = db.put_many({"app/z": b"secret", "app/db/hosts": ["secret"], "app/n": "32", "apple": 1})
    with db.mirror("app/") as mirror:
        snapshot = mirror.snapshot()
        snapshot["db/hosts"].append("mine")
        assert list(snapshot.items()) == [("db/hosts", ["secret"]), ("n", "32"), ("z", b"secret")]
        assert snapshot.revision == revision and "n" in snapshot
        with pytest.raises(TypeError):
            snapshot["n"] = 1
        assert "secret" not in repr([mirror, snapshot, snapshot.values(), snapshot.items()])


def test_a_mirror_stays_current_without_iteration_and_keeps_no_backlog(db, directory):
    db.put_many({"app/gone": 1, "app/n": 0})
    with db.mirror("app/") as mirror:
        first = next(mirror)
        db.delete("app/gone")
        db.put("app/brief", 1, ttl=0.1)
        for number in range(1, 6):
            db.put("app/n", number)
        wait_for(lambda: mirror.snapshot() == {"n": 5})
        assert following(mirror) == {"n": 5} and first == {"gone": 1, "n": 0}
        kill_program(directory)
        db.put("app/n", 6)
        assert following(mirror) == {"n": 6}


def test_a_revision_of_several_pages_appears_at_once(relayed, relay, remote):
    seen = []

    def look(path, _body):
        if "after=" in path:
            seen.append(("." in path.partition("after=")[2].partition("&")[0], len(mirror.snapshot())))

    with relayed.mirror("app/") as mirror:
        assert next(mirror) == {}
        relay.intercept = look
        revision = remote.put_many({f"app/{number}": number for number in range(2500)})
        snapshot = following(mirror)
        relay.intercept = lambda *_: None
        assert (len(snapshot), snapshot.revision) == (2500, revision)
        assert {size for is_within_revision, size in seen if is_within_revision} == {0}


def test_a_mirror_follows_its_handle_to_another_store(db, node):
    db.put("app/a", 1)
    node.call("PUT", "/kv/app%2Fb", {"value": 2})
    with concord_kv.connect(node.url, timeout=PATIENCE) as moved, moved.mirror("app/") as mirror:
        assert next(mirror) == {"b": 2}
        # As the fixture `concord_redirect` does.
        moved._client.use(db._client.settings)
        assert following(mirror) == {"a": 1}


def test_a_mirror_keeps_its_snapshot_in_an_outage_and_continues_after_compaction(relay, remote, node, caplog):
    remote.put_many({"app/a": 1, "app/gone": 1})
    with concord_kv.connect(relay.url, timeout=2) as impatient, impatient.mirror("app/") as mirror:
        relay.intercept = lambda *_: (503, b"<html>")
        remote.put("app/a", 2)
        wait_for(lambda: "the mirror of 'app/' waits for the store" in caplog.text)
        last = next(mirror)
        remote.delete("app/gone")
        node.call("POST", "/cluster/compact", {"revision": remote.put("app/a", 3)})
        assert mirror.snapshot() == last and "gone" in last
        relay.intercept = lambda *_: None
        assert following(mirror) == {"a": 3}


def test_a_mirror_repeats_only_the_request_that_the_rate_has_refused(relay, relayed, remote):
    paths = []

    def refuse_every_other(path, _body):
        paths.append(path)
        return rejection(429, "rate_limited", retry_after_ms=1, retryable=True) if len(paths) % 2 else None

    relay.intercept = refuse_every_other
    with relayed.mirror("app/") as mirror:
        assert next(mirror) == {}
        for number in range(3):
            remote.put("app/a", number)
            assert following(mirror) == {"a": number}
    assert sum("/kv?" in path for path in paths) == 2


def test_a_mirror_follows_restores_and_another_store(remote, node, tmp_path):
    concord = ["concord", "--endpoints", node.url, "backup"]
    remote.put("app/a", 1)
    subprocess.run([*concord, "create", "--to", tmp_path / "backup"], check=True)
    remote.put("app/a", True)
    with remote.mirror("app/") as mirror:
        assert next(mirror)["a"] is True
        subprocess.run([*concord, "restore", tmp_path / "backup", "--yes"], check=True)
        assert repr(following(mirror)["a"]) == "1"
        node.kill()
        shutil.rmtree(tmp_path / "node")
        node.start()
        assert following(mirror) == {}
        remote.put("app/b", 2)
        assert following(mirror) == {"b": 2}


def test_a_mirror_changes_its_node_and_can_start_without_a_quorum(cluster):
    with concord_kv.connect([node.url for node in cluster], timeout=PATIENCE) as db, db.mirror("app/") as mirror:
        cluster[0].kill()
        db.put("app/a", 1)
        wait_for(lambda: mirror.snapshot() == {"a": 1})
        wait_for(lambda: cluster[2].call("GET", "/kv?prefix=app/&consistency=eventual")["items"])
        cluster[1].kill()
        with db.mirror("app/", consistency="eventual") as late:
            assert late.snapshot() == mirror.snapshot() == {"a": 1}
            cluster[0].start()
            db.put("app/a", 2)
            wait_for(lambda: late.snapshot() == mirror.snapshot() == {"a": 2})


def test_a_mirror_refuses_a_prefix_while_its_token_may_read_only_a_part(tmp_path):
    root = f"sk_concord_{secrets.token_urlsafe(32)}"
    with Node(tmp_path / "node", CONCORD_AUTH_MODE="on", CONCORD_ROOT_TOKEN=root) as node:
        wait_for(node.is_ready)

        def concord(*arguments):
            variables = {**os.environ, "CONCORD_TOKEN": root, "CONCORD_ENDPOINTS": node.url}
            return subprocess.check_output(["concord", *arguments], env=variables, text=True, timeout=PATIENCE)

        concord("role", "create", "app", "--permissions", "read", "--at", "app/db/*")
        token_file = tmp_path / "token"
        token_file.write_text(concord("token", "create", "--name", "app", "--role", "app"))
        concord("put", "app/mode", "fast")
        with concord_kv.connect(node.url, timeout=PATIENCE, token_file=token_file) as db:
            with pytest.raises(concord_kv.Error, match="forbidden"):
                db.mirror("app/")
            concord("acl", "set", "app", "app/*", "--permissions", "read")
            with db.mirror("app/") as mirror:
                assert next(mirror) == {"mode": "fast"}
                concord("acl", "delete", "app", "app/*")
                with pytest.raises(concord_kv.Error, match="forbidden"):
                    following(mirror)
                assert refusal(mirror) == "forbidden"
                concord("acl", "set", "app", "app/*", "--permissions", "read")
                wait_for(lambda: refusal(mirror) is None)
                assert following(mirror) == {"mode": "fast"}
                concord("acl", "delete", "app", "app/*")
                wait_for(lambda: refusal(mirror) == "forbidden")
                token_file.write_text(concord("token", "create", "--name", "next", "--role", "viewer"))
                wait_for(lambda: refusal(mirror) is None)
                concord("token", "revoke", "next")
                wait_for(lambda: refusal(mirror) == "unauthorized")


def test_a_mirror_ends_with_close_with_its_handle_and_when_dropped(db):
    others = threads()
    closed, dropped, orphaned = (db.mirror("app/") for _ in range(3))
    iteration = background(list, closed)
    closed.close()
    assert iteration.result(PATIENCE) in ([], [{}]) and refusal(closed) == "closed"
    del dropped
    gc.collect()
    db.put("app/a", 1)
    wait_for(lambda: len(threads() - others) == 1)
    iteration = background(list, orphaned)
    db.close()
    assert iteration.exception(PATIENCE).code == refusal(orphaned) == "closed"
    wait_for(lambda: threads() <= others)


def test_a_mirror_for_asyncio_outlives_its_loop_and_a_cancellation(db, directory):
    handle = aio.open(directory, timeout=PATIENCE)
    mirror = handle.mirror("app/")
    with pytest.raises(RuntimeError, match="await it"):
        mirror.snapshot()

    async def start():
        assert await anext(await mirror) == {}
        waiting = asyncio.ensure_future(anext(mirror))
        await asyncio.sleep(0)
        waiting.cancel()

    async def end():
        async with handle, mirror:
            assert await anext(mirror) == {"a": 1}

    asyncio.run(start())
    db.put("app/a", 1)
    wait_for(lambda: mirror.snapshot() == {"a": 1})
    asyncio.run(end())


@pytest.mark.parametrize(
    ("fork", "before"),
    [("os.fork", ""), ("os.fork", GEVENT), ("fork_without_hooks", WITHOUT_HOOKS)],
    ids=["threads", "gevent", "without hooks"],
)
def test_a_mirror_continues_in_a_forked_child_and_in_its_parent(db, script, fork, before):
    code = f"""
        import posix
        concord_kv._operations.mirrors._CATCH_UP_SECONDS = {PATIENCE}
        with db.mirror("app/") as mirror:
            if child := {fork}():
                assert posix.waitpid(child, 0)[1] == 0
                db.put("app/n", 3)
                print(next(settings["n"] for settings in mirror if settings.get("n") == 3))
            else:
                db.put("app/n", 1)
                print(mirror.snapshot()["n"], next(mirror)["n"])
                db.put("app/n", 2)
                print(next(mirror)["n"])
                mirror.close()
                os._exit(0)
    """
    assert script(code, before).result().split() == ["1", "1", "2", "3"]
