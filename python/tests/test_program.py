"""The program on demand, and the ways to name a store."""

import fcntl
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import psutil
import pytest
from processes import PATIENCE, background, command_lines, frozen, is_running, kill_program, program_of, wait_for

import concord_kv
from concord_kv._transport import directory as directory_module
from concord_kv._transport import program


def test_processes_that_start_together_share_one_store(script):
    starters = [script('input()\nprint(db.increment("runs"))') for _ in range(4)]
    for starter in starters:
        starter.proceed()
    assert sorted(starter.result() for starter in starters) == ["1", "2", "3", "4"]


def test_the_program_is_detached_and_ignores_the_variables(db, directory, monkeypatch):
    monkeypatch.setenv("CONCORD_LIMITS_VALUE_BYTES_MAX", "nonsense")
    reading, writing = os.pipe()
    os.set_inheritable(writing, True)
    db.put("key", 1)
    os.close(writing)
    with open(reading, "rb") as pipe:
        assert pipe.read() == b""
    pid = program_of(directory)
    assert os.getsid(pid) != os.getsid(0)
    with pytest.raises(ChildProcessError):
        os.waitpid(pid, os.WNOHANG)


def test_calls_apply_once_through_kills(db, directory):
    def count():
        sums = []
        while not db.get("stop"):
            sums.append(db.increment("n"))
        return sums

    counters = [background(count) for _ in range(4)]
    for _ in range(4):
        goal = db.get("n", 0) + 10
        wait_for(lambda goal=goal: db.get("n", 0) > goal)
        kill_program(directory)
    db.put("stop", True)
    sums = [number for counter in counters for number in counter.result(PATIENCE)]
    assert sorted(sums) == list(range(1, db.get("n") + 1))


def test_the_program_ends_after_its_last_handle(db, directory, tmp_path):
    db.put("key", 1)
    in_use = program_of(directory)
    with concord_kv.open(tmp_path / "other", timeout=PATIENCE) as other:
        other.put("key", 1)
        unused = program_of(tmp_path / "other")
    wait_for(lambda: not is_running(unused))
    assert is_running(in_use)


@pytest.mark.parametrize("has_proc", [True, False])
def test_a_directory_can_be_long_and_relative(tmp_path, monkeypatch, has_proc):
    if not has_proc:
        monkeypatch.setattr(directory_module, "_DESCRIPTORS", str(tmp_path / "absent"))
    relative = Path("-" + "ü" * 100, "with space")
    monkeypatch.chdir(tmp_path)
    with concord_kv.open(relative, timeout=PATIENCE) as db:
        monkeypatch.chdir(tmp_path.parent)
        assert db.increment("runs") == 1
    assert is_running(program_of(tmp_path / relative))
    kill_program(tmp_path / relative)


def test_a_removed_directory_starts_empty_and_the_old_program_leaves_it_alone(db, directory):
    db.put("old", 1)
    old = program_of(directory)
    with frozen(old):  # A running program can create a file during the removal.
        shutil.rmtree(directory)
    with concord_kv.open(directory, timeout=PATIENCE) as new:
        new.put("new", 1)
        db.close()
        wait_for(lambda: not is_running(old))
        assert (directory / "http.sock").exists()
        kill_program(directory)
        assert [record.key for record in new.scan()] == ["new"]


def test_a_failed_start_quotes_its_cause_and_can_be_repeated(db, directory):
    directory.mkdir()
    (directory / "concord.toml").write_text("no_such_setting = 1")
    with pytest.raises(concord_kv.OpenError, match="no_such_setting") as caught:
        db.put("key", 1)
    assert not caught.value.may_have_written
    (directory / "concord.toml").unlink()
    assert db.get("key") is None


def test_a_file_is_no_directory(db, directory):
    directory.write_text("mine")
    with pytest.raises(concord_kv.OpenError, match=str(directory)):
        db.get("key")
    assert directory.read_text() == "mine"


def test_a_missing_program_names_the_remedy(db, tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "executable", str(tmp_path / "python"))
    monkeypatch.setenv("PATH", str(tmp_path))
    remedies = r"`pip install 'concord-kv\[server\]'`.*`cargo build`.*target/debug to PATH"
    with pytest.raises(concord_kv.OpenError, match=f"nor on PATH: install.*{remedies}"):
        db.get("key")


