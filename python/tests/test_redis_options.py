"""Each option for Redis gets the answer of its row in docs/reference/celery.md."""

import inspect
import re
import ssl
from pathlib import Path

import celery.app.defaults
import celery.backends.redis
import django_redis
import kombu.transport.redis
import pytest
import trustme
from celery.exceptions import ImproperlyConfigured
from django.core.cache.backends.redis import RedisCacheClient
from django.core.exceptions import ImproperlyConfigured as DjangoImproperlyConfigured
from processes import PATIENCE, Node, wait_for

import concord_kv
from concord_kv import _redis_options
from concord_kv.django import _configuration
from concord_kv.django.cache import Cache, _open

PAGE = Path(__file__).parents[2] / "docs/reference/celery.md"
ROWS = re.findall(r"^\| (\w+) \| (`.*?) \| (obeyed|no effect|refused) \|", PAGE.read_text(), re.MULTILINE)
TABLE = [(where, name, answer) for where, names, answer in ROWS for name in re.findall(r"`(\w+)`", names)]
VALUES = {
    "global_keyprefix": "shop:",
    "queue_order_strategy": "priority",
    "fanout_prefix": "shop",
    "errback": print,
    "callback": print,
    "CONNECTION_POOL_KWARGS": {"max_connections": 7},
    "REDIS_CLIENT_KWARGS": {"health_check_interval": 7},
    "result_expires": "7",
    "result_failure_expires": "7",
}
REFUSALS = (ValueError, ImproperlyConfigured, DjangoImproperlyConfigured)


@pytest.fixture(autouse=True)
def new_process():
    _redis_options._warn_once.cache_clear()
    _open.cache_clear()


def names_in(pattern, *modules):
    return {name for module in modules for name in re.findall(pattern, inspect.getsource(module))}


def test_the_table_has_each_option_that_the_installed_libraries_know():
    read = r"""transport_opt(?:ion)?s(?:\.get\(|\[)\s*['"](\w+)"""
    transport, backend = kombu.transport.redis, celery.backends.redis
    sources = "".join(path.read_text() for path in Path(django_redis.__file__).parent.rglob("*.py"))
    of_django_redis = set(re.findall(r'"([A-Z][A-Z_]{3,})"', sources)) - {"OPTIONS"}
    of_django = {name for name in of_django_redis if name.startswith(("DJANGO_", "CACHE_"))}
    known = {
        "broker": {*transport.SentinelChannel.from_transport_options}
        | names_in(read, transport, kombu.transport.virtual.base, kombu.connection),
        "backend": names_in(read, backend) | {"global_keyprefix"},
        "Celery": names_in(r"_get\('(\w+)'", backend)
        | {name for name in celery.app.defaults.DEFAULTS if name.startswith("redis_")},
        "cache": of_django_redis - of_django | {*list(inspect.signature(RedisCacheClient).parameters)[1:-1]},
        "Django": of_django,
    }
    assert all(len(names) > 3 for names in known.values())
    assert {(where, name) for where in known for name in known[where]} - {row[:2] for row in TABLE} == set()


def test_each_option_gets_the_answer_of_its_row(shop, node, caplog, monkeypatch):
    uri = f"concord://{node.address}"

    def start(where, options):
        if where in ("cache", "Django"):
            monkeypatch.setattr(_configuration, "_setting", (options if where == "Django" else {}).get)
            _open.cache_clear()
            return Cache(uri, {"OPTIONS": options if where == "cache" else {}})
        key = {"broker": "broker_transport_options", "backend": "result_backend_transport_options"}.get(where)
        app = shop(uri, **({key: options} if key else options)).app
        with app.connection() as connection:
            connection.connect()
        return app.backend

    def answer_to(where, name):
        caplog.clear()
        _redis_options._warn_once.cache_clear()
        try:
            for _ in range(2):
                start(where, {name: VALUES.get(name, 7)})
        except REFUSALS as error:
            return "refused" if name in str(error) and "remove" in str(error) else str(error)
        warnings = [it.message for it in caplog.records if "no effect" in it.message]
        return {(): "obeyed", (name,): "no effect"}.get(tuple(text.rpartition(": ")[2] for text in warnings), warnings)

    assert [(where, name, answer_to(where, name)) for where, name, _ in TABLE] == TABLE
    assert answer_to("broker", "unknown") == answer_to("backend", "unknown") == answer_to("cache", "X") == "no effect"


