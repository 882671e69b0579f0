"""The broker, through kombu alone."""

import contextlib
import datetime
import itertools
import pickle
import subprocess
import threading
import time

import kombu
import pytest
from celery_workers import lasting_keys
from kombu import Exchange, Queue
from kombu.common import Broadcast
from kombu.exceptions import ChannelError, OperationalError
from processes import PATIENCE, Node, kill_program, outlast, wait_for
from relay import LOSE, rejection

import concord_kv.celery  # noqa: F401

ALL = ["json", "pickle", "application/data", "text/plain"]


@pytest.fixture
def connect(directory):
    with contextlib.ExitStack() as connections:
        yield lambda uri=f"concord://{directory}", **options: connections.enter_context(
            kombu.Connection(uri, transport_options={"ttl": 30, "unknown": 1, **options})
        )


def uri_of(url):
    return url.replace("http://", "concord://")


def send(connection, body, queue="mail", **options):
    connection.Producer(serializer="json").publish(body, routing_key=queue, **options)


def send_task(connection, id, queue="mail", headers=None, **options):
    send(connection, [[], {}, {}], queue, headers={"task": "echo", "id": id, **(headers or {})}, **options)


class Taker:
    def __init__(self, connection, *queues, **options):
        self.messages = []
        self.connection = connection
        self.channel = connection.channel()
        queues = [Queue(queue) if isinstance(queue, str) else queue for queue in queues]
        self.consumer = kombu.Consumer(self.channel, queues, on_message=self.messages.append, accept=ALL, **options)
        self.consumer.consume()

    def take(self):
        while not self.messages:
            self.connection.drain_events(timeout=PATIENCE)
        return self.messages.pop(0)

    def has_nothing(self):
        with pytest.raises(TimeoutError):
            self.connection.drain_events(timeout=0.3)
        return not self.messages


def test_a_message_is_a_job_that_its_acknowledgement_completes(connect, db, mail):
    connection = connect()
    when = datetime.datetime(2030, 1, 2, 3, 4, 5)
    send(connection, {"to": "ada\N{SNOWMAN}"}, headers={"when": when, "big": 2**70}, priority=3, correlation_id="c")
    send(connection, b"\xff\x00", content_type="application/data", compression="zlib")
    assert mail.status().waiting == 2 == connection.channel().queue_declare("mail", passive=True).message_count
    taker = Taker(connection, "mail")
    first, second = taker.take(), taker.take()
    assert (first.payload, first.headers) == ({"to": "ada\N{SNOWMAN}"}, {"when": when, "big": 2**70})
    assert (first.properties["priority"], first.properties["correlation_id"]) == (3, "c")
    assert first.delivery_info == {"exchange": "", "routing_key": "mail", "redelivered": False}
    assert second.payload == b"\xff\x00" and mail.status().running == 2
    first.ack()
    second.reject()
    connection.close()
    assert db.scan("") == []


def test_a_body_is_never_unpickled(connect, tmp_path):
    class Bomb:
        def __reduce__(self):
            return open, (str(tmp_path / "opened"), "w")

    connection = connect()
    send(connection, pickle.dumps(Bomb()), content_type="application/x-python-serialize")
    taker = Taker(connection, "mail")
    taker.take().requeue()
    assert taker.take().content_type == "application/x-python-serialize"
    assert not (tmp_path / "opened").exists()


@pytest.mark.parametrize("name", ["a#b", "a%23b", "ü /?.:@", "..", "a\nb", "x" * 2000])
def test_any_name_is_a_queue_of_its_own(connect, db, name):
    connection = connect()
    send(connection, "other", "a%2523b")
    send(connection, name, name)
    assert Queue(name)(connection.channel()).get().payload == name
    assert Queue(name)(connection.channel()).get() is None
    assert (name in [queue.name for queue in db.queues()]) == (name in ("ü /?.:@", ".."))


