//! Tables of all tenants, their indexes, and the keys of recipes in a unique index.

use concord_core::index::UniqueAmong;
use concord_core::select::Access;
use concord_core::tenant_rows::TenantRows;

use super::*;

fn routes() -> TenantRows {
    TenantRows::new("route:").unwrap()
}

fn log_at(version: MachineVersion) -> Log {
    let mut log = Log::new();
    log.bytes(vec![Store::raise(version).unwrap()]);
    log
}

fn create_for_tenants(among: UniqueAmong) -> Command {
    let definition = IndexDefinition::new(name("i"), "", path("email"), true).unwrap();
    Command::CreateIndex {
        definition: Arc::new(definition.of_tenants(routes(), among)),
        fill: true,
    }
}

fn is_duplicate(reply: &Reply) -> bool {
    matches!(reply, Reply::Rejected(Rejection::UniqueViolation { .. }))
}

/// Returns the keys with the value `x`, after a check of the store and of its snapshot.
fn indexed(log: &Log) -> Vec<String> {
    let again = restored(&log.view());
    assert_eq!(invariants::check(&log.store), Ok(()));
    assert_eq!(invariants::check(&again), Ok(()));
    assert!(log.view().indexes().eq(again.view().indexes()));
    found(&again.view(), &IndexRequest::equal(name("i"), string("x")))
}

/// I24.
#[test]
fn index_of_all_tenants_needs_machine_version_12() {
    let create = create_for_tenants(UniqueAmong::OneTenant);
    let unsupported = Rejection::Unsupported { version: 12, code: 0 };
    let mut old = log_at(MachineVersion::ELEVENTH);
    assert_eq!(old.run(create.clone()), Reply::Rejected(unsupported));
    // An older release finds the flags of the definition malformed.
    let mut disguised = create.to_bytes().to_vec();
    disguised[0] = 1;
    let reason = reply::InvalidRequestReason::Malformed;
    let malformed = Reply::Rejected(Rejection::InvalidRequest { reason });
    assert_eq!(old.bytes(vec![disguised.into()]), [malformed]);
    assert!(CHANGED(&log_at(MachineVersion::TWELFTH).run(create)));
}

/// I20.
#[test]
fn index_of_all_tenants_has_only_rows_and_is_unique_within_each_tenant() {
    let mut log = log_at(MachineVersion::TWELFTH);
    for key in [
        "a:route:1",
        "a-b:route:1",
        "a:b:route:1",
        "a:user:1",
        "lock:route:1",
        "route:1",
    ] {
        log.run(put(key, email("x")));
    }
    log.run(create_for_tenants(UniqueAmong::OneTenant));
    log.tick(2_000);
    assert!(is_duplicate(&log.run(put("a:route:2", email("x")))));
    let twins = [("c:route:1", email("x")), ("c:route:2", email("x"))];
    assert!(is_duplicate(&log.run(put_many(&twins))));
    log.run(put_many(&[
        ("ab:route:1", email("x")),
        ("b:route:1", email("x")),
        ("b:user:1", email("x")),
    ]));
    assert_eq!(
        indexed(&log),
        ["a-b:route:1", "a:route:1", "ab:route:1", "b:route:1"]
    );
}

#[test]
fn index_that_is_unique_across_tenants_rejects_the_value_of_another_tenant() {
    let mut log = log_at(MachineVersion::TWELFTH);
    log.run(create_for_tenants(UniqueAmong::AllTenants));
    log.run(put("a:route:1", email("x")));
    assert!(is_duplicate(&log.run(put("b:route:1", email("x")))));
    assert!(!is_duplicate(&log.run(put("b:user:1", email("x")))));
    assert_eq!(indexed(&log), ["a:route:1"]);
}

#[test]
fn only_a_query_within_the_table_of_one_tenant_uses_the_index() {
    let mut log = log_at(MachineVersion::TWELFTH);
    log.run(create_for_tenants(UniqueAmong::OneTenant));
    log.tick(2_000);
    let uses_index = |prefix: &'static str| {
        let mail = Expr::Variable(Variable::Value).field("email");
        let predicate = Expression::new(mail.with(Binary::Equal, Expr::Literal(string("x")))).unwrap();
        let filter = Filter::new(KeyRange::prefix(prefix), Vec::new(), Some(predicate)).unwrap();
        let accesses = log.view().accesses(&filter);
        accesses
            .iter()
            .any(|(access, _)| matches!(access, Access::Index(_)))
    };
    assert!(uses_index("a:route:") && uses_index("a:route:1"));
    for prefix in ["", "a:", "a:user:", "lock:route:", "a:b:route:"] {
        assert!(!uses_index(prefix), "{prefix}");
    }
}

