"""The cases of the HTTP API. Only the server's time counts."""

import contextlib
import itertools
import json
from collections.abc import Iterator
from functools import partial
from typing import Any

from cases import Case, Table, case, check, column, rising
from store import ADDRESS, BACKLOG, DELETED, Api, Store


@contextlib.contextmanager
def table(store: Store) -> Iterator[Table]:
    api = Api(store.http, store.token)
    root = Api(store.http, store.root_token)
    with contextlib.closing(api.connection), contextlib.closing(root.connection):
        reads = [*key_reads(store, api), *past_reads(store, api), *recipe_reads(store, api), *admin_reads(store, root)]
        writes = [*key_writes(store, api), *recipe_writes(store, api, root), *admin_writes(store, root)]
        if store.data.machine >= 12:
            reads += state_reads(store, api, root)
            writes += state_writes(api)
        yield Table("http", [store.clock], reads, writes)


def listed(api: Api, path: str, rows: str, field: str, body: object = None) -> list[Any]:
    """Returns one field of each row of an answer."""
    return column(api("POST" if body else "GET", path, body)[rows], field)


def key_reads(store: Store, api: Api) -> list[Case]:
    data = store.data
    keys = list(data.texts)
    texts = list(data.texts.values())
    documents = list(data.documents.values())

    def values(path: str, body: object = None) -> partial[list[Any]]:
        return partial(listed, api, path, "items", "value", body)

    def bulk_get() -> list[Any]:
        return column(list(api("POST", "/kv/bulk/get", {"keys": keys})["results"].values()), "value")

    def read_in_transaction() -> list[Any]:
        answer = api("POST", "/txn", {"success": [{"get": {"prefix": "app/text/"}}]})
        return column(answer["results"][0]["get"]["records"], "value")

    return [
        case("get", lambda: api("GET", "/kv/app%2Ftext%2F000000")["value"], texts[0]),
        case("bulk get", bulk_get, texts),
        case("scan of 3 keys", values("/kv?prefix=app/text/&limit=3"), texts[:3]),
        case("scan of texts", values("/kv?prefix=app/text/"), texts),
        case("scan of documents", values("/kv?prefix=app/doc/"), documents),
        case("scan of keys only", partial(listed, api, "/kv?prefix=app/text/&keys_only=true", "items", "key"), keys),
        case("count", lambda: api("GET", "/kv?prefix=app/text/&count_only=true")["count"], data.size),
        case("read in a transaction", read_in_transaction, texts),
        case("query", values("/query", {"prefix": "app/doc/", "where": "value.name != ''"}), documents),
        case("index lookup", values("/indexes/app-group/lookup?value=%22all%22"), documents),
        case("index lookup of 3", values("/indexes/app-group/lookup?value=%22all%22&limit=3"), documents[:3]),
    ]


def past_reads(store: Store, api: Api) -> list[Case]:
    data = store.data
    texts = list(data.texts.values())
    deleted = DELETED * data.size

    def preview() -> object:
        plan = api("POST", "/revert", {"revision": data.texts_revision, "prefix": "app/text/", "dry_run": True})
        return plan["changed"] + plan["deleted"]

    def earlier(prefix: str, revision: int) -> partial[list[Any]]:
        return partial(listed, api, f"/kv?prefix={prefix}&revision={revision}", "items", "value")

    history = partial(listed, api, f"/kv/app%2Fversions/history?limit={data.size}", "versions", "value")
    events = partial(listed, api, f"/watch?prefix=app/text/&after={data.emptied_revision}&wait=5s", "events", "value")
    changes = partial(listed, api, "/changes?prefix=app/deleted/&limit=1", "changes", "deleted")
    removed = partial(listed, api, "/deleted?prefix=app/deleted/&limit=3", "keys", "key")
    return [
        case("scan at an earlier revision", earlier("app/text/", data.texts_revision), texts),
        case("scan of an emptied prefix at an earlier revision", earlier("app/deleted/", data.emptied_revision), []),
        case("history of a key", lambda: sorted(history()), list(range(data.size))),
        case("watch from an earlier revision", events, texts),
        case("last change of an emptied prefix", changes, [deleted]),
        case("list 3 deleted keys", removed, [f"app/deleted/{number:06}" for number in range(3)]),
        case("preview a revert", preview, data.size, data.size),
    ]


