//! The metric families of the service registry.

use super::super::reading::Reading;
use super::samples::{one, only};
use super::{Family, Kind, Sample};

pub(super) static FAMILIES: &[Family] = &[
    Family {
        name: "service_instances",
        kind: Kind::Gauge,
        labels: &["service", "state"],
        about: "Instances of the 50 services with the most instances, all others as _other; state: serving, failing, drained",
        read: each_state,
    },
    Family {
        name: "services_unavailable",
        kind: Kind::Gauge,
        labels: &[],
        about: "Services that have instances, of which none serves",
        read: |from, out| only(out, from.services.unavailable),
    },
];

fn each_state(from: &Reading, out: &mut Vec<Sample>) {
    for (service, counts) in &from.services.measured {
        let counts = [counts.serving, counts.failing, counts.drained];
        for (state, count) in ["serving", "failing", "drained"].into_iter().zip(counts) {
            one(out, &[service.as_str(), state], count as u64);
        }
    }
}