@pytest.mark.parametrize(
    ("kind", "key", "reached"),
    [
        ("direct", "a.b", ["a.b"]),
        ("direct", "z", []),
        ("fanout", "z", ["a.b", "a.*", "a.#", "#", "*.b.#.d"]),
        ("topic", "a", ["a.#", "#"]),
        ("topic", "", ["#"]),
        ("topic", "a.b", ["a.b", "a.*", "a.#", "#"]),
        ("topic", "a.b.c.c.d", ["a.#", "#", "*.b.#.d"]),
    ],
)
def test_an_exchange_routes_by_the_bindings_of_other_connections(connect, db, kind, key, reached):
    patterns = ["a.b", "a.*", "a.#", "#", "*.b.#.d"]
    with connect() as other:
        for number, pattern in enumerate(patterns):
            Queue(f"q{number}", Exchange("orders", kind), pattern)(other).declare()
    connect().Producer().publish("order", exchange="orders", routing_key=key)
    assert [patterns[int(queue.name[1:])] for queue in db.queues()] == reached


def test_bindings_and_jobs_are_deleted_with_their_queue(connect, db):
    queue = Queue("mail", [kombu.binding(Exchange("orders"), key) for key in "ab"])
    queue(connect()).declare()
    other = connect()
    queue(other).unbind_from(Exchange("orders"), "a")
    for key in "ab":
        other.Producer().publish(key, exchange="orders", routing_key=key)
    assert queue(other).delete(if_empty=True) == 0 and queue(other).delete() == 1
    assert db.scan("") == []
    with pytest.raises(ChannelError, match="headers"):
        Exchange("x", "headers")(other).declare()


def test_a_broadcast_is_no_job_and_is_written_only_while_a_queue_listens(connect, db):
    events = Exchange("events", "topic", durable=False)
    producer = connect().Producer(exchange=events)
    revision = db.scan("").revision
    producer.publish("unheard", routing_key="task.sent")
    assert db.scan("").revision == revision
    options = {"durable": False, "auto_delete": True, "expires": 60}
    tasks = Queue("tasks", events, "task.#", **options)
    listener = connect()
    tasks(listener).declare()
    everything = Taker(connect(), Queue("all", events, "#", **options), no_ack=True)
    for number in range(50):
        producer.publish(number, routing_key="task.sent" if number % 2 else "worker.online")
    late = Taker(listener, tasks, no_ack=True)
    assert [late.take().payload for _ in range(25)] == list(range(1, 50, 2))
    assert [everything.take().payload for _ in range(50)] == list(range(50))
    assert db.queues() == [] and lasting_keys(db) == []
    late.consumer.cancel()
    everything.connection.close()
    revision = db.scan("").revision
    producer.publish("unheard", routing_key="task.sent")
    assert db.scan("").revision == revision


def test_a_listener_binds_again_after_the_end_of_its_lease(connect, node, remote):
    uri = uri_of(node.url)
    taker = Taker(connect(uri, ttl=2), Broadcast("news"))
    [binding] = node.call("GET", "/kv?prefix=@celery:binding:")["items"]
    with contextlib.suppress(OSError):
        node.call("DELETE", f"/leases/{binding['lease']}")

    def is_heard():
        connect(uri).Producer().publish("hello", exchange="news")
        with contextlib.suppress(TimeoutError):
            taker.connection.drain_events(timeout=0.5)
        return taker.messages

    assert wait_for(is_heard)[0].payload == "hello" and remote.queues() == []


def test_a_task_is_due_at_its_eta(connect, mail):
    connection = connect()
    for id, eta in enumerate(["2100-01-01T01:00:00+01:00", "2100-01-01T00:00:00", "2100-01-01T00:00:00Z", "never", 7]):
        send_task(connection, f"t{id}", headers={"eta": eta})
    taker = Taker(connection, "mail")
    assert [taker.take().headers["eta"] for _ in range(2)] == ["never", 7] and taker.has_nothing()
    assert [job.due for job in mail.jobs("waiting")] == [4102444800] * 3