def recipe_reads(store: Store, api: Api) -> list[Case]:
    data = store.data
    rows = partial(partial, listed, api)
    jobs = (1 + BACKLOG) * data.size
    backlog = 1 + BACKLOG * data.size

    def queue_keys() -> object:
        """Celery asks this before each link of a chain. A job has two keys."""
        return api("GET", "/kv?prefix=@queue:&count_only=true")["count"]

    def targets() -> list[Any]:
        return column(json.loads(api.raw("GET", "/api/v1/prometheus/targets?service=app-all")), "targets")

    return [
        case("service lookup of 3", rows("/services/app-three", "instances", "instance"), ["a", "b", "c"]),
        case("service lookup", rows("/services/app-all", "instances", "instance"), data.ids),
        case("list services", rows("/services?prefix=app-", "services", "instances"), [data.size, 3]),
        case("targets for Prometheus", targets, [[ADDRESS]] * data.size),
        case("leader of an election", lambda: api("GET", "/elections/app-led")["holder"]["value"], ADDRESS),
        case("waiters of a lock", rows("/locks/app-held", "waiting", "lease"), data.waiters),
        case("list locks", rows("/locks?all=true", "names", "name"), ["app-held"]),
        case("list queues", rows("/queues?prefix=app-", "queues", "name"), data.queues),
        case("status of a queue with a backlog", rows("/queues?prefix=app-000000", "queues", "waiting"), [backlog]),
        case("show a job", lambda: api("GET", "/queues/app-000000/jobs/first")["value"], "app-000000"),
        case("count the keys of all queues", queue_keys, 2 * jobs),
    ]


def admin_reads(store: Store, root: Api) -> list[Case]:
    """These need the root token in both stores."""
    data = store.data
    search = f"/audit?from={data.audited_from_ms}&to={data.audited_upto_ms}&key=app/audited"
    tenants = [f"{user}-{name}" for user in (["app", "other"] if data.limited_token else ["app"]) for name in data.ids]

    def list_tenants() -> list[str]:
        return [tenant for tenant in listed(root, "/tenants", "tenants", "id") if tenant != "django-cache"]

    def verify() -> object:
        return root("POST", f"/backups/{data.backup}/verify")["backup"]["name"]

    return [
        case("status", lambda: root("GET", "/status")["role"], "leader"),
        case("health of the cluster", lambda: len(root("GET", "/cluster/health")["members"]), 1, data.size),
        case("metrics", lambda: b"concord_log_sync_seconds_count" in root.raw("GET", "/metrics"), True, data.size),
        case("list 3 leases", lambda: len(root("GET", "/leases?limit=3")["leases"]), 3),
        case("audit search for recent lines", lambda: len(root("GET", search)["lines"]), 1),
        case("audit search of all nodes", lambda: len(root("GET", f"{search}&nodes=all")["lines"]), 1),
        case("3 newest audit lines", lambda: len(root("GET", "/audit?limit=3")["lines"]), 3),
        case("list members", lambda: len(root("GET", "/cluster/members")["members"]), 1),
        case("list tenants", list_tenants, tenants),
        case("list backups", partial(listed, root, "/backups", "backups", "name"), [data.backup]),
        case("verify a backup", verify, data.backup, data.size),
        case("download a backup", lambda: len(root.raw("GET", "/api/v1/backups/now")) > 0, True, data.size),
    ]


def state_reads(store: Store, api: Api, root: Api) -> list[Case]:
    data = store.data
    states = list(data.states.values())
    counts = {state: states.count(state) for state in states}

    def count_instances() -> object:
        (service,) = api("GET", "/services?prefix=fleet-mixed&states=true")["services"]
        return {state: service[state] for state in counts}

    def serving(query: str) -> partial[list[Any]]:
        return partial(listed, api, f"/services?states=true&{query}", "services", "serving")

    def count_in_metrics() -> bool:
        series = f'concord_service_instances{{service="fleet-mixed",state="drained"}} {counts["drained"]}.0\n'
        return series.encode() in root.raw("GET", "/metrics")

    return [
        case("states: list", partial(listed, api, "/services/fleet-mixed?states=true", "instances", "state"), states),
        case("states: counts of one service", count_instances, counts, data.size),
        case("states: counts of many services", serving("prefix=fleet-0"), [1] * data.size),
        case("states: counts of all tenants", serving("prefix=app-0&all=true"), [1] * data.size),
        case("states: counts of the last tenant", serving(f"prefix=app-{data.ids[-1]}&all=true"), [1]),
        case("states: metrics", count_in_metrics, True, data.size),
    ]


def state_writes(api: Api) -> list[Case]:
    path = "/services/fleet-mixed/instances/http"
    lease: dict[str, int] = {}

    @contextlib.contextmanager
    def registered() -> Iterator[None]:
        lease["lease"] = api("PUT", path, {"value": ADDRESS, "ttl": "1d", "state": "serving"})["lease"]
        yield
        api("DELETE", f"/leases/{lease['lease']}")

    def renew() -> object:
        return api("POST", f"{path}/keep_alive", lease)["state"]

    def drain() -> object:
        """The instance leaves only at its next renewal, so the drain does not wait for it."""
        refusal = json.load(api.send("PUT", f"/api/v1{path}/drain", {"wait": "1ms"}))["error"]
        check(refusal["details"]["mark"], "stays")
        check(renew(), "drained")
        check(api("DELETE", f"{path}/drain")["removed"], True)
        return renew()

    def fail() -> object:
        check(api("POST", f"{path}/update", {**lease, "state": "failing", "cause": "no answer"})["state"], "failing")
        return api("POST", f"{path}/update", {**lease, "state": "serving"})["state"]

    return [
        case("states: renew", renew, "serving", scope=registered),
        case("states: fail and recover", fail, "serving", scope=registered),
        case("states: drain and undrain", drain, "serving", scope=registered),
    ]


