"""The tests use the program `concord` beside the interpreter or on the PATH. `cargo xtask test python` provides it."""

import contextlib
import os
import secrets
import shutil
import sys
from pathlib import Path

import pytest
from processes import PATIENCE, Node, Script, kill_program, reserved_address, wait_for
from relay import Relay

import concord_kv

pytest_plugins = ["pytester"]


def pytest_configure():
    os.environ["PATH"] = os.pathsep.join([os.path.dirname(sys.executable), os.environ["PATH"]])
    if shutil.which("concord") is None:
        raise pytest.UsageError("the program `concord` is not on the PATH: run `cargo xtask test python`")
    for name in [name for name in os.environ if name.startswith("CONCORD_")]:
        del os.environ[name]
    os.environ["PYTHONPATH"] = str(Path(concord_kv.__file__).parent.parent)


@pytest.fixture
def directory(tmp_path):
    yield tmp_path / "data"
    kill_program(tmp_path / "data")


@pytest.fixture
def db(directory):
    with concord_kv.open(directory, timeout=PATIENCE) as handle:
        yield handle


@pytest.fixture
def node(tmp_path):
    with Node(tmp_path / "node") as started:
        wait_for(started.is_ready)
        yield started


@pytest.fixture
def cluster(tmp_path):
    secret = secrets.token_hex()
    with contextlib.ExitStack() as stack:
        peers = [stack.enter_context(reserved_address()) for _ in range(3)]
        nodes = [
            Node(tmp_path / str(number), "--peer", peer, "--seeds", ",".join(peers), CONCORD_PEERS_SECRET=secret)
            for number, peer in enumerate(peers)
        ]
        for node in nodes:
            stack.enter_context(node)
        wait_for(lambda: all(node.is_ready() for node in nodes))
        yield nodes


@pytest.fixture
def remote(node):
    with concord_kv.connect(node.url, timeout=PATIENCE) as handle:
        yield handle


@pytest.fixture
def relay(node):
    with Relay(node) as started:
        yield started
        started.shutdown()


@pytest.fixture
def relayed(relay):
    with concord_kv.connect(relay.url, timeout=PATIENCE) as handle:
        yield handle


@pytest.fixture
def mail(db):
    return db.queue("mail")


@pytest.fixture(scope="session")
def celery_site(tmp_path_factory):
    import celery_workers

    import concord_kv.celery  # noqa: F401

    site = tmp_path_factory.mktemp("site")
    celery_workers.install_entry_points(site)
    sys.path.append(str(site))
    return site


@pytest.fixture
def shop(directory, tmp_path, celery_site):
    """Creates an application of Celery. Without a URI, it uses the test's directory."""
    from celery_workers import Shop

    with contextlib.ExitStack() as shops:

        def create(uri=f"concord://{directory}", **settings):
            return shops.enter_context(contextlib.closing(Shop(uri, tmp_path, celery_site, **settings)))

        yield create


@pytest.fixture
def dead_address():
    with reserved_address() as address:
        yield address


@pytest.fixture
def script(directory):
    """Starts a program that has `db`, a handle for the test's directory."""
    opening = f"import concord_kv, os, sys\ndb = concord_kv.open({str(directory)!r}, timeout={PATIENCE})"
    with contextlib.ExitStack() as scripts:
        yield lambda code, before="": scripts.enter_context(Script([before, opening, code]))
