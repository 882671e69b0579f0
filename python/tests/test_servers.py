"""Clusters, tokens and TLS."""

import asyncio
import secrets
import subprocess
import traceback

import limits
import pytest
import trustme
from celery import chord
from processes import PATIENCE, Node, background, frozen, wait_for, working

import concord_kv
import concord_kv.limits
from concord_kv import aio


def test_a_lock_a_watch_and_a_worker_outlast_the_failure_of_each_node(cluster):
    db = concord_kv.connect([node.url for node in cluster], timeout=PATIENCE)
    mail = db.queue("mail")
    mail.worker()(lambda job: job.complete(lambda tx: tx.add("sent", 1)))

    def send_five():
        return [mail.enqueue(db.increment("enqueued")) for _ in range(5)]

    with db, working(db), db.lock("report", ttl=PATIENCE) as lock, db.watch("sent") as events:
        with frozen(cluster[0].process.pid):
            send_five()
            sums = [next(events).value for _ in range(5)]
        for node in [*cluster[1:], cluster[0]]:
            sender = background(send_five)
            sums.append(next(events).value)
            node.kill()
            sums += [next(events).value for _ in range(4)]
            lock.put("ids", sender.result(PATIENCE))
            node.start()
            wait_for(node.is_ready)
        assert sums == list(range(1, 21))
        assert (db.get("enqueued"), db.get("sent"), db.scan("@queue:mail#job#")) == (20, 20, [])


def test_a_watch_and_a_waiter_report_a_lost_quorum_and_continue_where_they_were(cluster, caplog):
    *others, last = cluster
    db = concord_kv.connect(last.url, timeout=PATIENCE)

    def wait_for_lock():
        with db.lock("report", ttl=PATIENCE) as guard:
            return guard.token

    with db, db.watch("key") as events:
        with db.lock("report", ttl=PATIENCE):
            event = background(next, events)
            waiter = background(wait_for_lock)
            (waiting,) = wait_for(lambda: last.call("GET", "/locks/report")["waiting"])
            for node in others:
                node.kill()
            wait_for(lambda: "the watch of 'key' waits for the store" in caplog.text)
            wait_for(lambda: "the lock 'report' waits for the store" in caplog.text)
            for node in others:
                node.start()
            db.put("key", 1)
        assert (event.result(PATIENCE).value, waiter.result(PATIENCE)) == (1, waiting["token"])


def test_celery_outlasts_the_failure_of_each_node(cluster, shop, monkeypatch):
    monkeypatch.setenv("CONCORD_TIMEOUT", str(PATIENCE))
    uri = "concord://" + ",".join(node.address for node in cluster)
    shop = shop(uri, task_acks_late=True, broker_transport_options={"ttl": 15})
    shop.worker(pool="prefork", concurrency=2)
    held = shop.s("hold", "held").delay()
    for number, node in enumerate(cluster):
        names = [f"{number}-{member}" for member in range(10)]
        result = chord([shop.s("note", name) for name in names], shop.s("note", f"body{number}")).delay()
        wait_for(lambda: shop.starts(names[0]))  # noqa: B023
        node.kill()
        assert result.get(timeout=PATIENCE) == names
        assert all(shop.starts(name) == [False] for name in [*names, f"body{number}"])
        shop.wait_until_ready()
        node.start()
        wait_for(node.is_ready)
    shop.open_gate()
    assert held.get(timeout=PATIENCE) == "held" and shop.starts("held") == [False]


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """Gives the arguments of `connect` for a node that needs a token and a client certificate."""
    files = tmp_path_factory.mktemp("tls")
    authority = trustme.CA()
    authority.cert_pem.write_to_path(files / "ca.pem")
    certificate = authority.issue_cert("localhost")
    certificate.cert_chain_pems[0].write_to_path(files / "cert.pem")
    certificate.private_key_pem.write_to_path(files / "key.pem")
    (files / "key.pem").chmod(0o600)
    token = subprocess.check_output(["concord", "token", "generate"], text=True).strip()
    with Node(
        files / "node",
        CONCORD_AUTH_MODE="on",
        CONCORD_ROOT_TOKEN=token,
        CONCORD_HTTP_TLS_CERTIFICATE=files / "cert.pem",
        CONCORD_HTTP_TLS_KEY=files / "key.pem",
        CONCORD_HTTP_TLS_CLIENT_CA=files / "ca.pem",
    ) as node:
        arguments = {
            "endpoints": node.url.replace("http://127.0.0.1", "https://localhost"),
            "token": token,
            "timeout": PATIENCE,
            "ca_cert": files / "ca.pem",
            "client_cert": files / "cert.pem",
            "client_key": files / "key.pem",
        }
        concord_kv.connect(**arguments).get("wait for the start")
        yield arguments