def admin_writes(store: Store, root: Api) -> list[Case]:
    def backup() -> object:
        made = root("POST", "/backups", {})
        return root("DELETE", f"/backups/{made['name']}")["name"] == made["name"]

    return [case("create and remove a backup", backup, True, store.data.size)]


def key_writes(store: Store, api: Api) -> list[Case]:
    data = store.data
    keys = [f"app/bulk/{name}" for name in data.ids]
    counter = itertools.count(1)
    is_new = rising()

    def put(key: str, **options: object) -> bool:
        return is_new(api("PUT", f"/kv/app%2F{key}", {"value": "v" * 100, **options})["revision"])

    def put_and_delete() -> object:
        check(put("short"), True)
        return api("DELETE", "/kv/app%2Fshort")["existed"]

    def bulk_put_and_delete() -> list[Any]:
        api.put_many(dict.fromkeys(keys, "v" * 100))
        return column(list(api("POST", "/kv/bulk/delete", {"keys": keys})["results"].values()), "existed")

    def transaction() -> object:
        steps = [{"put": {"key": key, "value": 1}} for key in ("app/from", "app/to")]
        return api("POST", "/txn", {"compare": [{"key": "app/audited", "value": 1}], "success": steps})["succeeded"]

    def put_and_roll_back() -> object:
        revision = api("PUT", "/kv/app%2Fundone", {"value": 0})["revision"]
        api.put_many(dict.fromkeys(keys, 1))
        return api("POST", "/rollback", {"prefix": "app/bulk/", "to_revision": revision})["deleted"]

    @contextlib.contextmanager
    def watchers() -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            for number in range(data.size):
                watcher = Api(store.http, store.token)
                stack.callback(watcher.connection.close)
                stream = watcher.send("GET", f"/api/v1/watch?prefix=app/watched&where=value%3D%3D{number}")
                check(stack.enter_context(stream).readline(), b"event: progress\n")
            yield

    return [
        case("put", partial(put, "written"), True),
        case("put with a TTL", partial(put, "expiring", ttl="1d"), True),
        case("put and delete", put_and_delete, True),
        case("increment", lambda: api("POST", "/kv/app%2Fhttp/increment", {})["value"] == next(counter), True),
        case("transaction", transaction, True),
        case("bulk put and delete", bulk_put_and_delete, [True] * data.size),
        case("bulk put and rollback", put_and_roll_back, data.size, data.size),
        case("put beside watchers whose conditions are false", partial(put, "watched"), True, scope=watchers),
    ]


def recipe_writes(store: Store, api: Api, root: Api) -> list[Case]:
    def lease() -> object:
        granted = api.lease()
        check(api("POST", f"/leases/{granted}/keep_alive")["id"], granted)
        return api("DELETE", f"/leases/{granted}")["keys"]

    def hold(method: str, path: str, body: dict[str, object]) -> object:
        held = api(method, path, {"ttl": "1m", **body})
        return api("DELETE", f"{path}?lease={held['lease']}")["revision"] > held["token"]

    def permit() -> object:
        return api("POST", "/limiters/app-limit/acquire", {"rate": 1_000_000, "per": "1d"})["granted"]

    def job() -> object:
        api("POST", "/queues/app-work/jobs", {"value": 7})
        worker = f"/queues/app-work/workers/{api('POST', '/queues/app-work/workers', {'ttl': 60})['worker']}"
        (claimed,) = api("POST", f"{worker}/claim", {})["jobs"]
        api("POST", f"{worker}/complete", {"claim": claimed["claim"]})
        api("DELETE", worker)
        return claimed["value"]

    def token() -> object:
        created = root("POST", "/tokens", {"roles": ["viewer"]})
        root("DELETE", f"/tokens/{created['id']}")
        return created["enforced"]

    return [
        case("grant, renew and revoke a lease", lease, 0),
        case("lock and unlock", partial(hold, "POST", "/locks/app-free", {}), True),
        case("try a lock with waiters", partial(api.refusal, "/locks/app-held", {"ttl": "1m"}), "condition_failed"),
        case("campaign and resign", partial(hold, "POST", "/elections/app-free", {"value": ADDRESS}), True),
        case("register and deregister", partial(hold, "PUT", "/services/app-all/instances/new", {"value": 1}), True),
        case("take a permit", permit, True),
        case("enqueue a job, and run a worker for it", job, 7),
        case("create and revoke a token", token, True),
    ]
