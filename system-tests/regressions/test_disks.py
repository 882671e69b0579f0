"""A node whose directory is moved. `run.py` puts this file beside `python/tests`, whose fixtures it uses.

Full disks need root: see `small_disks_test.py`.
"""

import secrets
from concurrent.futures import ThreadPoolExecutor

from processes import PATIENCE, Node, wait_for


def test_a_write_waits_while_a_parent_of_the_directory_has_another_name(tmp_path):
    parent, moved = tmp_path / "parent", tmp_path / "moved"
    with Node(parent / "data") as node, ThreadPoolExecutor() as pool:
        wait_for(node.is_ready)
        parent.rename(moved)
        value = secrets.token_urlsafe(700_000)
        put = pool.submit(node.call, "PUT", "/kv/large?timeout=60s", {"value": value})
        wait_for(lambda: not node.is_ready())
        moved.rename(parent)
        put.result()
        assert node.call("GET", "/kv/large")["value"] == value


def test_the_audit_log_leaves_a_store_alone_that_has_taken_its_path(tmp_path):
    data, other = tmp_path / "data", tmp_path / "other"
    with Node(other, CONCORD_AUDIT_ENABLED="true") as node:
        wait_for(node.is_ready)
        stop(node)
    with Node(data, CONCORD_AUDIT_ENABLED="true") as node:
        wait_for(node.is_ready)
        data.rename(tmp_path / "moved")
        other.rename(data)
        before = {path: path.read_bytes() for path in (data / "audit").iterdir()}
        stop(node)
    assert {path: path.read_bytes() for path in (data / "audit").iterdir()} == before


def stop(node):
    node.process.terminate()
    node.process.wait(PATIENCE)
