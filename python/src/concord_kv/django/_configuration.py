"""The settings of one cache, and the system check for those of all."""

import inspect
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

from django.conf import settings
from django.core import checks
from django.core.checks.registry import CheckRegistry
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import import_string

from .. import _redis_options, _settings
from .._errors import Error
from .._settings import Settings

_TENANT_DEFAULT = "django-cache"
_is_tenant_id = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.@-]{0,120}").fullmatch
_MAX_BYTES = range(1024, 2**63)
# These choose the format of values in django-redis, Django's own backend, django-redis-cache and pymemcache.
_SERIALIZER_OPTIONS = ("SERIALIZER", "serializer", "SERIALIZER_CLASS", "serde", "deserializer")
# Only these do what the cache does. A subclass could sign, encrypt or restrict the values.
_PICKLERS = (
    "django.core.cache.backends.redis.RedisSerializer",
    "django_redis.serializers.pickle.PickleSerializer",
    "pymemcache.serde.PickleSerde",
    "redis_cache.serializers.PickleSerializer",
)
_OBEYED = frozenset({"TENANT", "MAX_BYTES", "IGNORE_EXCEPTIONS", *_SERIALIZER_OPTIONS})
# django-redis passes these to redis-py. Django's own backend for Redis passes all options.
_CONNECTION_OPTIONS = ("CONNECTION_POOL_KWARGS", "REDIS_CLIENT_KWARGS")
_IGNORED_SETTINGS = (
    "CACHE_HERD_TIMEOUT",
    "DJANGO_REDIS_CLOSE_CONNECTION",
    "DJANGO_REDIS_CONNECTION_FACTORY",
    "DJANGO_REDIS_LOGGER",
    "DJANGO_REDIS_SCAN_ITERSIZE",
)


@dataclass(frozen=True)
class Configuration:
    """Caches with an equal one share their connections."""

    uris: tuple[str, ...]
    tenant: str
    max_bytes: int | None
    tls: tuple[tuple[str, Any], ...]

    @classmethod
    def of(cls, location: object, params: Mapping[str, Any]) -> "Configuration":
        options = params.get("OPTIONS", {})
        uris = tuple(location) if isinstance(location, list | tuple) else (location,)
        tenant = options.get("TENANT", _TENANT_DEFAULT)
        max_bytes = options.get("MAX_BYTES")
        if not (uris and all(isinstance(uri, str) for uri in uris)):
            raise ImproperlyConfigured('LOCATION of the cache must be a URI or a list, such as ["concord://a:4000"]')
        if not isinstance(tenant, str) or not _is_tenant_id(tenant):
            raise ImproperlyConfigured(
                "TENANT of the cache must have 1 to 121 of the characters A-Z a-z 0-9 _ - . @, "
                "and begin with a letter or digit"
            )
        if max_bytes is not None and (type(max_bytes) is not int or max_bytes not in _MAX_BYTES):
            raise ImproperlyConfigured(f"MAX_BYTES of the cache must be an int of at least {_MAX_BYTES.start}")
        _check_serializers(options)
        connection = _connection_options(options)
        if _redis_options.is_other_database(connection.get("db")) and "TENANT" not in options:
            raise ImproperlyConfigured("db cannot separate caches in Concord: give each its own TENANT, or remove db")
        return cls(uris, tenant, max_bytes, _tls_of(connection))

    def store(self) -> Settings:
        tls = dict(self.tls)
        try:
            parts = [_settings.of_uri(uri, _redis_options.certificates(tls)) for uri in self.uris]
            store = parts[0] if len(parts) == 1 else _join(parts)
            _redis_options.check_tls(store, "OPTIONS with ssl", tls)
        except ValueError as error:
            raise ImproperlyConfigured(f"LOCATION of the cache: {error}") from None
        return store

    def neighbours(self) -> dict[str, "Configuration"]:
        """Returns the caches of the application that use the same store, by their aliases."""
        store = self.store()
        return {alias: other for alias, other, its_store in _all_caches() if its_store.shares_endpoint(store)}


def ignores_exceptions(params: Mapping[str, Any]) -> bool:
    return bool(params.get("OPTIONS", {}).get("IGNORE_EXCEPTIONS", _setting("DJANGO_REDIS_IGNORE_EXCEPTIONS")))


def report_options(params: Mapping[str, Any]) -> None:
    options = params.get("OPTIONS", {})
    names = [name for name in options if name not in _OBEYED and not str(name).startswith("ssl")]
    _redis_options.report("options of the cache", [*names, *params.keys() & {"REVERSE_KEY_FUNCTION"}])


