"""One program calls each public function, method and protocol, in both interfaces."""

import contextlib
import functools
import inspect
import threading

import pytest
from api_listing import members
from processes import PATIENCE

import concord_kv
from concord_kv import aio
from concord_kv.limits import AsyncConcordStorage, ConcordStorage


class Form:
    """Writes one program for both interfaces. It checks that a call is awaitable exactly under asyncio."""

    def __init__(self, module):
        self.module = module
        self.is_async = module is aio

    async def __call__(self, result):
        assert inspect.isawaitable(result) == self.is_async
        return await result if self.is_async else result

    @contextlib.asynccontextmanager
    async def enter(self, manager):
        if self.is_async:
            async with manager as value:
                yield value
        else:
            with manager as value:
                yield value

    async def first(self, events):
        return await anext(aiter(events)) if self.is_async else next(iter(events))

    def callback(self, function):
        """In the blocking interface, the coroutine never suspends."""

        def call(argument):
            try:
                function(argument).send(None)
            except StopIteration as end:
                return end.value

        return function if self.is_async else call


async def use_keys(do, db):
    async with do.enter(db.watch("a")) as events:
        revision = await do(db.put("a", 1))
        assert await do.first(events) == do.module.Event("put", "a", 1, revision)
        assert events.age is None
        await do(events.close())
    assert await do(db.increment("a")) == await do(db.get("a")) == (await do(db.record("a"))).value == 2
    assert await do(db.put_many({"b": 3})) > revision
    assert await do(db.get_many(["a", "b"])) == {record.key: record.value for record in await do(db.scan())}
    assert await do(db.delete("a"))


async def use_mirror(do, db):
    async with do.enter(await do(db.mirror("m/"))) as mirror:
        assert await do.first(mirror) == {}
        revision = await do(db.put("m/a", 1))
        snapshot = await do.first(mirror)
        assert isinstance(snapshot, do.module.Snapshot) and snapshot.revision >= revision
        assert snapshot == mirror.snapshot() == {"a": 1}
        await do(mirror.close())


async def use_transactions(do, db):
    later = db.queue("later")

    async def change(tx):
        tx.put("t:a", await do(tx.get("b")))
        tx.add("t:a", 1)
        tx.delete("b")
        assert (await do(tx.submit(later, 1, id="kept"))).is_new
        assert await do(tx.cancel(later, await do(tx.enqueue(later, 2))))
        return await do(tx.scan("t:"))

    assert [record.value for record in await do(db.transaction(do.callback(change)))] == [4]
    assert [job.id for job in await do(later.jobs())] == ["kept"]


async def use_recipes(do, db):
    async with do.enter(db.lock(do.module.escape_name("a#b"), ttl=PATIENCE)) as lock:
        await do(lock.put("token", lock.token))
        assert lock.is_held() and await do(lock.transaction(lambda tx: tx.get("token"))) == lock.token
    async with do.enter(db.election("boss").campaign("me", ttl=PATIENCE)):
        assert await do(db.election("boss").leader()) == "me"
    limiter = db.rate_limiter("api", 1, per=365 * 86400)
    await do(limiter.acquire())
    assert not await do(limiter.try_acquire())


async def use_registry(do, db):
    registry = db.registry(ttl=PATIENCE)
    async with do.enter(registry.watch("web")) as lists:
        assert await do.first(lists) == []
        async with do.enter(registry.register("web", "a", "10.0.0.7:80")) as registration:
            registration.check()
            instance = do.module.Instance("a", "10.0.0.7:80", registration.lease, registration.token)
            assert await do.first(lists) == await do(registry.instances("web")) == [instance]
            assert await do(registration.update(b"new")) > registration.token
            assert not await do(registration.ended(0))
        assert await do(registration.ended())
        await do(lists.close())
    registration = await do(registry.register("api", "b", {"port": 80}))
    assert await do(registry.services()) == [("api", 1)]
    await do(registration.deregister())
    assert await do(registry.services()) == []
    async with do.enter(registry.register("db", "c", 1, failing="starts")) as registration:
        await do(registration.set_serving())
        await do(registration.set_failing("no disk"))
        assert registration.state == "failing"
        assert await do(registry.drain("db", "c", reason="repair", allow_last=True)) > 0
        (status,) = await do(registry.states("db"))
        assert (status.cause, status.mark.reason) == ("no disk", "repair")
        assert await do(registry.undrain("db", "c"))
        assert [(it.service, it.failing) for it in await do(registry.summaries())] == [("db", 1)]


