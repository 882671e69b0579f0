"""The cases of the Python package, over TCP. The time of the client counts too."""

import asyncio
import contextlib
import itertools
import time
from collections.abc import Iterator
from typing import Any

import concord_kv
from cases import Case, Table, case, check, rising
from concord_kv import aio
from concord_kv.django.cache import Cache
from store import ADDRESS, LIMIT_S, Api, Store


@contextlib.contextmanager
def table(store: Store) -> Iterator[Table]:
    url = f"http://{store.http}"
    with concord_kv.connect(url, token=store.token, timeout=LIMIT_S) as db, asyncio.Runner() as runner:
        shared = aio.connect(url, token=store.token, timeout=LIMIT_S)

        async def get_all() -> list[Any]:
            return await asyncio.gather(*map(shared.get, store.data.texts))

        gets = case("concurrent gets under asyncio", lambda: runner.run(get_all()), list(store.data.texts.values()))
        try:
            clocks = [store.clock, time.process_time]
            yield Table("python", clocks, [*reads(store, db), gets], [*writes(store, db), *cache_cases(store)])
        finally:
            runner.run(shared.close())


def reads(store: Store, db: concord_kv.Concord) -> list[Case]:
    data = store.data
    texts = list(data.texts.values())
    documents = list(data.documents.values())
    registry = db.registry()

    def first_events() -> list[Any]:
        with db.watch("app/text/", initial=True) as events:
            return [event.value for event in itertools.islice(events, data.size)]

    return [
        case("get", lambda: db.get("app/text/000000"), texts[0]),
        case("get_many", lambda: db.get_many(data.texts.keys()), data.texts, data.size),
        case("scan of texts", lambda: [record.value for record in db.scan("app/text/")], texts),
        case("scan of documents", lambda: [record.value for record in db.scan("app/doc/")], documents),
        case("watch with the initial values", first_events, texts),
        case("service lookup of 3", lambda: [it.instance for it in registry.instances("app-three")], ["a", "b", "c"]),
        case("service lookup", lambda: [it.instance for it in registry.instances("app-all")], data.ids),
        case("list queues", lambda: [queue.name for queue in db.queues("app-")], data.queues),
    ]


def writes(store: Store, db: concord_kv.Concord) -> list[Case]:
    is_new = rising()
    values = {f"app/many/{name}": "v" * 100 for name in store.data.ids}
    counter = itertools.count(1)
    limiter = db.rate_limiter("app-python", 1_000_000, per=86_400)
    queue = db.queue("app-python")
    done: list[object] = []
    queue.worker()(lambda job: done.append(job.value))

    def add_one(tx: concord_kv.Transaction) -> object:
        count = tx.get("app/python", 0) + 1
        tx.put("app/python", count)
        return count

    def fenced_put() -> bool:
        with db.lock("app-free") as guard:
            return is_new(guard.put("app/written", 1))

    def register() -> bool:
        with db.registry().register("app-python", "new", ADDRESS) as registration:
            return is_new(registration.token or 0)

    def job() -> object:
        queue.enqueue(7)
        check(db.run_until_idle(), 1)
        return done.pop()

    return [
        case("put", lambda: is_new(db.put("app/written", "v" * 100)), True),
        case("put_many", lambda: is_new(db.put_many(values)), True, len(values)),
        case("transaction", lambda: db.transaction(add_one) == next(counter), True),
        case("lock, put and unlock", fenced_put, True),
        case("register and deregister", register, True),
        case("take a permit", lambda: limiter.try_acquire().granted, True),
        case("enqueue and run a job", job, 7),
    ]


def open_cache(store: Store) -> Cache:
    """The cache has a tenant, which its first write with the root token creates."""
    cache = Cache(f"concord://:{store.root_token}@{store.http}", {})
    if store.data.limited_token is None:
        return cache
    cache.set("first", 1)
    root = Api(store.http, store.root_token)
    with contextlib.closing(root.connection):
        token = root("POST", "/tokens", {"roles": ["tenant_django-cache"]})["token"]
    return Cache(f"concord://:{token}@{store.http}", {})


def cache_cases(store: Store) -> list[Case]:
    cache = open_cache(store)
    entries = store.data.texts

    @contextlib.contextmanager
    def filled() -> Iterator[None]:
        check(cache.set_many(entries, timeout=86_400), [])
        yield

    return [
        case("Django's get", lambda: cache.get("app/text/000000"), entries["app/text/000000"], scope=filled),
        case("Django's get_many", lambda: cache.get_many(list(entries)), entries, len(entries), filled),
        case("Django's set_many", lambda: not cache.set_many(entries, timeout=86_400), True, len(entries)),
    ]
