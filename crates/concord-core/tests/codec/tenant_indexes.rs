//! Committed bytes of machine version 12: indexes of all tenants, in requests and in a snapshot.

use std::collections::BTreeMap;

use concord_core::index::{Extractor, IndexDefinition, IndexField, IndexName, PathStep, UniqueAmong};
use concord_core::tenant_rows::TenantRows;
use concord_core::*;

use crate::codec::golden;
use crate::store::support::{Log, snapshot};

fn commands() -> [(&'static str, Command); 2] {
    let create = |name: &str, field: IndexField, among| {
        let definition = IndexDefinition::of_fields(IndexName::new(name).unwrap(), "", vec![field], true);
        let rows = TenantRows::new("r:").unwrap();
        Command::CreateIndex {
            definition: definition.unwrap().of_tenants(rows, among).into(),
            fill: true,
        }
    };
    let steps = || vec![PathStep::Field("h".into())];
    let json = IndexField::new(Extractor::JsonPath(steps()));
    let lower = IndexField::new(Extractor::Path(steps())).lower();
    [
        ("unique per tenant", create("i", json, UniqueAmong::OneTenant)),
        (
            "unique across tenants",
            create("j", lower, UniqueAmong::AllTenants),
        ),
    ]
}

/// Returns the items of the two indexes in a snapshot.
fn snapshot_items() -> Vec<u8> {
    let mut log = Log::new();
    log.bytes(vec![Store::raise(MachineVersion::TWELFTH).unwrap()]);
    log.batch(&commands().map(|(_, command)| command));
    log.tick(2_000);
    let chunk = snapshot(&log.view()).remove(0);
    let start = chunk.windows(3).rposition(|window| window == b"\x20\x01i");
    // Each of the two items has its kind, its name, and the length of the rest.
    let items = &chunk[start.unwrap()..];
    let first = 4 + usize::from(items[3]);
    items[..first + 4 + usize::from(items[first + 3])].to_vec()
}

fn written() -> BTreeMap<String, Vec<u8>> {
    let mut all = golden::messages(commands(), []);
    all.insert("snapshot items".into(), snapshot_items());
    all
}

#[test]
fn golden_bytes_of_indexes_of_all_tenants_are_written_and_read_as_ever() {
    let title = "# Indexes of all tenants, of machine version 12: requests and snapshot items.";
    let committed = golden::committed("index-v12.hex", title, written);
    assert_eq!(written(), committed);
    golden::assert_read(&committed, commands(), []);
}