def test_the_program_beside_the_interpreter_comes_first_and_can_be_too_old(db, tmp_path, monkeypatch):
    old = tmp_path / "concord"
    old.write_text("#!/bin/sh\nexec concord unknown-to-this-release\n")
    old.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(tmp_path / "python"))
    with pytest.raises(concord_kv.OpenError, match="too old.*install"):
        db.get("key")


def fake_program(folder):
    folder.mkdir(parents=True)
    (folder / "concord").touch(0o755)
    return str(folder / "concord")


def test_without_a_wheel_the_program_comes_from_the_path(tmp_path, monkeypatch):
    built = fake_program(tmp_path / "target/debug")
    monkeypatch.setattr(sys, "executable", str(tmp_path / "python"))
    monkeypatch.setattr(sys, "path", [])
    monkeypatch.setenv("PATH", str(tmp_path / "target/debug"))
    assert program.find() == built


@pytest.mark.parametrize(
    ("packages", "scripts"),
    [("lib/python3/site-packages", "bin"), ("target", "target/bin")],
    ids=["pip install --user", "pip install --target"],
)
def test_the_program_of_the_installed_wheel_comes_before_all_others(tmp_path, monkeypatch, packages, scripts):
    installed = fake_program(tmp_path / scripts)
    wheel = tmp_path / packages / "concord_server-0.8.0.dist-info"
    wheel.mkdir(parents=True)
    (wheel / "RECORD").write_text(f"../../../bin/concord,sha256=x,1\n{wheel.name}/RECORD,,\n")
    monkeypatch.syspath_prepend(tmp_path / packages)
    assert program.find() == installed


def test_under_uwsgi_the_program_comes_from_the_virtual_environment(tmp_path, monkeypatch):
    fake_program(tmp_path / "system")
    monkeypatch.setattr(sys, "executable", str(tmp_path / "system/uwsgi"))
    monkeypatch.setattr(sys, "prefix", str(tmp_path / "environment"))
    installed = fake_program(tmp_path / "environment/bin")
    assert program.find() == installed


def test_a_failed_start_quotes_its_cause_although_sigchld_is_ignored(script, directory):
    directory.mkdir()
    (directory / "concord.toml").write_text("no_such_setting = 1")
    code = f"""
        try:
            db.get("key")
        except concord_kv.OpenError as error:
            print("no_such_setting" in str(error))
        os.remove({str(directory / "concord.toml")!r})
        print(db.increment("runs"))
    """
    ignoring = "import signal\nsignal.signal(signal.SIGCHLD, signal.SIG_IGN)"
    assert script(code, before=ignoring).result().split() == ["True", "1"]


def test_the_program_does_not_inherit_a_blocked_sigterm(script, directory):
    blocking = "import signal\nsignal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])"
    starter = script('print(db.increment("runs"))\ninput()', before=blocking)
    assert starter.line() == "1"
    pid = program_of(directory)
    os.kill(pid, signal.SIGTERM)
    wait_for(lambda: not is_running(pid))


def test_the_first_call_can_come_from_the_thread_pool_of_gevent(script):
    code = 'print(gevent.get_hub().threadpool.apply(db.increment, ["runs"]))'
    assert script(code, before="import gevent.monkey\ngevent.monkey.patch_all()").result() == "1"


def test_under_gevent_no_other_thread_switches_greenlets(script, node):
    """An interpreter can crash if it ends while such a thread runs."""
    code = f"""
        import gc
        remote = concord_kv.connect("{node.url}", timeout={PATIENCE})
        queue = remote.queue("mail")
        queue.enqueue(1)

        @queue.worker(ttl=3)
        def send(job):
            # It outlasts the first renewal.
            gevent.sleep(1.5)
            hubs = [hub for hub in gc.get_objects() if isinstance(hub, gevent.hub.Hub)]
            print(sum(map(bool, hubs)), gevent.get_hub().threadpool.size, flush=True)
            os._exit(0)

        remote.run()
    """
    assert script(code, before="import gevent.monkey\ngevent.monkey.patch_all()").result() == "1 0"


