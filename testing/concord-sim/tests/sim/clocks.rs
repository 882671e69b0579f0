//! Wall clocks jump by hours while leaders change and whole clusters stop. Leases must still last for their
//! whole time (I25).

use crate::plan::{Fault, Plan};
use crate::scenario;
use crate::tests::is_simulation;
use crate::workload::data::{Data, Kind};

fn plan(seed: u64) -> Plan {
    let mut plan = Plan::from_seed(seed);
    (plan.nodes, plan.spares) = (3, 0);
    plan.faults = vec![
        Fault::ClockJump,
        Fault::ClockJump,
        Fault::Transfer,
        Fault::Kill,
        Fault::PowerCutOfAll,
    ];
    plan.fault_every_ms = 400;
    (plan.rolling, plan.workload.featured) = (false, false);
    (plan.workload.restorers, plan.workload.think_ms) = (0, 30);
    plan.workload.data = Data {
        percent: 60,
        kinds: vec![(Kind::Put, 3), (Kind::Grant, 2), (Kind::KeepAlive, 1)],
        // With few keys, other writes would take them from a lease before it expires.
        keys: 100,
        ttl_ms_max: 1_000,
        lockers: 1,
        ..Data::none()
    };
    plan
}

#[test]
fn leases_last_their_time_whatever_the_clocks_show() {
    let mut checked = 0;
    let seeds = if is_simulation() { 3 } else { 1 };
    // A cluster can be down for most of a run, so that no key gets a lease.
    for seed in 0..10 {
        if seed >= seeds && checked > 0 {
            break;
        }
        let report = scenario::run(plan(seed)).unwrap_or_else(|violation| panic!("{violation}"));
        for (mark, times) in report.trace.marks() {
            if mark == "checked: lease lasted its time" {
                checked += times;
            }
        }
    }
    println!("{checked} keys lasted as long as their leases");
    assert!(checked > 0, "no lease expired");
}