def test_a_global_keyprefix_separates_tasks_commands_and_revocations(shop, db):
    def deployment(prefix):
        options = {"global_keyprefix": prefix}
        return shop(broker_transport_options=options, result_backend_transport_options=options)

    left_by_0_8_0 = shop().s("note", "left").delay()
    live, staging = deployment("live:"), deployment("staging:")
    result = live.s("note", "live").apply_async(task_id="same")
    staging.app.control.revoke("same")
    staging.worker()
    staging.wait_until_ready()
    assert staging.s("echo", 1).delay().get(timeout=PATIENCE) == 1
    assert live.app.control.ping(timeout=0.5) == [] and live.starts("live") == []
    wait_for(lambda: "'celery' has 1 tasks without the global_keyprefix 'staging:'" in staging.log())
    assert f"note[{left_by_0_8_0.id}]" in staging.log()
    live.worker()
    assert result.get(timeout=PATIENCE) == "live" and left_by_0_8_0.state == "PENDING"
    assert [queue.name for queue in db.queues()] == ["celery", "live:celery", "staging:celery"]


def test_the_settings_for_tls_name_the_authority_and_never_send_plain_text(shop, tmp_path, monkeypatch):
    authority = trustme.CA()
    certificate = authority.issue_cert("127.0.0.1")
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    certificate.cert_chain_pems[0].write_to_path(tmp_path / "node.pem")
    certificate.private_key_pem.write_to_path(tmp_path / "node.key")
    (tmp_path / "node.key").chmod(0o600)
    tls = {"ssl_ca_certs": str(tmp_path / "ca.pem"), "ssl_cert_reqs": ssl.CERT_REQUIRED}
    variables = {
        "CONCORD_HTTP_TLS_CERTIFICATE": str(tmp_path / "node.pem"),
        "CONCORD_HTTP_TLS_KEY": str(tmp_path / "node.key"),
    }
    with Node(tmp_path / "node", **variables) as node:
        with concord_kv.connect(f"https://{node.address}", ca_cert=tls["ssl_ca_certs"], timeout=PATIENCE) as db:
            db.put("ready", None)
        uri = f"concord+https://{node.address}"
        result = shop(uri, broker_use_ssl=tls, redis_backend_use_ssl=tls).s("echo", 1).delay()
        assert result.state == "PENDING"
        assert Cache(uri, {"OPTIONS": {"CONNECTION_POOL_KWARGS": tls}}).get_or_set("a", 1) == 1
        with pytest.raises(ValueError, match="remove ciphers"):
            shop(uri, broker_use_ssl={**tls, "ssl_ciphers": "HIGH"}).app.connection().connect()
        bare = f"concord://{node.address}"
        assert shop(bare, broker_use_ssl=tls, redis_backend_use_ssl=tls).s("echo", 1).delay().state == "PENDING"
        assert Cache(bare, {"OPTIONS": tls}).get("a") == 1
        monkeypatch.setenv("CONCORD_ENDPOINTS", f"https://{node.address},http://{node.address}")
        with pytest.raises(ValueError, match="would send plain text"):
            shop("concord://", broker_use_ssl=tls).app.connection().connect()
        with pytest.raises(DjangoImproperlyConfigured, match="would send plain text"):
            Cache(bare, {"OPTIONS": {"ssl_cert_reqs": ssl.CERT_REQUIRED}})
