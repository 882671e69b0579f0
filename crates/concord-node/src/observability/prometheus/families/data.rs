//! The metric families of the stored data, watches and tenants.

use super::samples::{count, each_quota, each_recipe, each_tenant, known, number, one, only};
use super::{Family, Kind};

pub(super) static FAMILIES: &[Family] = &[
    Family {
        name: "revision",
        kind: Kind::Gauge,
        labels: &[],
        about: "The newest revision that this node has applied",
        read: |from, out| only(out, from.view.revision().get()),
    },
    Family {
        name: "compact_revision",
        kind: Kind::Gauge,
        labels: &[],
        about: "The revision up to which the history is compacted",
        read: |from, out| only(out, from.view.compact_revision().get()),
    },
    Family {
        name: "keys",
        kind: Kind::Gauge,
        labels: &[],
        about: "Keys",
        read: |from, out| only(out, from.statistics.usage.keys),
    },
    Family {
        name: "stored_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Bytes of keys and values as stored",
        read: |from, out| only(out, from.statistics.usage.bytes),
    },
    Family {
        name: "raw_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Bytes of keys and values before compression",
        read: |from, out| only(out, from.statistics.raw_bytes()),
    },
    Family {
        name: "compressed_values",
        kind: Kind::Gauge,
        labels: &[],
        about: "Values that are stored compressed",
        read: |from, out| only(out, from.statistics.packed.values),
    },
    Family {
        name: "history_entries",
        kind: Kind::Gauge,
        labels: &[],
        about: "Changes in the history",
        read: |from, out| only(out, count(from.statistics.history_entries)),
    },
    Family {
        name: "history_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Bytes of changes, replaced versions and tombstones",
        read: |from, out| only(out, from.statistics.history_bytes),
    },
    Family {
        name: "store_data_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Counted size of keys, values, indexes and leases, which the limit of the store applies to",
        read: |from, out| only(out, from.statistics.size.data_bytes),
    },
    Family {
        name: "store_history_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Counted size of the history, which is compacted to make room for data",
        read: |from, out| only(out, from.statistics.size.history_bytes),
    },
    Family {
        name: "store_limit_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Limit of the store, at which it rejects new data",
        read: |from, out| known(out, from.statistics.size.limit_bytes.map(number)),
    },
    Family {
        name: "leases",
        kind: Kind::Gauge,
        labels: &[],
        about: "Active leases",
        read: |from, out| only(out, count(from.view.lease_count())),
    },
    Family {
        name: "sessions",
        kind: Kind::Gauge,
        labels: &[],
        about: "Sessions of nodes, by which a retried request applies only once",
        read: |from, out| only(out, count(from.view.sessions().count)),
    },
    Family {
        name: "session_reply_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Bytes of the replies that are stored with sessions",
        read: |from, out| only(out, from.view.sessions().reply_bytes),
    },
    Family {
        name: "recipe_keys",
        kind: Kind::Gauge,
        labels: &["kind"],
        about: "Keys of clients that hold or wait for locks, elections, services and so on, without those of \
                tenants",
        read: |from, out| each_recipe(from, out),
    },
    Family {
        name: "indexes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Indexes",
        read: |from, out| only(out, count(from.view.indexes().count())),
    },
    Family {
        name: "index_entries",
        kind: Kind::Gauge,
        labels: &[],
        about: "Entries of all indexes together",
        read: |from, out| only(out, count(from.view.indexes().map(|index| index.entries).sum())),
    },
    Family {
        name: "subscriptions",
        kind: Kind::Gauge,
        labels: &[],
        about: "Durable subscriptions",
        read: |from, out| only(out, count(from.view.subscriptions().count())),
    },
    Family {
        name: "watches",
        kind: Kind::Gauge,
        labels: &[],
        about: "Watches open on this node",
        read: |from, out| only(out, count(from.watchers.len())),
    },
    Family {
        name: "watch_lag_revisions",
        kind: Kind::Gauge,
        labels: &[],
        about: "Revisions that the slowest watch is behind",
        read: |from, out| {
            only(
                out,
                from.watchers.iter().map(|watcher| watcher.lag).max().unwrap_or(0),
            )
        },
    },
    Family {
        name: "tenants",
        kind: Kind::Gauge,
        labels: &[],
        about: "Tenants",
        read: |from, out| only(out, from.tenants.count),
    },
    Family {
        name: "tenant_keys",
        kind: Kind::Gauge,
        labels: &["tenant"],
        about: "Keys of the 50 tenants that store most, all others as _other",
        read: |from, out| each_tenant(from, out, |usage| usage.keys),
    },
    Family {
        name: "tenant_stored_bytes",
        kind: Kind::Gauge,
        labels: &["tenant"],
        about: "Bytes of keys and values of the 50 tenants that store most, all others as _other",
        read: |from, out| each_tenant(from, out, |usage| usage.bytes),
    },
    Family {
        name: "tenant_max_keys",
        kind: Kind::Gauge,
        labels: &["tenant"],
        about: "Maximum number of keys of the 50 tenants that store most, if it is limited",
        read: |from, out| each_quota(from, out, |quota| quota.max_keys),
    },
    Family {
        name: "tenant_max_stored_bytes",
        kind: Kind::Gauge,
        labels: &["tenant"],
        about: "Maximum bytes of keys and values of the 50 tenants that store most, if they are limited",
        read: |from, out| each_quota(from, out, |quota| quota.max_storage_bytes),
    },
    Family {
        name: "tenant_requests",
        kind: Kind::Counter,
        labels: &["tenant", "result"],
        about: "Authorized requests of the first 50 tenants that sent any, all others as _other; result: ok, \
                quota_exceeded, rate_limited, error",
        read: |from, out| {
            from.tenant_requests()
                .each(|tenant, result, count| one(out, &[tenant, result], count));
        },
    },
];
