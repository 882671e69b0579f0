"""What scripts do with the program. `run.py` puts this file beside `python/tests`, whose fixtures it uses.

The tests of `concord-server` check the same, but they cannot run the program of another release.
"""

import contextlib
import json
import shutil
import subprocess
import urllib.error

import concord_kv
import psutil
import pytest
from processes import PATIENCE


def attempt(*words):
    return subprocess.run(["concord", *words], capture_output=True, text=True, timeout=PATIENCE)


def concord(*words):
    ended = attempt(*words)
    assert ended.returncode == 0, ended.stderr
    return ended.stdout


def at(directory):
    return ["--dir", directory, "--timeout", "60s"]


def create(directory, settings=""):
    """Creates a store, and leaves it without a server."""
    directory.mkdir()
    (directory / "concord.toml").write_text(settings)
    concord("serve", directory)
    concord("serve", directory, "--stop")


def new_backup(directory):
    return json.loads(concord(*at(directory), "backup", "create", "--output", "json"))["name"]


def is_busy(directory):
    """Tells whether a process works in the directory or has one of its files open. Either prevents `umount`."""
    paths = []
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error):
            paths += [process.cwd(), *(file.path for file in process.open_files())]
    return any(f"{path}/".startswith(f"{directory}/") for path in paths)


@pytest.mark.parametrize("line", ["put k v", "health"])
def test_the_line_after_a_command_can_unmount_or_copy_the_directory(directory, tmp_path, line):
    create(directory)
    concord(*at(directory), *line.split())
    assert not is_busy(directory)
    shutil.copytree(directory, tmp_path / "copy")


def test_the_line_after_a_command_can_change_the_settings(directory, tmp_path):
    create(directory)
    concord(*at(directory), "put", "k", "v")
    (directory / "concord.toml").write_text("backup.dir = '../elsewhere'")
    assert (tmp_path / "elsewhere" / new_backup(directory)).exists()


def test_a_service_with_a_mistake_leaves_the_running_server_alone(directory):
    create(directory)
    with concord_kv.open(directory, timeout=PATIENCE) as db:
        db.increment("runs")
        (directory / "concord.toml").write_text("backup.encryption_key_file = 'missing'")
        assert "encryption_key_file" in attempt("serve", directory, "--service").stderr
        assert db.increment("runs") == 2


def test_backups_continue_in_a_folder_with_another_inode(directory, tmp_path):
    backups = tmp_path / "backups"
    backups.mkdir()
    create(directory, "backup.dir = '../backups'")
    for _ in range(2):
        # An overlay that copies a folder up has this effect, and so has a new mount of exFAT.
        former = backups.rename(tmp_path / "former")
        shutil.copytree(former, backups)
        shutil.rmtree(former)
        with concord_kv.open(directory, timeout=PATIENCE) as db:
            db.increment("runs")
            assert (backups / new_backup(directory)).exists()
        concord("serve", directory, "--stop")


def test_an_empty_folder_under_a_lost_mount_gets_no_backup(directory, tmp_path):
    backups = tmp_path / "backups"
    create(directory, "backup.dir = '../backups'")
    new_backup(directory)
    concord("serve", directory, "--stop")
    backups.rename(tmp_path / "unmounted")
    backups.mkdir()
    assert "another folder than before" in attempt(*at(directory), "backup", "create").stderr
    assert list(backups.iterdir()) == []


def test_a_new_backup_names_the_one_that_it_displaces(directory):
    create(directory, "backup.keep_count = 1")
    first = new_backup(directory)
    assert first in attempt(*at(directory), "backup", "create").stderr


def test_a_backup_does_not_replace_another_file(directory, tmp_path):
    create(directory)
    notes = tmp_path / "notes"
    notes.write_bytes(b"no backup")
    assert attempt(*at(directory), "backup", "create", "--to", notes).returncode != 0
    assert notes.read_bytes() == b"no backup"


def test_an_empty_token_file_gives_no_permission(directory, tmp_path):
    create(directory)
    (tmp_path / "token").write_text("\n")
    assert attempt(*at(directory), "--token-file", tmp_path / "token", "put", "k", "v").returncode != 0
    assert "not_found" in attempt(*at(directory), "get", "k").stderr


def test_an_import_of_equal_records_changes_nothing(node, remote, tmp_path):
    remote.put("setting", 1)
    before = remote.record("setting")
    (tmp_path / "settings").write_text(concord("--endpoints", node.url, "export"))
    concord("--endpoints", node.url, "import", tmp_path / "settings")
    assert remote.record("setting") == before


def test_the_lease_of_a_client_outlives_the_release_of_its_lock(node):
    lease = node.call("POST", "/leases", {"ttl": "10m"})["id"]
    token = node.call("POST", "/locks/a", {"lease": lease})["token"]
    node.call("DELETE", f"/locks/a?lease={lease}&token={token}")
    node.call("POST", "/locks/b", {"lease": lease})
    assert node.call("GET", "/locks/a").get("holder") is None
    assert node.call("GET", "/locks/b")["holder"]["lease"] == lease


def test_a_registration_with_an_ended_lease_leaves_the_living_instance(node):
    lease = node.call("POST", "/leases", {"ttl": "10m"})["id"]
    node.call("DELETE", f"/leases/{lease}")
    node.call("PUT", "/services/web/instances/a", {"value": "living", "ttl": "10m"})
    with pytest.raises(urllib.error.HTTPError, match="404"):
        node.call("PUT", "/services/web/instances/a", {"value": "late", "lease": lease})
    assert [instance["value"] for instance in node.call("GET", "/services/web")["instances"]] == ["living"]
