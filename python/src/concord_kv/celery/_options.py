"""The settings of the broker and the result backend. docs/reference/celery.md lists them."""

from typing import Any

from .._client import Client
from .._redis_options import certificates, check_tls, is_other_database, report
from ._store import client_of

_PREFIX = "global_keyprefix"
_ORDERS = ("round_robin", "priority", "sorted")
# kombu's `Connection` reads these for every transport.
_OF_KOMBU = ("max_retries", "interval_start", "interval_step", "interval_max", "connect_retries_timeout")
_TRANSPORT_OBEYS = frozenset({"ttl", _PREFIX, "queue_order_strategy", "errback", "callback", *_OF_KOMBU})
_BACKEND_SETTINGS = (
    "redis_backend_credential_provider",
    "redis_backend_health_check_interval",
    "redis_client_name",
    "redis_db",
    "redis_host",
    "redis_max_connections",
    "redis_password",
    "redis_port",
    "redis_retry_on_timeout",
    "redis_socket_connect_timeout",
    "redis_socket_keepalive",
    "redis_socket_timeout",
    "redis_username",
)


def report_transport(connection: Any) -> None:
    report("transport options of the broker", (connection.transport_options or {}).keys() - _TRANSPORT_OBEYS)


def key_prefix(connection: Any) -> str:
    """Raises `ValueError` if the application relies on another option to stay apart from others."""
    options = connection.transport_options
    prefix = options.get(_PREFIX) or ""
    if isinstance(prefix, bytes):
        prefix = prefix.decode()
    if not isinstance(prefix, str):
        raise ValueError(f"the transport option {_PREFIX} must be text")
    if not prefix:
        if isinstance(options.get("fanout_prefix"), str) and options["fanout_prefix"]:
            raise _not_separated("the transport option fanout_prefix", "broker_transport_options")
        if is_other_database(connection.virtual_host):
            raise _not_separated("broker_vhost", "broker_transport_options")
    return prefix


def queue_order(connection: Any) -> str:
    order: str = connection.transport_options.get("queue_order_strategy", _ORDERS[0])
    if order not in _ORDERS:
        report("values of queue_order_strategy", [order])
        return _ORDERS[0]
    return order


def check_backend(conf: Any) -> None:
    options = conf.get("result_backend_transport_options") or {}
    if is_other_database(conf.get("redis_db")) and not options.get(_PREFIX):
        raise _not_separated("redis_db", "result_backend_transport_options")
    # Chords always keep their order.
    obeyed = {_PREFIX, "result_chord_ordered"} if options.get("result_chord_ordered") else {_PREFIX}
    report("transport options of the result backend", options.keys() - obeyed)
    # A program with kombu alone has no Celery.
    from celery.app.defaults import DEFAULTS

    report("settings", [name for name in _BACKEND_SETTINGS if conf.get(name) not in (None, DEFAULTS.get(name))])


def open_store(uri: str, setting: str, tls: object) -> Client:
    """`tls` is the value of a setting such as `broker_use_ssl`. Raises `ValueError` if it cannot be obeyed."""
    client = client_of(uri, certificates(tls))
    check_tls(client.settings, setting, tls)
    return client


def _not_separated(option: str, options: str) -> ValueError:
    return ValueError(
        f"{option} cannot separate applications in Concord: set {_PREFIX} in {options}, or remove {option}"
    )
