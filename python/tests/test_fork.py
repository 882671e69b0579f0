"""A forked child has its own connections, and leaves alone what its parent holds. Also with greenlets."""

import textwrap

import pytest
from processes import wait_for

GEVENT = "import gevent.monkey\ngevent.monkey.patch_all()"
# As with `gunicorn --preload`.
LATE_GEVENT = f"import concord_kv\n{GEVENT}"
# Their scripts use `posix.waitpid`. That of gevent hangs if the first child ends before `fork` returns in the parent.
runtimes = pytest.mark.parametrize("before", ["", GEVENT, LATE_GEVENT], ids=["threads", "gevent", "late gevent"])


@pytest.mark.parametrize("fork", ["os.fork", "ctypes.PyDLL(None).fork"], ids=["with hooks", "without hooks"])
def test_children_have_their_own_answers_and_write_ids(db, script, fork):
    parent = script(f"""
        import ctypes
        db.increment("n")
        child = {fork}()
        for _ in range(50):
            db.increment("n")
            db.put(str(child), child)
            assert db.get(str(child)) == child
        if child:
            print(os.waitpid(child, 0)[1])
    """)
    assert parent.result() == "0"
    assert db.get("n") == 101


@runtimes
def test_a_child_neither_uses_nor_releases_the_lock(db, script, before):
    code = """
        import posix
        with db, db.lock("report", ttl=3600) as lock:
            if child := os.fork():
                print(posix.waitpid(child, 0)[1], lock.is_held())
                lock.put("parent", 1)
            else:
                try:
                    lock.put("child", 1)
                except concord_kv.Lost:
                    print("lost", lock.is_held())
    """
    assert script(code, before).result().splitlines() == ["lost False", "0 True"]
    assert [record.key for record in db.scan()] == ["parent"]


@runtimes
def test_a_child_does_not_renew_the_lock_of_its_dead_parent(db, script, before):
    code = """
        with db.lock("report", ttl=2):
            if os.fork():
                os._exit(0)
            with db.lock("report", ttl=3600):
                print("acquired")
    """
    assert script(code, before).line() == "acquired"


@runtimes
def test_the_child_of_a_job_does_not_complete_it(db, script, before):
    code = """
        import posix, threading
        stop = threading.Event()

        @db.queue("mail").worker(ttl=3600)
        def send(job):
            if child := os.fork():
                posix.waitpid(child, 0)
                job.complete(lambda tx: tx.put("by", "parent"))
                stop.set()
            else:
                try:
                    job.complete(lambda tx: tx.put("by", "child"))
                finally:
                    os._exit(0)

        db.run(stop)
    """
    db.queue("mail").enqueue(1)
    worker = script(code, before)
    assert wait_for(lambda: db.get("by")) == "parent"
    assert worker.result() == ""


def test_a_greenlet_in_the_child_does_not_take_the_parents_event(script):
    code = """
        def first(events):
            try:
                return next(events).value
            except concord_kv.Error as error:
                return error.code

        with db.watch() as events:
            reader = gevent.spawn(first, events)
            gevent.idle()
            if child := os.fork():
                # This blocks the parent's greenlet, so that of the child sees the answer first.
                gevent.monkey.get_original("os", "waitpid")(child, 0)
            else:
                db.put("key", "event")
            print(reader.get())
    """
    assert script(code, GEVENT).result().splitlines() == ["closed", "event"]


def test_greenlets_share_a_handle_and_wait_for_each_other(node, script):
    code = f"""
        db = concord_kv.connect({node.url!r}, timeout=120)

        def count(number):
            assert db.increment(str(number), number) == number
            if number < 5:
                with db.lock("n", ttl=3600) as lock:
                    lock.put("n", db.get("n", 0) + 1)

        gevent.joinall([gevent.spawn(count, number) for number in range(100)], raise_error=True)
        print(db.get("n"))
    """
    assert script(code, GEVENT).result() == "5"


def test_eventlet_runs_calls_locks_and_workers(node, script):
    code = f"""
        import threading
        db = concord_kv.connect({node.url.replace("127.0.0.1", "localhost")!r}, timeout=120)
        stop = threading.Event()

        @db.queue("mail").worker(ttl=120)
        def count(job):
            with db.lock("n", ttl=3600) as lock:
                lock.put("n", n := db.get("n", 0) + 1)
            if n == 5:
                stop.set()

        list(eventlet.GreenPool().imap(db.queue("mail").enqueue, range(5)))
        db.run(stop)
        print(db.get("n"), directory_db.increment("runs"))
    """
    worker = script("directory_db = db\n" + textwrap.dedent(code), "import eventlet\neventlet.monkey_patch()")
    assert worker.result() == "5 1"
