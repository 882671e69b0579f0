"""The keys and values of Celery and the cache, as release 0.8.0 writes them. Later releases share its store.

`released_data.json` is what `write` has left with the package and the program of that release. Never change it.
"""

import json
from pathlib import Path

import pytest
from celery.app.task import Context
from celery.exceptions import TaskRevokedError
from kombu import Exchange, Queue
from processes import PATIENCE, wait_for

from concord_kv._drivers.threads import finish
from concord_kv.django.cache import Cache

RELEASED = Path(__file__).with_name("released_data.json")
SETTINGS = {"accept_content": ["json", "pickle"], "result_backend_transport_options": {"global_keyprefix": "shop"}}
ENTRIES = {"number": 7, "text": "\N{SNOWMAN}", "nested": {"a": (1, None)}}


def member(shop, chord, index):
    body = shop.s("echo").set(task_id=f"{chord}-body")
    return Context(id=f"{chord}{index}", group=chord, group_index=index, chord=dict(body), ignore_result=False)


def write(shop, cache):
    app, backend = shop.app, shop.app.backend
    shop.s("echo", "plain").apply_async(task_id="plain")
    shop.s("echo", "pickled").apply_async(task_id="pickled", serializer="pickle")
    shop.s("echo", "revoked").apply_async(task_id="revoked")
    shop.s("echo", "delayed").apply_async(task_id="delayed", queue="a#b", countdown=50 * 365 * 86400)
    app.control.revoke("revoked")
    with app.connection() as connection:
        Queue("orders", Exchange("shop", "topic"), "order.#")(connection).declare()
    backend.mark_as_done("done", {"a": [1]})
    backend.mark_as_failure("failed", ValueError("no"))
    app.GroupResult("saved", [app.AsyncResult("done")]).save()
    nested = [app.AsyncResult("nested0"), app.GroupResult("inner", [app.AsyncResult("nested1")])]
    for chord, header in (("flat", []), ("nested", nested), ("ended", [])):
        backend.apply_chord((chord, header), None)
        backend.set_chord_size(chord, 1 if chord == "ended" else 2)
        backend.mark_as_done(f"{chord}0", "first", member(shop, chord, 0))
    cache.set_many(ENTRIES)


def stored(db):
    records = finish(db._client.read("/kv?with_ttl"))["items"]
    return [{**{name: it[name] for name in ("key", "value", "format")}, "expires": bool(it["ttl"])} for it in records]


@pytest.fixture
def cache(directory):
    return Cache(f"concord://{directory}", {})


def test_the_data_of_the_release_is_read(shop, db, cache):
    records = json.loads(RELEASED.read_text())
    puts = [{"ttl": "1h" if record.pop("expires") else None, **record} for record in records]
    finish(db._client.write("POST", "/txn", {"success": [{"put": put} for put in puts]}))
    shop = shop(**SETTINGS)
    app = shop.app
    assert cache.get_many(ENTRIES) == ENTRIES and cache.incr("number") == 8
    assert app.GroupResult.restore("saved", app=app).get(timeout=PATIENCE) == [{"a": [1]}]
    assert repr(app.AsyncResult("failed").result) == "ValueError('no')"
    for chord, index in (("flat", 1), ("nested", 1), ("ended", 0)):
        app.backend.mark_as_done(f"{chord}{index}", "second", member(shop, chord, index))
    assert db.queue("celery").status().waiting == 6 and db.queue("a%23b").status().delayed == 1
    shop.worker()
    expected = {
        "plain": "plain",
        "pickled": "pickled",
        "flat-body": ["first", "second"],
        "nested-body": ["first", ["second"]],
        "ended-body": ["first"],
    }
    assert {id: app.AsyncResult(id).get(timeout=PATIENCE) for id in expected} == expected
    with pytest.raises(TaskRevokedError):
        app.AsyncResult("revoked").get(timeout=PATIENCE)
    with app.connection() as connection:
        connection.Producer().publish("order", exchange="shop", routing_key="order.new")
    wait_for(lambda: db.queue("orders").status().waiting == 1)


def test_the_release_could_read_what_is_written_now(shop, db, cache):
    def shape(record):
        key, value = record["key"], record["value"]
        if not key.startswith("@queue:"):
            is_exact = key.startswith(("django-cache:", "@celery:binding:")) or ":state:" in key
            return key, record["format"], record["expires"], str(value) if is_exact else type(value).__name__
        if "message" in value:
            value = {**value, "message": sorted(json.loads(value["message"]))}
            return key.rpartition("#")[0], record["format"], record["expires"], str(value)
        return key.partition("#")[0], record["format"], record["expires"], str(sorted(value))

    write(shop(**SETTINGS), cache)
    assert sorted(map(shape, stored(db))) == sorted(map(shape, json.loads(RELEASED.read_text())))