async def use_queues(do, db):
    mail = db.queue("mail")
    stop = threading.Event()

    async def send(job):
        if job.value == "dies":
            raise do.module.GiveUp("why")
        assert job.is_held()
        await do(job.complete())
        stop.set()

    mail.worker(ttl=PATIENCE)(do.callback(send))
    id = await do(mail.enqueue("dies"))
    with pytest.raises(do.module.GiveUp):
        await do(db.run_until_idle())
    await do(mail.retry(id))
    assert (await do(mail.submit("dropped", id=id))).is_dropped
    await do(mail.cancel(id))
    (job,) = await do(mail.enqueue_many(["lives"]))
    assert await do(mail.pause()) and await do(mail.resume())
    assert (await do(mail.status())).due == (await do(db.queues("mail")))[0].due == 1
    await do(db.run(stop))
    assert await do(mail.get(job.id)) is None
    await do(mail.ensure_schedule("digest", None, every=3600))
    assert [schedule.name for schedule in await do(mail.schedules())] == ["digest"]
    await do(mail.delete_schedule("digest"))
    with pytest.raises(do.module.NotFound) as caught:
        await do(mail.cancel(id))
    assert not caught.value.retryable and not caught.value.may_have_written
    assert await do(db.queue("later").clear()) == 1


async def use_storage(do, storage):
    assert await do(storage.check()) and storage.base_exceptions is do.module.Error
    assert await do(storage.incr("a", 3600)) == await do(storage.get("a")) == 1
    assert await do(storage.get_expiry("a")) > 0
    await do(storage.clear("a"))
    assert await do(storage.acquire_sliding_window_entry("b", 1, 10**7))
    assert (await do(storage.get_sliding_window("b", 10**7)))[2] == 1
    await do(storage.clear_sliding_window("b", 10**7))
    assert await do(storage.acquire_entry("c", 1, 3600))
    assert (await do(storage.get_moving_window("c", 1, 3600)))[1] == 1
    assert await do(storage.reset()) == 2


def public_callables(module, storage):
    """Gives the owner, the name and the function or property."""
    for item in [storage, *(getattr(module, name) for name in module.__all__)]:
        if not inspect.isclass(item):
            yield module, item.__name__, item
        # The exceptions only inherit.
        elif item is module.Error or not issubclass(item, Exception):
            for name, member in members(item).items():
                if inspect.isfunction(member) or isinstance(member, property):
                    yield item, name, member


def track_calls(monkeypatch, callables):
    """Returns the names that have not been called yet."""
    unused = set()

    def track(function, path):
        @functools.wraps(function)
        def call(*arguments, **options):
            unused.discard(path)
            return function(*arguments, **options)

        unused.add(path)
        return call

    for owner, name, member in list(callables):
        path = f"{owner.__name__}.{name}"
        tracked = property(track(member.fget, path)) if isinstance(member, property) else track(member, path)
        monkeypatch.setattr(owner, name, tracked)
    return unused


FORMS = pytest.mark.parametrize(
    ("module", "storage"), [(concord_kv, ConcordStorage), (aio, AsyncConcordStorage)], ids=["blocking", "asyncio"]
)


@FORMS
async def test_each_public_name_works(module, storage, directory, node, monkeypatch):
    unused = track_calls(monkeypatch, public_callables(module, storage))
    do = Form(module)
    async with do.enter(module.open(directory, timeout=PATIENCE)) as db:
        for use in (use_keys, use_mirror, use_transactions, use_recipes, use_registry, use_queues):
            await use(do, db)
    with pytest.raises(module.Error, match="closed"):
        await do(db.get("a"))
    monkeypatch.setenv("CONCORD_ENDPOINTS", node.url)
    monkeypatch.setenv("CONCORD_TIMEOUT", str(PATIENCE))
    for count, db in enumerate([module.connect(node.url, timeout=PATIENCE), module.from_env()], 1):
        assert await do(db.increment("n")) == count
        await do(db.close())
    await use_storage(do, storage("concord://"))
    assert unused == set()


@FORMS
def test_each_option_is_in_its_docstring(module, storage):
    callables = [(module, "storage", storage), *public_callables(module, storage)]
    for owner, name, member in callables:
        if owner is storage or name.startswith("_"):
            continue
        assert member.__doc__, name
        if isinstance(member, property) or "The options are those of" in member.__doc__:
            continue
        for parameter in inspect.signature(member).parameters.values():
            if parameter.default is not parameter.empty:
                assert f" {parameter.name}: " in member.__doc__ or f"`{parameter.name}`" in member.__doc__, name
