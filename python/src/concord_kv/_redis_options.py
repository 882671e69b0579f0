"""What the adapters do with the settings that an application has for Redis. docs/reference/celery.md lists them.

Each is obeyed, or named once as having no effect. One that separates or protects, and cannot be obeyed, is refused.
"""

import functools
import ssl
from collections.abc import Iterable, Mapping
from typing import Any

from ._log import log
from ._settings import Settings
from ._transport.server import Certificates

# redis-py has these names with `ssl_` before them, and RabbitMQ's client without.
_TLS_FILES = ("ca_certs", "certfile", "keyfile")
# Concord always checks the certificate and the name of a node. These values would turn that off.
_TLS_CHECKS = {"cert_reqs": (ssl.CERT_NONE, ssl.CERT_OPTIONAL, None, "none", "optional"), "check_hostname": (False,)}


def report(source: str, names: Iterable[object]) -> None:
    if ignored := sorted(map(str, names)):
        _warn_once(source, ", ".join(ignored))


@functools.cache
def _warn_once(source: str, names: str) -> None:
    """It names no value, which can be a secret."""
    log.warning("these %s have no effect with Concord: %s", source, names)


def is_other_database(number: object) -> bool:
    return str(number).strip("/") not in ("None", "", "0")


def certificates(tls: object) -> Certificates | None:
    """`tls` is the value of a setting such as `broker_use_ssl`."""
    files = [_tls_options(tls).get(name) for name in _TLS_FILES]
    return Certificates(*files) if any(files) else None


def check_tls(settings: Settings, setting: str, tls: object) -> None:
    """Raises `ValueError` if the connections would be less protected than the setting demands."""
    if not tls:
        return
    if settings.sends_plain_text():
        raise ValueError(
            f"{setting} asks for TLS, but the URI would send plain text: use concord+https://HOST:PORT, or https:// in "
            f"CONCORD_ENDPOINTS, or remove {setting}"
        )
    if not settings.endpoints[0].is_remote:
        return report("settings for TLS, which a directory does not need,", [setting])
    given = _tls_options(tls)
    if others := sorted(name for name in given.keys() - {*_TLS_FILES, *_TLS_CHECKS} if given[name] is not None):
        raise ValueError(f"{setting} takes only {', '.join(_TLS_FILES)} with Concord: remove {', '.join(others)}")
    report(f"values of {setting}", [name for name, off in _TLS_CHECKS.items() if name in given and given[name] in off])


def _tls_options(tls: object) -> dict[str, Any]:
    return {str(name).removeprefix("ssl_"): it for name, it in tls.items()} if isinstance(tls, Mapping) else {}
