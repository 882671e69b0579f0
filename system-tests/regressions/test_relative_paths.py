"""A store whose path begins with `..` does not depend on its first working directory."""

import time

import pytest
from processes import PATIENCE, Node, wait_for
from test_command_servers import command_with_lock, finish
from test_scripts import at, concord

STORE = "../shared/data"
# A node notices a lost log within two seconds.
WRITE_SECONDS = 5


@pytest.fixture
def release(tmp_path, monkeypatch):
    """The working directory, which a deploy removes later."""
    folder = tmp_path / "releases/1"
    folder.mkdir(parents=True)
    monkeypatch.chdir(folder)
    return folder


def remove_and_keep_writing(release, monkeypatch, write):
    monkeypatch.chdir(release.parent)
    release.rmdir()
    end = time.monotonic() + WRITE_SECONDS
    while time.monotonic() < end:
        write()
    write()


def test_a_server_outlasts_the_folder_in_which_it_was_started(release, monkeypatch):
    with Node(STORE) as node:
        wait_for(node.is_ready)
        remove_and_keep_writing(release, monkeypatch, lambda: node.call("POST", "/kv/visits/increment"))


def test_an_embedded_store_outlasts_the_folder_in_which_it_was_opened(release, monkeypatch):
    """A command opens the directory of `concord start` in its own process, as an application does."""
    with Node(STORE) as node:
        wait_for(node.is_ready)
        node.process.terminate()
        node.process.wait(PATIENCE)
    store = (release / STORE).resolve()
    with command_with_lock(STORE) as owner:
        assert not (store / "http.pid").exists()
        remove_and_keep_writing(release, monkeypatch, lambda: concord(*at(store), "put", "k", "v"))
        finish(owner)
