"""The cases of etcd's API. Only the server's time counts."""

import contextlib
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import grpc
from cases import Case, Table, case, check, rising
from store import LIMIT_S, Store

# gRPC compiles the definitions that it finds on this path.
sys.path.append(str(Path(__file__).parents[3] / "crates/concord-etcd/proto"))
etcd, services = grpc.protos_and_services("etcdserverpb.proto")


class Client:
    def __init__(self, channel: grpc.Channel, token: str) -> None:
        self.options = {"metadata": [("token", token)], "timeout": LIMIT_S}
        self.kv = services.KVStub(channel)
        self.leases = services.LeaseStub(channel)
        self.watches = services.WatchStub(channel)

    def count(self, **fields: object) -> int:
        return int(self.kv.Range(etcd.RangeRequest(count_only=True, **fields), **self.options).count)

    def values(self, **fields: object) -> list[bytes]:
        return [found.value for found in self.kv.Range(etcd.RangeRequest(**fields), **self.options).kvs]

    def put(self, key: bytes, **fields: object) -> int:
        return int(self.kv.Put(etcd.PutRequest(key=key, value=b"v" * 100, **fields), **self.options).header.revision)


@contextlib.contextmanager
def table(store: Store) -> Iterator[Table]:
    with grpc.insecure_channel(store.etcd, [("grpc.enable_http_proxy", 0)]) as channel:
        client = Client(channel, store.token)
        yield Table("grpc", [store.clock], reads(store, client), writes(client))


def reads(store: Store, client: Client) -> list[Case]:
    data = store.data
    texts = [text.encode() for text in data.texts.values()]
    prefix = {"key": b"app/text/", "range_end": b"app/text0"}
    values = partial(partial, client.values, **prefix)

    def events() -> list[bytes]:
        create = etcd.WatchCreateRequest(start_revision=data.texts_revision, **prefix)
        stream = client.watches.Watch(iter([etcd.WatchRequest(create_request=create)]), **client.options)
        try:
            check(next(stream).created, True)
            return [event.kv.value for event in next(stream).events]
        finally:
            stream.cancel()

    return [
        case("get", partial(client.values, key=b"app/text/000000"), texts[:1]),
        case("range of 3 keys", values(limit=3), texts[:3]),
        case("range", values(), texts),
        case("range at an earlier revision", values(revision=data.texts_revision), texts),
        case("count", partial(client.count, **prefix), data.size),
        case("watch from an earlier revision", events, texts),
    ]


def writes(client: Client) -> list[Case]:
    is_new = rising()

    def put_and_delete() -> object:
        client.put(b"app/short")
        return client.kv.DeleteRange(etcd.DeleteRangeRequest(key=b"app/short"), **client.options).deleted

    def compare_and_swap() -> object:
        revision = client.put(b"app/swapped")
        compare = etcd.Compare(key=b"app/swapped", target=etcd.Compare.MOD, mod_revision=revision)
        put = etcd.RequestOp(request_put=etcd.PutRequest(key=b"app/swapped", value=b"new"))
        return client.kv.Txn(etcd.TxnRequest(compare=[compare], success=[put]), **client.options).succeeded

    def lease() -> bool:
        granted = client.leases.LeaseGrant(etcd.LeaseGrantRequest(TTL=60), **client.options).ID
        revision = client.put(b"app/leased", lease=granted)
        revoked = client.leases.LeaseRevoke(etcd.LeaseRevokeRequest(ID=granted), **client.options)
        return bool(revoked.header.revision > revision)

    return [
        case("put", lambda: is_new(client.put(b"app/written")), True),
        case("put and delete", put_and_delete, 1),
        case("put, and compare and swap", compare_and_swap, True),
        case("grant a lease, attach a key and revoke", lease, True),
    ]