def report_settings() -> None:
    names = [name for name in _IGNORED_SETTINGS if _setting(name) is not None]
    # An ignored error is always logged.
    if _setting("DJANGO_REDIS_LOG_IGNORED_EXCEPTIONS") is False:
        names.append("DJANGO_REDIS_LOG_IGNORED_EXCEPTIONS")
    _redis_options.report("settings of django-redis", names)


def _setting(name: str) -> Any:
    return getattr(settings, name, None) if settings.configured else None


def _check_serializers(options: Mapping[str, Any]) -> None:
    """An application may have chosen JSON so that a writer of the store cannot run code in it."""
    for name in _SERIALIZER_OPTIONS:
        if options.get(name) is not None and _import_path(options[name]) not in _PICKLERS:
            raise ImproperlyConfigured(
                f"the cache pickles its values, so it cannot obey {name}: remove {name} if you trust every client that "
                "can write the keys of the cache, or use another backend"
            )


def _import_path(serializer: object) -> str:
    """Django takes a path, a class or an instance."""
    if isinstance(serializer, str):
        return serializer
    kind = serializer if isinstance(serializer, type) else type(serializer)
    return f"{kind.__module__}.{kind.__qualname__}"


def _connection_options(options: Mapping[str, Any]) -> dict[str, Any]:
    merged = dict(options)
    for name in _CONNECTION_OPTIONS:
        merged.update(options.get(name) or {})
    return merged


def _tls_of(connection: Mapping[str, Any]) -> tuple[tuple[str, Any], ...]:
    """Returns nothing if no option asks for protection, as with `ssl_cert_reqs=None` alone."""
    tls = {name: it for name, it in connection.items() if str(name).startswith("ssl_")}
    if connection.get("ssl") or "SSL" in str(connection.get("connection_class")):
        tls.setdefault("ssl_cert_reqs", "required")
    is_demanded = any(value and value != "none" for value in tls.values())
    if not is_demanded:
        _redis_options.report("options of the cache", tls)
    return tuple(sorted(tls.items())) if is_demanded else ()


def _join(parts: list[Settings]) -> Settings:
    endpoints = [endpoint for part in parts for endpoint in part.endpoints]
    is_uniform = len({part.sends_plain_text() for part in parts}) == 1
    if not (is_uniform and all(endpoint.is_remote for endpoint in endpoints)):
        raise ValueError(
            "a list must name nodes of one cluster, either all with concord:// or all with concord+https://"
        )
    return replace(parts[0], endpoints=endpoints, is_of_variables=False)


def _all_caches() -> Iterator[tuple[str, Configuration, Settings]]:
    """Skips those with wrong settings, which fail by themselves."""
    from .cache import Cache

    for alias, params in (_setting("CACHES") or {}).items():
        try:
            if issubclass(import_string(params.get("BACKEND", "")), Cache):
                configuration = Configuration.of(params.get("LOCATION", ""), params)
                yield alias, configuration, configuration.store()
        except (ImportError, TypeError, ImproperlyConfigured, Error):
            continue


def check_tenants(**_: Any) -> list[checks.CheckMessage]:
    """Reports aliases that share a tenant. On Redis, the number of a database has kept them apart."""
    messages: list[checks.CheckMessage] = []
    reported: set[str] = set()
    for alias, configuration, _store in _all_caches():
        aliases = [name for name, other in configuration.neighbours().items() if other.tenant == configuration.tenant]
        if len(aliases) > 1 and alias not in reported:
            reported.update(aliases)
            text = (
                f"The caches {', '.join(map(repr, aliases))} share the tenant {configuration.tenant!r}. So clear() of "
                "one empties them all, and each evicts the entries of the others."
            )
            hint = 'Give each its own OPTIONS["TENANT"].'
            messages.append(checks.Warning(text, hint, id="concord_kv.W001"))
    return messages


def register_check() -> None:
    """Django imports a cache only when one of its own checks runs. By then it has listed the checks of that run.

    So this also appends to that list. Otherwise the check would need an entry in `INSTALLED_APPS`.
    """
    checks.register(check_tenants, checks.Tags.caches)
    frame = inspect.currentframe()
    while frame and frame.f_code is not CheckRegistry.run_checks.__code__:
        frame = frame.f_back
    listed = frame.f_locals.get("checks") if frame else None
    if isinstance(listed, list) and check_tenants not in listed:
        listed.append(check_tenants)