@pytest.mark.parametrize("prefetch", [1, 3])
def test_claims_respect_the_prefetch_count_and_starve_no_queue(connect, db, prefetch):
    connection = connect()
    for number in range(60):
        send(connection, number, "busy")
    taker = Taker(connection, "idle", "busy", "quiet", prefetch_count=prefetch)
    held = [taker.take() for _ in range(prefetch)]
    for number in range(3):
        send(connection, number, "quiet")
    assert taker.has_nothing()
    wait_for(lambda: sum(queue.running for queue in db.queues()) == prefetch)
    taken = []
    while taken.count("quiet") < 3:
        held.pop(0).ack()
        held.append(taker.take())
        taken.append(held[-1].delivery_info["routing_key"])
    assert "busy" in taken[:4] and db.queue("busy").status().waiting > 0


def test_a_message_keeps_its_position_while_another_queue_has_all_the_room(connect, db):
    connection = connect()
    for number in range(4):
        send(connection, number, "bulk")
    taker = Taker(connection, "bulk", "orders", prefetch_count=2)
    held = [taker.take(), taker.take()]
    for number in range(5):
        send(connection, number, "orders")
        assert taker.has_nothing() and db.queue("orders").status().running == 0
    taken = []
    for _ in range(7):
        held.pop(0).ack()
        held.append(taker.take())
        taken.append((held[-1].delivery_info["routing_key"], held[-1].payload))
    assert [number for queue, number in taken if queue == "orders"] == [0, 1, 2, 3, 4]


@pytest.mark.parametrize("others", [[], ["other"]])
def test_a_connection_that_is_not_drained_takes_nothing_and_returns_what_it_has_in_order(connect, db, mail, others):
    connection = connect()
    for number in range(3):
        send(connection, number)
    taker = Taker(connection, "mail", *others, no_ack=True)
    outlast(db, 1)
    assert (mail.status().workers, mail.status().running) == (1, 0)
    assert taker.take().payload == 0
    send(connection, 3)
    wait_for(lambda: mail.status().waiting == 3)
    outlast(db, 2)
    assert (mail.status().waiting, mail.status().running) == (3, 0)
    rest = [taker.take() for _ in range(3)]
    assert [(it.payload, it.delivery_info["redelivered"]) for it in rest] == [(1, False), (2, False), (3, False)]


