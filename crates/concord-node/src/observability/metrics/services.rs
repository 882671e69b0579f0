//! The instances of all services in a view, counted by their states for the metrics.
//!
//! It reads no reason and no cause, so none can appear in a metric.

use std::collections::BTreeSet;

use concord_core::ValueFormat;
use concord_core::key::KeyRange;
use concord_core::record::RecordRef;
use concord_core::view::{Direction, ReadView};
use concord_query::queue::split_first;
use concord_query::service::{self, Census, Counts, LIST_ROOT, Phase, STATE_ROOT, ServiceKeys, StateKey};

use super::OTHERS;
use super::queues::{first, tenants_with};

/// About the most keys that one reading visits. It leaves out whole services, because a part of one could look unavailable.
const VISITS_MAX: usize = 1_000_000;
/// The most names that are read below each root.
const NAMES_MAX: usize = 100_000;
/// The number of services with metrics of their own. The others share one series.
const SERVICES_MEASURED: usize = 50;

/// The services of a view.
#[derive(Debug, Default)]
pub(crate) struct Services {
    /// The services with the most instances, and one entry with the sums of all others.
    pub(crate) measured: Vec<(String, Counts)>,
    /// The number of all services that have instances, of which none serves.
    pub(crate) unavailable: u64,
}

impl Services {
    pub(crate) fn of(view: &ReadView) -> Self {
        let has_keys = |id: &str| {
            let roots = [LIST_ROOT, STATE_ROOT].map(|root| service::root(Some(id), root));
            roots
                .into_iter()
                .any(|root| first(view, &KeyRange::prefix(root)).is_some())
        };
        let tenants = tenants_with(view, "", has_keys);
        let tenants = tenants.iter().map(|id| Some(id.as_str()));
        let mut visits = 0;
        let mut all = Vec::new();
        for name in [None]
            .into_iter()
            .chain(tenants)
            .flat_map(|tenant| names(view, tenant))
        {
            if visits >= VISITS_MAX {
                break;
            }
            let counts = count(view, &ServiceKeys::new(&name), &mut visits);
            if counts.instances() > 0 {
                all.push((name, counts));
            }
        }
        Self::measure(all)
    }

    fn measure(mut all: Vec<(String, Counts)>) -> Self {
        let unavailable = all.iter().filter(|(_, counts)| counts.serving == 0).count();
        // The sort is stable, so every scrape names the same ones of equal services.
        all.sort_by_key(|(_, counts)| std::cmp::Reverse(counts.instances()));
        let mut measured = Vec::new();
        let mut others = Counts::default();
        for (name, counts) in all {
            if measured.len() < SERVICES_MEASURED && name != OTHERS {
                measured.push((name, counts));
                continue;
            }
            others.serving += counts.serving;
            others.failing += counts.failing;
            others.drained += counts.drained;
        }
        measured.push((OTHERS.to_owned(), others));
        Self {
            measured,
            unavailable: unavailable as u64,
        }
    }
}

/// Returns the services of a tenant, or those without one, that have any key.
fn names(view: &ReadView, tenant: Option<&str>) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for root in [LIST_ROOT, STATE_ROOT].map(|root| service::root(tenant, root)) {
        let mut range = KeyRange::prefix(root.clone());
        for _ in 0..NAMES_MAX {
            let Some(key) = first(view, &range) else { break };
            let (bare, rest) = split_first(&root, &key);
            if let Some(bare) = bare {
                names.insert(tenant.map_or_else(|| bare.to_owned(), |tenant| format!("{tenant}#{bare}")));
            }
            range = range.intersection(&rest);
        }
    }
    names
}

fn count(view: &ReadView, keys: &ServiceKeys, visits: &mut usize) -> Counts {
    let mut census = Census::default();
    let states = KeyRange::prefix(keys.states.clone());
    for record in view.records(&states, Direction::Ascending) {
        *visits += 1;
        if let Some(key) = rest_of(&record, &keys.states).and_then(StateKey::parse) {
            census.add(key, record.create_revision(), || phase_of(&record));
        }
    }
    let listed = KeyRange::prefix(keys.listed.clone());
    for record in view.records(&listed, Direction::Ascending) {
        *visits += 1;
        if let Some(instance) = rest_of(&record, &keys.listed) {
            census.add_listed(instance);
        }
    }
    census.counts()
}

fn rest_of<'a>(record: &RecordRef<'a>, prefix: &str) -> Option<&'a str> {
    str::from_utf8(record.key().strip_prefix(prefix.as_bytes())?).ok()
}

fn phase_of(record: &RecordRef<'_>) -> Option<Phase> {
    if record.format() != ValueFormat::Document {
        return None;
    }
    Phase::of_document(&record.value().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_labels_are_bounded_and_hide_no_service_that_is_down() {
        let service = |name: String, serving, failing| {
            let counts = Counts {
                serving,
                failing,
                ..Counts::default()
            };
            (name, counts)
        };
        let mut all: Vec<_> = (2..=61)
            .map(|size| service(format!("s{size}"), size, 0))
            .collect();
        all.push(service("small".to_owned(), 0, 1));
        let services = Services::measure(all);
        let ((label, others), named) = services.measured.split_last().unwrap();
        assert_eq!((named.len(), &*named[0].0), (SERVICES_MEASURED, "s61"));
        assert_eq!((label.as_str(), others.serving, others.failing), (OTHERS, 65, 1));
        assert_eq!(services.unavailable, 1);
    }
}
