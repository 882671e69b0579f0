//! A table of all tenants agrees with a model, through each kind of handle and token, while tenants come and go.

use std::collections::BTreeMap;

use concord_kv::table::{TenantRow, TenantWatcher};
use concord_kv::{Concord, Config, Error, ErrorKind, RemoteConfig, TenantTable};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use serde_json::json;

use crate::api_suite::access::EDIT;
use crate::api_suite::patience::PATIENCE;

/// The first one always exists. The keys of `a-b` come before those of `a`, and those of `ab` after them.
const TENANTS: [&str; 3] = ["a", "a-b", "ab"];
const IDS: [&str; 3] = ["p1", "p2", "s:route:1"];
/// Keys that are no rows, with the values of rows.
const OTHERS: [&str; 8] = [
    "a",
    "a:b:route:p1",
    "a:routes:p1",
    "ab:@queue:q#job#p1",
    "a-b:agent:p1",
    "lock:route:p1",
    "_app:route:p1",
    "route:p1",
];
const HISTORIES: usize = 2;
const STEPS: usize = 45;

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
struct Route {
    port: u8,
    round: u64,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Without a port, the record does not fit the table.
    Put(&'static str, &'static str, Option<u8>),
    Delete(&'static str, &'static str),
    PutOther(&'static str, u8),
    /// Creates a tenant that does not exist, or deletes one that does, with its keys or without.
    Toggle(&'static str, bool),
    Migrate,
}

fn step() -> impl Strategy<Value = Step> {
    let row = || (select(&TENANTS[..]), select(&IDS[..]));
    prop_oneof![
        8 => (row(), prop::option::weighted(0.85, 0..3_u8)).prop_map(|((tenant, id), port)| Step::Put(tenant, id, port)),
        1 => row().prop_map(|(tenant, id)| Step::Delete(tenant, id)),
        3 => (select(&OTHERS[..]), 0..3_u8).prop_map(|(key, port)| Step::PutOther(key, port)),
        2 => (select(&TENANTS[1..]), any::<bool>()).prop_map(|(tenant, keys)| Step::Toggle(tenant, keys)),
        1 => Just(Step::Migrate),
    ]
}

/// The rows that a token may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rights {
    All,
    /// Those of all tenants whose id begins with `p`.
    Pattern,
    Tenant(&'static str),
    /// The token belongs to a deleted tenant.
    Nothing,
}

impl Rights {
    fn shows(self, key: &str) -> bool {
        match self {
            Self::All => true,
            Self::Pattern => key.contains(":route:p"),
            Self::Tenant(tenant) => key.split(':').next() == Some(tenant),
            Self::Nothing => false,
        }
    }
}

/// The key of a row, and its value if that fits.
type Seen = (String, Option<Route>);
/// The same for an event, which has no value if the row was deleted.
type Change = (String, Option<Option<Route>>);

fn key_of(tenant: &str, id: &str) -> String {
    format!("{tenant}:route:{id}")
}

/// Returns the key that the error of a row names.
fn unfit(error: &Error) -> String {
    assert_eq!(error.kind(), ErrorKind::InvalidValue, "{error}");
    let detail = |name| {
        error
            .details()
            .find(|found| found.0 == name)
            .unwrap()
            .1
            .to_string()
    };
    assert!(detail("row").starts_with(&format!("{}:route:", detail("tenant"))));
    detail("row")
}

fn seen(rows: Vec<Result<TenantRow<Route>, Error>>) -> Vec<Seen> {
    let seen = |row: Result<TenantRow<Route>, Error>| match row {
        Ok(row) => (key_of(&row.tenant, &row.id), Some(row.value)),
        Err(error) => (unfit(&error), None),
    };
    rows.into_iter().map(seen).collect()
}

struct World {
    /// An embedded handle, a guest and a remote handle.
    handles: [Concord; 3],
    tokens: Vec<(String, Rights)>,
    rows: BTreeMap<String, Option<Route>>,
    changes: Vec<Change>,
}

impl World {
    async fn start(directory: &std::path::Path) -> Self {
        let config = Config::at(directory)
            .shared()
            .with_auth()
            .request_timeout(PATIENCE);
        let http = concord_http::Http::at("127.0.0.1:0");
        let db = Concord::open(config.clone().interface(http)).await.unwrap();
        db.wait_until_ready(PATIENCE).await.unwrap();
        let remote = RemoteConfig::new([db.http_address().unwrap().to_string()]).timeout(PATIENCE);
        db.create_role_at("pattern", EDIT, &["*:route:p*"]).await.unwrap();
        let guest = Concord::open(config).await.unwrap();
        let mut world = Self {
            handles: [db, guest, Concord::connect_with(remote).unwrap()],
            tokens: Vec::new(),
            rows: BTreeMap::new(),
            changes: Vec::new(),
        };
        world.add_token("editor", Rights::All).await;
        world.add_token("pattern", Rights::Pattern).await;
        world.toggle("a", false).await;
        let routes = world.handles[0].tenant_table::<Route>("route:").unwrap();
        let index = routes.ensure_typed_index("port", "$.port");
        index.unique_per_tenant().await.unwrap();
        world
    }

    async fn add_token(&mut self, role: &str, rights: Rights) {
        let token = self.handles[0].create_token().role(role).await.unwrap();
        self.tokens.push((token.secret.expose().to_owned(), rights));
    }

    /// Returns the table through one of the handles, with one of the tokens.
    fn table(&self, handle: usize, token: usize) -> (TenantTable<Route>, Rights) {
        let (secret, rights) = &self.tokens[token % self.tokens.len()];
        let db = self.handles[handle % self.handles.len()].as_principal(secret);
        (db.tenant_table("route:").unwrap(), *rights)
    }

    fn shown(&self, rights: Rights) -> Vec<Seen> {
        let rows = self.rows.clone().into_iter();
        rows.filter(|(key, _)| rights.shows(key)).collect()
    }

    fn store(&mut self, key: String, value: Option<Route>) {
        self.changes.push((key.clone(), value.map(Some)));
        self.rows.insert(key, value);
    }

    fn remove(&mut self, key: String) {
        if self.rows.remove(&key).is_some() {
            self.changes.push((key, Some(None)));
        }
    }

    async fn toggle(&mut self, tenant: &'static str, with_keys: bool) {
        let db = self.handles[0].clone();
        let own = Rights::Tenant(tenant);
        let Some((_, rights)) = self.tokens.iter_mut().find(|(_, rights)| *rights == own) else {
            let tenants = db.tenants();
            let create = tenants.create(tenant).adopt_keys();
            create.max_ops_per_sec(1_000_000_u64).await.unwrap();
            return self.add_token(&format!("tenant_{tenant}"), own).await;
        };
        *rights = Rights::Nothing;
        if !with_keys {
            db.tenants().delete(tenant).await.unwrap();
            return;
        }
        db.tenants().delete(tenant).with_keys().await.unwrap();
        for (key, _) in self.shown(own) {
            self.remove(key);
        }
    }

    async fn put(&mut self, handle: usize, tenant: &'static str, id: &str, port: Option<u8>) {
        let key = key_of(tenant, id);
        let Some(port) = port else {
            self.handles[0].put_doc(&key, &json!({"round": 0})).await.unwrap();
            return self.store(key, None);
        };
        let has_port = |row: &Seen| row.0 != key && row.1.is_some_and(|route| route.port == port);
        let is_taken = self.shown(Rights::Tenant(tenant)).iter().any(has_port);
        let route = Route { port, round: 0 };
        let table = self.table(handle, 0).0.tenant(tenant).unwrap();
        let refusal = table.put(id, &route).await.err().map(|error| error.kind());
        assert_eq!(refusal, is_taken.then_some(ErrorKind::UniqueViolation));
        if !is_taken {
            self.store(key, Some(route));
        }
    }

    async fn migrate(&mut self, routes: &TenantTable<Route>, rights: Rights) {
        let round = self.handles[0].revision().get();
        let mut visited = Vec::new();
        let done = routes.migrate(|tenant, id, route| {
            visited.push(key_of(tenant, id));
            route.round = round;
        });
        let done = done.await;
        if rights == Rights::Nothing {
            return assert_eq!(done.unwrap_err().kind(), ErrorKind::Forbidden);
        }
        let done = done.unwrap();
        let (fit, others): (Vec<Seen>, Vec<Seen>) =
            self.shown(rights).into_iter().partition(|row| row.1.is_some());
        assert!(visited.iter().eq(fit.iter().map(|row| &row.0)), "{visited:?}");
        assert!(
            done.errors
                .iter()
                .map(unfit)
                .eq(others.iter().map(|row| row.0.clone()))
        );
        let counts = [fit.len() + others.len(), fit.len(), others.len()].map(|count| count as u64);
        assert_eq!([done.read, done.changed, done.failed], counts);
        for (key, route) in fit {
            self.store(key, route.map(|route| Route { round, ..route }));
        }
    }

    async fn run(&mut self, step: Step, handle: usize, token: usize) {
        let db = self.handles[0].clone();
        match step {
            Step::Put(tenant, id, port) => self.put(handle, tenant, id, port).await,
            Step::Delete(tenant, id) => {
                db.delete(key_of(tenant, id)).await.unwrap();
                self.remove(key_of(tenant, id));
            }
            Step::PutOther(key, port) => {
                db.put_doc(key, &Route { port, round: 0 }).await.unwrap();
            }
            Step::Toggle(tenant, with_keys) => self.toggle(tenant, with_keys).await,
            Step::Migrate => {
                let (routes, rights) = self.table(handle, token);
                self.migrate(&routes, rights).await;
            }
        }
    }

    async fn check_list(&self, routes: &TenantTable<Route>, rights: Rights) {
        let expected = self.shown(rights);
        assert_eq!(seen(routes.list().await.unwrap()), expected);
        assert_eq!(
            seen(routes.list().limit(2).await.unwrap()),
            expected[..expected.len().min(2)]
        );
        let mut found = Vec::new();
        let mut cursor = None;
        loop {
            let page = routes.list().limit(2).cursor(cursor).page().await.unwrap();
            found.extend(seen(page.rows));
            cursor = page.cursor;
            if cursor.is_none() {
                break;
            }
            // The next page reads the past.
            self.handles[0].put("a:z", "").await.unwrap();
        }
        assert_eq!(found, expected);
    }

    async fn check_lookups(&self, routes: &TenantTable<Route>, rights: Rights) {
        let mut expected = self.shown(rights);
        expected.retain(|row| row.1.is_some_and(|route| route.port >= 1));
        expected.sort_by_key(|row| row.1.map(|route| route.port));
        let mut found = Vec::new();
        let mut cursor = None;
        loop {
            let page = routes
                .lookup("port")
                .from(1)
                .limit(2)
                .cursor(cursor)
                .page()
                .await
                .unwrap();
            found.extend(seen(page.rows));
            cursor = page.cursor;
            if cursor.is_none() {
                break;
            }
        }
        assert_eq!(found, expected);

        expected.retain(|row| Rights::Tenant("a").shows(&row.0));
        let own = routes.tenant("a").unwrap().lookup("port").from(1).await.unwrap();
        let own = own.into_iter().map(|row| (key_of("a", &row.id), Some(row.value)));
        assert_eq!(own.collect::<Vec<_>>(), expected);
    }

    async fn check_events(&self, mut watcher: TenantWatcher<Route>, rights: Rights) {
        let expected: Vec<_> = self
            .changes
            .iter()
            .filter(|change| rights.shows(&change.0))
            .collect();
        let mut found: Vec<Change> = Vec::new();
        while found.len() < expected.len() {
            let batch = tokio::time::timeout(PATIENCE, watcher.next()).await;
            found.extend(
                batch
                    .unwrap()
                    .unwrap()
                    .unwrap()
                    .events
                    .into_iter()
                    .map(|event| match event {
                        Ok(event) => (key_of(&event.tenant, &event.id), Some(event.value)),
                        Err(error) => (unfit(&error), None),
                    }),
            );
        }
        assert_eq!(found.iter().collect::<Vec<_>>(), expected);
    }
}

#[tokio::test]
async fn table_of_all_tenants_agrees_with_a_model() {
    let mut runner = TestRunner::deterministic();
    for _ in 0..HISTORIES {
        let history = vec((step(), 0..3_usize, 0..60_usize), STEPS);
        let history = history.new_tree(&mut runner).unwrap().current();
        let directory = tempfile::tempdir().unwrap();
        let mut world = World::start(directory.path()).await;
        let mut watchers = Vec::new();
        for number in 0..9 {
            let (routes, rights) = world.table(number / 3, number % 3);
            watchers.push((routes.watch().await.unwrap(), rights));
        }
        for (step, handle, token) in history {
            println!("{step:?} with handle {handle} and token {token}");
            world.run(step, handle, token).await;
            let (routes, rights) = world.table(handle, token);
            if rights == Rights::Nothing {
                assert_eq!(routes.list().await.unwrap_err().kind(), ErrorKind::Forbidden);
                continue;
            }
            world.check_list(&routes, rights).await;
            world.check_lookups(&routes, rights).await;
        }
        // Each watcher sees this last change, and so all events before it.
        world.put(0, "a", "p9", Some(9)).await;
        for (watcher, rights) in watchers {
            world.check_events(watcher, rights).await;
        }
        for db in world.handles.iter().rev() {
            db.shutdown().await.unwrap();
        }
    }
}