def test_a_consumer_that_drains_rarely_and_never_waits_gets_its_messages(connect, db):
    connection = connect()
    send(connection, "first")
    taker = Taker(connection, "mail")
    for _ in range(PATIENCE // 2):
        with contextlib.suppress(TimeoutError):
            connection.drain_events(timeout=0)
            break
        outlast(db, 1.5)
    assert taker.messages


@pytest.mark.parametrize("count", [3, 40])
def test_many_queues_share_their_threads_and_get_new_and_delayed_messages(connect, db, count):
    connection = connect()
    names = [f"customer*{number}" for number in range(count)]
    for queue in names[:2]:
        send(connection, "paused", queue)
    db.queue(names[1]).pause()
    before = set(threading.enumerate())
    taker = Taker(connection, *names, prefetch_count=4, no_ack=True)
    assert taker.take().delivery_info["routing_key"] == names[0] and taker.has_nothing()
    assert len(set(threading.enumerate()) - before) <= 4
    due = time.time() + 1
    send_task(connection, "later", names[2], {"eta": datetime.datetime.fromtimestamp(due).astimezone().isoformat()})
    assert taker.take().headers["id"] == "later" and time.time() >= due
    send(connection, "elsewhere", "customer*x")
    for queue in reversed(names[2:]):
        send(connection, queue, queue)
        assert taker.take().payload == queue
    db.queue(names[1]).resume()
    assert taker.take().payload == "paused"
    connection.close()
    assert [(queue.name, queue.workers) for queue in db.queues()] == [("customer*x", 0)]


@pytest.mark.parametrize(("strategy", "order"), [("priority", "bbaa"), ("sorted", "aabb"), ("round_robin", "baba")])
def test_the_queue_order_strategy_chooses_the_next_queue(connect, db, strategy, order):
    connection = connect(queue_order_strategy=strategy)
    for queue in "abab":
        send(connection, queue, queue)
    taker = Taker(connection, "b", "a", prefetch_count=1, no_ack=True)
    wait_for(lambda: all(queue.workers for queue in db.queues()))
    assert "".join(taker.take().payload for _ in range(4)) == order


def test_a_requeued_message_and_those_of_a_closed_channel_return_as_redelivered(connect, mail):
    connection = connect()
    for number in range(3):
        send(connection, number)
    taker = Taker(connection, "mail", prefetch_count=1)
    taker.take().requeue()
    taker.take()
    taker.channel.close()
    assert (mail.status().waiting, mail.status().workers) == (3, 0)
    later = Taker(connection, "mail")
    found = {message.payload: message.delivery_info["redelivered"] for message in [later.take() for _ in range(3)]}
    assert found[0] and list(found.values()).count(False) == 1


def test_a_cancelled_consumer_keeps_its_claims_and_takes_no_others(connect, mail):
    connection = connect()
    send(connection, "first")
    taker = Taker(connection, "mail")
    first = taker.take()
    taker.consumer.cancel()
    send(connection, "second")
    assert taker.has_nothing()
    assert any("first" in job.value["message"] for job in mail.jobs("running"))
    first.ack()
    wait_for(lambda: (mail.status().waiting, mail.status().running, mail.status().workers) == (1, 0, 0))


def test_the_loss_of_a_lease_is_an_error_of_the_connection(connect, node):
    connection = connect(uri_of(node.url), ttl=3)
    send(connection, "first")
    taker = Taker(connection, "mail", prefetch_count=1)
    taker.take()
    for lease in node.call("GET", "/leases")["leases"]:
        node.call("DELETE", f"/leases/{lease['id']}")
    with pytest.raises(connection.connection_errors, match="lease"):
        taker.take()
    connection.close()
    assert Taker(connection.ensure_connection(), "mail").take().delivery_info["redelivered"]


def test_a_foreign_job_is_a_decode_error_and_one_of_a_later_format_is_dead(connect, mail):
    mail.enqueue({"format": 2, "message": "of a later release"})
    foreign = [None, b"\xff", {"task": [1]}, {"format": 1, "lost_starts": 0, "redelivered": False, "message": "[1"}]
    mail.enqueue_many(foreign)
    connection = connect()
    send(connection, "good")
    errors = []
    taker = Taker(connection, "mail", on_decode_error=lambda message, error: errors.append(message.ack()))
    assert taker.take().payload == "good" and len(errors) == len(foreign)
    wait_for(lambda: mail.status().running == 1)
    assert "upgrade" in mail.jobs("dead")[0].error


def test_acknowledgements_are_sent_before_a_process_ends(script, directory, connect, mail):
    for number in range(20):
        send(connect(), number)
    code = f"""
        import kombu, concord_kv.celery
        queue = kombu.Connection("concord://{directory}").SimpleQueue("mail")
        for message in [queue.get(timeout={PATIENCE}) for _ in range(20)]:
            message.ack()
        print("celery" in sys.modules)
    """
    assert script(code).result() == "False"
    assert mail.status() == concord_kv.QueueStatus(name="mail")


def test_a_forked_child_publishes_and_leaves_the_claims_of_its_parent(script, directory, mail):
    code = f"""
        import kombu, concord_kv.celery
        connection = kombu.Connection("concord://{directory}")
        queue = connection.SimpleQueue("mail")
        queue.put("parent")
        held = queue.get(timeout={PATIENCE})
        if (child := os.fork()) == 0:
            connection.Producer().publish("child", routing_key="mail")
            connection.close()
            sys.exit()
        assert os.waitpid(child, 0)[1] == 0
        print(queue.get(timeout={PATIENCE}).payload, db.queue("mail").status().running)
    """
    assert script(code).result() == "child 2"


def test_a_consumer_outlasts_a_kill_of_the_program(connect, directory, mail):
    connection = connect()
    send(connection, "before")
    taker = Taker(connection, "mail")
    before = taker.take()
    kill_program(directory)
    before.ack()
    send(connection, "after")
    assert taker.take().payload == "after"
    wait_for(lambda: mail.status().running == 1)
    assert mail.status().waiting == 0


def test_no_retry_sends_a_task_twice(connect, relay, remote, monkeypatch):
    monkeypatch.setenv("CONCORD_TIMEOUT", "3s")
    connection = connect(uri_of(relay.url))
    policy = {"max_retries": 3, "interval_start": 0}
    relay.path_part, relay.faults = "/txn", iter([LOSE])
    send_task(connection, "lost once", retry=True, retry_policy=policy)
    relay.faults = itertools.repeat(LOSE)
    with pytest.raises(OperationalError, match="may have been applied"):
        send_task(connection, "unknown", retry=True, retry_policy=policy)
    # Celery does this for the callbacks of a task.
    relay.faults = iter([])
    send_task(connection, "unknown")
    assert remote.queue("mail").status().waiting == 2


@pytest.mark.parametrize("retry", [False, True])
def test_an_outage_a_full_store_and_a_large_message_are_operational_errors(connect, relay, monkeypatch, retry):
    monkeypatch.setenv("CONCORD_TIMEOUT", "3s")
    connection = connect(uri_of(relay.url))
    options = {"retry": retry, "retry_policy": {"max_retries": 1, "interval_start": 0, "interval_step": 0}}
    send(connection, "first")
    for status, code, details in [
        (507, "quota_exceeded", {}),
        (413, "value_too_large", {}),
        (503, "no_quorum", {"retryable": True}),
    ]:
        relay.intercept = lambda *_, page=rejection(status, code, **details): page  # noqa: B008
        with pytest.raises(OperationalError, match=code):
            send(connection, "second", **options)


def test_a_wrong_uri_token_or_program_fails_at_once_and_shows_no_token(connect, tmp_path, monkeypatch):
    root = subprocess.check_output(["concord", "token", "generate"], text=True).strip()
    with Node(tmp_path / "secured", CONCORD_AUTH_MODE="on", CONCORD_ROOT_TOKEN=root) as node:
        right = connect(f"concord://:{root}@{node.address},{node.address}")
        right.ensure_connection(max_retries=PATIENCE, interval_start=0.1, interval_step=0)
        send(right.clone(), "from a clone")
        assert right.as_uri() == f"concord://:**@{node.address},{node.address}"
        assert root not in repr(right) + str({**right.info(), "password": None})
        monkeypatch.setattr("shutil.which", lambda *_, **__: None)
        for uri, kind, cause in [
            (f"concord://:SECRET@{node.address}", OperationalError, "unauthorized"),
            ("concord://user:SECRET@host", ValueError, "concord:///absolute/directory"),
            ("concord+http://:SECRET@host", ValueError, "concord:///absolute/directory"),
            ("concord://:SECRET@a:1;concord://:SECRET@b:1", ValueError, "all nodes in one URI"),
            (f"concord://{tmp_path}/new", OperationalError, "the program `concord` is neither"),
        ]:
            connection = connect(uri)
            with pytest.raises(kind, match=cause) as raised:
                connection.ensure_connection(errback=lambda *_: pytest.fail("it was retried"))
            assert "SECRET" not in f"{raised.value} {connection.as_uri()} {connection!r}"
    secure = connect("concord+https://:SECRET@a:1,b:2").clone()
    assert secure.as_uri() == "concord+https://:**@a:1,b:2"
    assert secure.as_uri(include_password=True) == "concord+https://:SECRET@a:1,b:2"