const COPIES: [&str; 4] = [
    "@queue:q#job#1",
    "@queue:q#job#2",
    "a:@queue:q#job#1",
    "service:web#1",
];

/// I24: the rule changes with the raise, also for an index that exists.
#[test]
fn key_of_a_recipe_is_no_duplicate_from_machine_version_12_on() {
    let mut log = log_at(MachineVersion::ELEVENTH);
    log.run(create("i", "", path("email"), true, true));
    log.run(put("row", email("x")));
    for copy in COPIES {
        assert!(is_duplicate(&log.run(put(copy, email("x")))), "{copy}");
    }
    log.bytes(vec![Store::raise(MachineVersion::TWELFTH).unwrap()]);
    log.run(put_many(&COPIES.map(|copy| (copy, email("x")))));
    for key in ["other", "service:web", "a:b:service:web#1"] {
        assert!(is_duplicate(&log.run(put(key, email("x")))), "{key}");
    }
    log.delete("row");
    log.run(put("z", email("x")));
    assert!(is_duplicate(&log.run(put("row", email("x")))));
    assert_eq!(indexed(&log), [&COPIES[..], &["z"]].concat());
}

#[test]
fn waiting_job_fails_no_new_index_unless_the_index_has_a_prefix() {
    let mut log = log_at(MachineVersion::TWELFTH);
    log.run(put_many(&COPIES.map(|copy| (copy, email("x")))));
    log.run(put("row", email("x")));
    log.run(create("i", "", path("email"), true, true));
    log.run(create("jobs", "@queue:", path("email"), true, true));
    log.tick(2_000);
    assert_eq!(indexed(&log).len(), COPIES.len() + 1);
    let jobs = log.view().index(&name("jobs")).unwrap();
    assert!(matches!(jobs.progress, IndexProgress::Failed { .. }));
}

/// Returns a store in which each tenant has three rows, between many other keys.
fn crowded(tenants: usize) -> Log {
    let mut log = Log::new();
    for tenant in 0..tenants {
        let tables = [("a", 100), ("route", 3), ("z", 100)].into_iter();
        let keys =
            tables.flat_map(|(table, count)| (0..count).map(move |n| format!("t{tenant}:{table}:{n}")));
        log.batch(&keys.map(|key| put_command(&key, "")).collect::<Vec<_>>());
    }
    log
}

#[test]
fn list_of_all_tenants_visits_two_other_keys_of_each_tenant() {
    let view = crowded(20).view();
    let (rows, all) = (routes(), KeyRange::all());
    let visited: Vec<_> = view.tenant_records(&rows, &all).collect();
    assert_eq!(visited.iter().flatten().count(), 20 * 3);
    assert_eq!(visited.len(), 20 * (3 + 2));
}

/// I11.
#[test]
fn pages_of_all_tenants_are_full_end_at_a_row_and_show_one_revision() {
    let mut log = crowded(3);
    let mut request = ScanRequest::new(KeyRange::all());
    request.limit = 4;
    let mut pages = Vec::new();
    loop {
        let page = log.view().scan_tenant_rows(&request, &routes(), None, || true);
        let page = page.unwrap().unwrap();
        pages.push(
            page.records
                .iter()
                .map(|record| record.key.to_string())
                .collect::<Vec<_>>(),
        );
        let Some(next) = page.next else { break };
        assert_eq!(next.key(), &page.records[3].key);
        request.after = Some(next);
        log.delete("t2:route:0");
        log.put("t2:route:9", "");
    }
    let rows: Vec<_> = (0..9).map(|n| format!("t{}:route:{}", n / 3, n % 3)).collect();
    assert_eq!(pages, rows.chunks(4).collect::<Vec<_>>());
}

#[test]
fn page_that_runs_out_of_time_among_other_keys_has_no_position() {
    let mut log = Log::new();
    log.batch(
        &(0..2_000)
            .map(|n| put_command(&format!("k{n}"), ""))
            .collect::<Vec<_>>(),
    );
    log.put("z:route:1", "");
    let request = ScanRequest::new(KeyRange::all());
    let page = |is_over: bool| {
        log.view()
            .scan_tenant_rows(&request, &routes(), None, || is_over)
            .unwrap()
    };
    assert_eq!(page(true), None);
    assert_eq!(page(false).unwrap().records.len(), 1);
}
