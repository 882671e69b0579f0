//! The table of cases for the Rust handle. `benches/python/features/store.py` writes the keys that they read.

mod administration;
mod states;
mod tenants;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use concord_handle::{Error, Record};
use concord_handle::{Queue, Table};
use concord_server::Concord;

use super::filled::Filled;
use crate::writers::Failure;

/// The number of items in a correct result.
type Items = Result<usize, Failure>;
type Run = for<'a> fn(&'a Store) -> Pin<Box<dyn Future<Output = Items> + 'a>>;
pub(super) type Case = (&'static str, Run);
type Fields = BTreeMap<String, String>;

pub(super) const READS: &[Case] = &[
    ("get", |store| Box::pin(store.get())),
    ("get, eventual", |store| Box::pin(store.get_eventual())),
    ("get_many", |store| Box::pin(store.get_many())),
    ("scan of 3 keys", |store| Box::pin(store.scan(3))),
    ("scan of texts", |store| Box::pin(store.scan(store.ids.len()))),
    ("count", |store| Box::pin(store.count())),
    ("get of a row", |store| Box::pin(store.get_row())),
    ("list of rows", |store| Box::pin(store.list_rows())),
    ("query of rows", |store| Box::pin(store.query_rows())),
    ("index lookup of rows", |store| Box::pin(store.look_up_rows())),
    ("history of a key", |store| Box::pin(store.history())),
    ("service lookup of 3", |store| Box::pin(store.three_instances())),
    ("service lookup", |store| Box::pin(store.all_instances())),
    ("list queues", |store| Box::pin(store.queues())),
    ("status", |store| Box::pin(store.status())),
    ("health of the cluster", |store| Box::pin(store.health())),
    ("list tenants", |store| Box::pin(store.tenants())),
    ("list backups", |store| Box::pin(store.list_backups())),
    ("verify a backup", |store| Box::pin(store.verify_backup())),
    ("download a backup", |store| Box::pin(store.download_backup())),
];

/// These need a node with machine version 12.
pub(super) const READS_OF_12: &[Case] = &[
    ("audit search for recent lines", |store| {
        Box::pin(store.audit_search())
    }),
    ("audit search of all nodes", |store| {
        Box::pin(store.audit_search_of_all_nodes())
    }),
    ("3 newest audit lines", |store| {
        Box::pin(store.newest_audit_lines())
    }),
    ("all tenants: list", |store| {
        Box::pin(store.list_routes(usize::MAX))
    }),
    ("all tenants: list of 3", |store| Box::pin(store.list_routes(3))),
    ("all tenants: lookup", |store| {
        Box::pin(store.look_up_routes(usize::MAX))
    }),
    ("all tenants: lookup of 3", |store| {
        Box::pin(store.look_up_routes(3))
    }),
    ("all tenants: list with a tenant's token", |store| {
        Box::pin(store.list_routes_as_tenant())
    }),
    ("all tenants: lookup with a tenant's token", |store| {
        Box::pin(store.look_up_routes_as_tenant())
    }),
    ("one tenant: lookup of a value", |store| {
        Box::pin(store.look_up_own_value())
    }),
    ("one tenant: lookup of a range", |store| {
        Box::pin(store.look_up_own_range())
    }),
    ("one tenant: query", |store| Box::pin(store.query_own_routes())),
    ("states: list", |store| Box::pin(store.states())),
    ("states: counts of one service", |store| {
        Box::pin(store.count_instances())
    }),
    ("states: counts of many services", |store| {
        Box::pin(store.count_services())
    }),
];

pub(super) const WRITES: &[Case] = &[
    ("put and delete", |store| Box::pin(store.put_and_delete())),
    ("put_many", |store| Box::pin(store.put_many())),
    ("transaction", |store| Box::pin(store.transaction())),
    ("grant and revoke a lease", |store| Box::pin(store.lease())),
    ("lock, put and unlock", |store| Box::pin(store.lock())),
    ("register and deregister", |store| Box::pin(store.register())),
    ("enqueue and cancel a job", |store| Box::pin(store.job())),
    ("create and remove a backup", |store| {
        Box::pin(store.create_backup())
    }),
];

/// These need a node with machine version 12.
pub(super) const WRITES_OF_12: &[Case] = &[("states: register, drain and undrain", |store| {
    Box::pin(store.drain())
})];

const FIRST_ID: &str = "000000";
const FIRST_KEY: &str = "app/text/000000";

/// A handle, and what it must find.
pub(super) struct Store {
    db: Concord,
    root: Concord,
    /// The handle of the last tenant.
    tenant: Concord,
    filled: Filled,
    rows: Table<Fields>,
    counters: Table<u64>,
    queue: Queue<u64>,
    ids: Vec<String>,
    keys: Vec<String>,
    texts: Vec<String>,
}

impl Store {
    pub(super) fn new(root: Concord, size: usize, filled: Filled) -> Self {
        let db = match &filled.limited_token {
            Some(token) => root.as_principal(token),
            None => root.clone(),
        };
        Self {
            rows: db.table("app/doc/"),
            counters: db.table("app/counter/"),
            queue: db.queue("app-rust"),
            db,
            tenant: root.as_principal(&filled.tenant_token),
            root,
            filled,
            ids: (0..size).map(|number| format!("{number:06}")).collect(),
            keys: (0..size).map(|number| format!("app/text/{number:06}")).collect(),
            texts: (0..size).map(|number| format!("{number:0100}")).collect(),
        }
    }

    async fn get(&self) -> Items {
        let found = self.db.get(FIRST_KEY).await?;
        self.check_texts(found.data.iter().map(|entry| entry.bytes()), 1)
    }

    async fn get_eventual(&self) -> Items {
        let found = self.db.get(FIRST_KEY).eventual().await?;
        self.check_texts(found.data.iter().map(|entry| entry.bytes()), 1)
    }

    async fn get_many(&self) -> Items {
        let found = self.db.get_many(&self.keys).await?;
        let values = found.data.iter().flatten().map(|entry| entry.bytes());
        self.check_texts(values, self.keys.len())
    }

    async fn scan(&self, limit: usize) -> Items {
        let page = self.db.scan().prefix("app/text/").limit(limit).await?;
        self.check_texts(page.records.iter().map(value_of), limit)
    }

    async fn count(&self) -> Items {
        let page = self.db.scan().prefix("app/text/").count().await?;
        check(usize::try_from(page.count)? == self.ids.len(), 1)
    }

    async fn get_row(&self) -> Items {
        let row = self.rows.get(FIRST_ID).await?;
        self.check_rows(row.iter().map(|row| &row.value), 1)
    }

    async fn list_rows(&self) -> Items {
        let rows = self.rows.list().await?;
        self.check_rows(rows.iter().map(|row| &row.value), self.ids.len())
    }

    async fn query_rows(&self) -> Items {
        let rows = self.rows.query().filter("value.name != ''").await?;
        self.check_rows(rows.iter().map(|row| &row.value), self.ids.len())
    }

    async fn look_up_rows(&self) -> Items {
        let rows = self.rows.lookup("app-group").equal("all").await?;
        self.check_rows(rows.iter().map(|row| &row.value), self.ids.len())
    }

    async fn history(&self) -> Items {
        let size = self.ids.len();
        let history = self.db.history("app/versions").limit(size).await?;
        check(history.data.versions.len() == size, size)
    }

    async fn three_instances(&self) -> Items {
        let found = self.db.registry().instances("app-three").await?;
        check(
            found.iter().map(|one| one.instance.as_str()).eq(["a", "b", "c"]),
            3,
        )
    }

    async fn all_instances(&self) -> Items {
        let found = self.db.registry().instances("app-all").await?;
        check(found.iter().map(|one| &one.instance).eq(&self.ids), found.len())
    }

    async fn queues(&self) -> Items {
        let found = self.db.queues("app-").await?;
        let ids = found.iter().map(|queue| queue.name.strip_prefix("app-"));
        check(ids.eq(self.ids.iter().map(|id| Some(id.as_str()))), found.len())
    }

    async fn put_and_delete(&self) -> Items {
        self.db.put("app/short", self.value()).await?;
        check(self.db.delete("app/short").await?.existed, 1)
    }

    async fn put_many(&self) -> Items {
        let before = self.db.get(FIRST_KEY).await?.revision;
        let items = self.ids.iter().map(|id| (format!("app/many/{id}"), self.value()));
        let written = self.db.put_many(items).await?;
        check(written.revision > before, self.ids.len())
    }

    async fn transaction(&self) -> Items {
        let counters = &self.counters;
        let transaction = self.db.transaction(async |tx| {
            let count = tx.get(counters, "rust").await?.unwrap_or(0) + 1;
            tx.put(counters, "rust", &count)?;
            Ok::<_, Error>(count)
        });
        let count = transaction.await?;
        check(
            counters.get("rust").await?.is_some_and(|row| row.value == count),
            1,
        )
    }

    async fn lease(&self) -> Items {
        let lease = self.db.lease_grant(Duration::from_secs(60)).await?;
        self.db.put("app/leased", self.value()).lease(lease.id).await?;
        check(self.db.lease_revoke(lease.id).await?.keys == 1, 1)
    }

    async fn lock(&self) -> Items {
        let guard = self.db.lock("app-free").acquire().await?;
        let written = guard.put("app/written", self.value()).await?;
        let is_later = written > guard.token();
        guard.release().await?;
        check(is_later, 1)
    }

    async fn register(&self) -> Items {
        let registry = self.db.registry();
        let registration = registry.register("app-rust", "new", "10.0.0.1:80").await?;
        let is_listed = registry.instances("app-rust").await?.len() == 1;
        registration.deregister().await?;
        check(is_listed, 1)
    }

    async fn job(&self) -> Items {
        let job = self.queue.enqueue(&7).await?;
        self.queue.cancel(&job.id).await?;
        check(job.is_new, 1)
    }

    /// Returns a value of 100 bytes.
    fn value(&self) -> &str {
        self.texts.first().map_or("", String::as_str)
    }

    fn check_texts<'a>(&'a self, found: impl Iterator<Item = &'a [u8]>, count: usize) -> Items {
        let expected = self.texts.iter().take(count).map(String::as_bytes);
        check(found.eq(expected), count)
    }

    fn check_rows<'a>(&'a self, found: impl Iterator<Item = &'a Fields>, count: usize) -> Items {
        let expected = self.ids.iter().take(count).map(Some);
        check(found.map(|fields| fields.get("name")).eq(expected), count)
    }
}

fn value_of(record: &Record) -> &[u8] {
    record.value.bytes()
}

fn check(is_correct: bool, items: usize) -> Items {
    if is_correct {
        Ok(items)
    } else {
        Err("wrong answer".into())
    }
}
