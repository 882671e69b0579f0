"""The session engine. A system test runs Django's own tests."""

import time

import pytest
from django.conf import settings
from django.contrib.sessions.backends.base import CreateError, UpdateError
from django.contrib.sessions.middleware import SessionMiddleware
from django.core.exceptions import ImproperlyConfigured
from django.http import HttpRequest, HttpResponse
from processes import PATIENCE

import concord_kv
from concord_kv.django.sessions import SessionStore

settings.configure(SECRET_KEY="for tests", SESSION_ENGINE="concord_kv.django.sessions")


@pytest.fixture
def session(directory, monkeypatch):
    monkeypatch.setenv("CONCORD_TIMEOUT", str(PATIENCE))
    settings.SESSION_CONCORD_URI = f"concord://{directory}"
    saved = SessionStore()
    saved["visits"] = 1
    saved.save()
    return saved


def visit(cookie):
    def view(request):
        request.session["visits"] = request.session.get("visits", 0) + 1
        return HttpResponse(request.session["visits"])

    request = HttpRequest()
    request.COOKIES["sessionid"] = cookie
    response = SessionMiddleware(view)(request)
    return int(response.content), response.cookies["sessionid"].value


def test_a_session_continues_and_its_key_is_not_stored(db, session):
    assert visit(session.session_key) == (2, session.session_key)
    (record,) = db.scan()
    assert session.session_key not in record.key
    assert record.expires_at == pytest.approx(time.time() + settings.SESSION_COOKIE_AGE, abs=PATIENCE)
    with pytest.raises(CreateError):
        SessionStore(session.session_key).save(must_create=True)


def test_an_unknown_cookie_gets_a_new_session(session):
    for cookie in ["unknown-key", "x" * 100_000, "\udcff/\0" * 9]:
        visits, key = visit(cookie)
        assert (visits, len(key)) == (1, 32)


def test_a_negative_age_ends_the_session(session):
    session.set_expiry(-10)
    session.cycle_key()
    session.save()
    assert not session.exists(session.session_key)
    assert SessionStore(session.session_key).load() == {}


def test_a_session_can_outlast_the_longest_ttl(session):
    session.set_expiry(1000 * 365 * 86400)
    session.save()
    assert SessionStore(session.session_key)["visits"] == 1


def test_saving_does_not_revive_a_deleted_session(db, session):
    SessionStore(session.session_key).flush()
    for stale in [session, SessionStore(session.session_key)]:
        with pytest.raises(UpdateError):
            stale.save()
    assert db.scan() == []


def test_an_outage_is_no_empty_session(dead_address, monkeypatch):
    monkeypatch.setenv("CONCORD_TIMEOUT", "100ms")
    settings.SESSION_CONCORD_URI = f"concord://{dead_address}"
    with pytest.raises(concord_kv.Unavailable):
        SessionStore("a" * 32).load()


@pytest.mark.parametrize("uri", [None, "redis://a"])
def test_a_wrong_setting_is_named(uri):
    settings.SESSION_CONCORD_URI = uri
    with pytest.raises(ImproperlyConfigured, match="SESSION_CONCORD_URI"):
        SessionStore("a" * 32).load()