def test_both_drivers_send_large_values_over_tls(secured):
    value = secrets.token_hex(1 << 20)
    db = aio.connect(**secured)
    asyncio.run(db.put("large", value))
    assert asyncio.run(db.get("large")) == value == concord_kv.connect(**secured).get("large")


def test_the_server_needs_a_trusted_certificate_for_its_name(secured):
    for change in [{"ca_cert": None}, {"endpoints": secured["endpoints"].replace("localhost", "127.0.0.1")}]:
        with pytest.raises(concord_kv.Unavailable, match="CERTIFICATE_VERIFY_FAILED"):
            concord_kv.connect(**secured | change).put("key", 1)


def test_a_wrong_token_is_rejected_and_not_shown(secured):
    wrong = secured["token"][:-8] + "A" * 8
    db = concord_kv.connect(**secured | {"token": wrong})
    with pytest.raises(concord_kv.Error, match="unauthorized") as caught:
        db.put("key", 1)
    assert wrong not in f"{db!r} {caught.value.details} {traceback.format_exception(caught.value)}"


def test_uris_and_variables_have_the_credentials(secured, dead_address, monkeypatch):
    for name, value in secured.items():
        monkeypatch.setenv(f"CONCORD_{name.upper()}", str(value))
    assert limits.storage.storage_from_string("concord://").incr("key", 3600) == 1
    monkeypatch.delenv("CONCORD_TOKEN")
    uri = secured["endpoints"].replace("https://", f"concord+https://:{secured['token']}@{dead_address},")
    assert limits.storage.storage_from_string(uri).incr("key", 3600) == 2


def test_an_endpoint_without_a_scheme_uses_tls_if_certificates_are_given(secured, monkeypatch):
    arguments = secured | {"endpoints": secured["endpoints"].removeprefix("https://")}
    concord_kv.connect(**arguments).put("bare", 1)
    assert asyncio.run(aio.connect(**arguments).get("bare")) == 1
    for name, value in arguments.items():
        monkeypatch.setenv(f"CONCORD_{name.upper()}", str(value))
    assert concord_kv.from_env().get("bare") == asyncio.run(aio.from_env().get("bare")) == 1
    uri = f"concord://:{secured['token']}@{arguments['endpoints']}"
    assert limits.storage.storage_from_string(uri).incr("bare", 3600) == 1


@pytest.mark.parametrize("names", [["ca_cert"], ["client_cert", "client_key"]])
def test_no_endpoint_is_plain_if_certificates_are_given(secured, names):
    files = {name: secured[name] for name in names}
    assert "https://a:1, https://b:4000/path" in repr(concord_kv.connect("a:1,b/path", **files))
    with pytest.raises(ValueError, match="would send plain text"):
        concord_kv.connect("https://a:1,http://b:1", **files)


@pytest.mark.parametrize(
    "arguments",
    [[[]], [""], ["ftp://:secret@a"], ["http://ada:secret"], ["a?secret"], ["a", "secret\r\nx: y"], ["a", None, 0]],
)
def test_wrong_arguments_fail_at_once_and_are_not_quoted(arguments):
    with pytest.raises(ValueError) as caught:
        concord_kv.connect(*arguments)
    assert "secret" not in "".join(traceback.format_exception(caught.value))