@pytest.mark.parametrize("has_old_store", [False, True])
def test_a_tilde_means_the_home_directory_unless_such_a_folder_exists(tmp_path, monkeypatch, has_old_store):
    monkeypatch.setenv("HOME", str(tmp_path / "user"))
    monkeypatch.chdir(tmp_path)
    expected = tmp_path / ("~" if has_old_store else "user") / "store"
    if has_old_store:
        expected.mkdir(parents=True)
    with concord_kv.open("~/store", timeout=PATIENCE) as db:
        db.put("key", 1)
    assert is_running(program_of(expected))
    kill_program(expected)


@pytest.mark.parametrize("victim", ["server", "starter"])
def test_a_start_that_is_killed_is_repeated(db, directory, victim):
    def servers():
        return (pid for pid, words in command_lines().items() if f"serve {directory} --detached" in " ".join(words))

    directory.mkdir()
    # A server waits for this lock.
    lock = os.open(directory, os.O_RDONLY)
    fcntl.flock(lock, fcntl.LOCK_EX)
    call = background(db.increment, "runs")
    server = wait_for(lambda: next(servers(), None))
    starter = psutil.Process(server).ppid()
    os.kill(server if victim == "server" else starter, signal.SIGKILL)
    os.close(lock)
    assert call.result(PATIENCE) == 1


def is_lock_free(directory):
    command = ["concord", "--dir", directory, "--timeout", "60s", "lock", "job", "--wait", "0s", "--", "true"]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


@pytest.mark.parametrize("is_alive", [True, False])
def test_a_lock_outlasts_its_server_exactly_while_its_holder_lives(script, directory, is_alive):
    holder = script('with db.lock("job", ttl=6):\n    print("held")\n    input()')
    assert holder.line() == "held"
    with frozen(holder.pid):
        kill_program(directory)
        if not is_alive:
            holder.kill()
        expired = time.monotonic() + 7
        wait_for(lambda: time.monotonic() > expired)
        assert is_lock_free(directory) != is_alive


def test_a_script_ends_only_after_the_backup_that_is_due(script, directory):
    directory.mkdir()
    (directory / "concord.toml").write_text("backup.interval = '1h'")
    script('db.put("key", 1)').result()
    kill_program(directory)
    assert len(list(directory.glob("backups/*.backup"))) == 1


@pytest.mark.skipif(not psutil.LINUX, reason="only on Linux does the program follow a limit of its memory")
def test_a_client_with_more_memory_replaces_a_small_server(db, script, directory):
    script('db.put("key", 1)').result()
    subprocess.run(["concord", "serve", directory, "--stop"], check=True)
    limit = "import resource\nresource.setrlimit(resource.RLIMIT_DATA, (256 << 20, 256 << 20))"
    small = script('print(db.get("key"))\ninput()\nprint(db.get("key"))', before=limit)
    assert small.line() == "1"
    first = program_of(directory)
    assert db.get("key") == 1
    assert program_of(directory) != first
    second = program_of(directory)
    small.proceed()
    assert small.result() == "1"
    assert program_of(directory) == second


def test_a_handle_does_not_continue_on_an_empty_store_after_a_move(db, directory, tmp_path):
    db.put("key", 1)
    server = program_of(directory)
    directory.rename(tmp_path / "moved")
    wait_for(lambda: not is_running(server))
    with pytest.raises(concord_kv.OpenError, match="was moved"):
        db.get("key")
    assert not directory.exists()
    (tmp_path / "moved").rename(directory)
    assert db.get("key") == 1


def test_from_env_needs_exactly_one_store(db, directory, remote, node, monkeypatch):
    db.put("where", "directory")
    remote.put("where", "server")
    monkeypatch.setenv("CONCORD_TIMEOUT", "1m30s")
    with pytest.raises(concord_kv.OpenError, match="exactly one"):
        concord_kv.from_env()
    monkeypatch.setenv("CONCORD_DATA_DIR", str(directory))
    assert concord_kv.from_env().get("where") == "directory"
    monkeypatch.setenv("CONCORD_ENDPOINTS", f"{node.address}, {node.url}")
    with pytest.raises(concord_kv.OpenError, match="exactly one"):
        concord_kv.from_env()
    monkeypatch.delenv("CONCORD_DATA_DIR")
    assert concord_kv.from_env().get("where") == "server"


def test_the_import_leaves_out_asyncio_and_the_adapters(script):
    assert script("print({'asyncio', 'django', 'limits'} & sys.modules.keys())").result() == "set()"
