"""A session engine for Django: set `SESSION_ENGINE = "concord_kv.django.sessions"` and `SESSION_CONCORD_URI`.

Errors of the store pass, so an outage never looks like an empty session. Django derives the asynchronous methods.
"""

import functools
import hashlib
from typing import Any

from django.conf import settings
from django.contrib.sessions.backends.base import CreateError, SessionBase, UpdateError
from django.core.exceptions import ImproperlyConfigured

from .. import Concord, ConditionFailed, _settings
from .._client import Client
from .._drivers.threads import Threads
from .._times import LONGEST_SECONDS

# An expired session stays for this long without data, because its request may save it again.
_EXPIRED_SECONDS = 60


@functools.lru_cache(maxsize=8)
def _open(uri: str) -> Concord:
    try:
        return Concord(Client(_settings.of_uri(uri), Threads()))
    except ValueError as error:
        raise ImproperlyConfigured(f"SESSION_CONCORD_URI: {error}") from None


def _db() -> Concord:
    uri = getattr(settings, "SESSION_CONCORD_URI", None)
    if not isinstance(uri, str):
        raise ImproperlyConfigured('set SESSION_CONCORD_URI, for example to "concord:///absolute/directory"')
    return _open(uri)


class SessionStore(SessionBase):
    """Stores each session under one key, which expires with it."""

    key_prefix = "@django-session:"
    _session_key: str | None

    def _key(self, session_key: str) -> str:
        """A cookie can have any length. It is also a secret, while keys appear in logs and errors."""
        return self.key_prefix + hashlib.sha256(session_key.encode(errors="surrogatepass")).hexdigest()

    def _read(self, session_key: str | None) -> Any:
        return _db().get(self._key(session_key)) if session_key else None

    def load(self) -> dict[str, Any]:
        stored = self._read(self.session_key)
        if stored is None:
            self._session_key = None
            return {}
        return self.decode(stored)

    def exists(self, session_key: str | None) -> bool:
        return self._read(session_key) is not None

    def create(self) -> None:
        while True:
            self._session_key = self._get_new_session_key()  # type: ignore[attr-defined]
            try:
                self.save(must_create=True)
            except CreateError:
                continue
            self.modified = True
            return

    def save(self, must_create: bool = False) -> None:
        session_key = self.session_key
        if session_key is None:
            return self.create()
        data = self._get_session(no_load=must_create)  # type: ignore[attr-defined]
        if self.session_key is None:
            # Loading has found no such session.
            raise UpdateError
        age = self.get_expiry_age()
        value = self.encode(data) if age > 0 else None
        ttl = min(age, LONGEST_SECONDS) if age > 0 else _EXPIRED_SECONDS
        try:
            _db().put(self._key(session_key), value, ttl=ttl, absent=must_create, present=not must_create)
        except ConditionFailed:
            raise (CreateError if must_create else UpdateError) from None

    def delete(self, session_key: str | None = None) -> None:
        if session_key is None:
            session_key = self.session_key
        if session_key is not None:
            _db().delete(self._key(session_key))

    @classmethod
    def clear_expired(cls) -> None:
        """Has nothing to do, because the keys expire."""
