//! The checks of where the nodes run: whether a second cluster has the same name, and whether one place has most votes.

use std::collections::{BTreeMap, BTreeSet};

use concord_core::wire_structs;
use concord_raft::MemberStatus;

use super::HealthLevel::{Degraded, Unavailable, Warning};
use super::checks::{Check, Cluster};
use crate::lifecycle::local::LocalNode;

const CHOOSE: &str = "compare their data, and keep one with `concord cluster choose`. The one that serves need not be the \
                      right one: see docs/operations/two-clusters.md";

/// Another cluster that a member has found.
#[derive(Clone, Debug)]
pub(in crate::observability::inquiry) struct OtherCluster {
    /// In hexadecimal digits.
    pub(super) cluster_id: String,
    pub(super) address: String,
    pub(super) serves: bool,
}

wire_structs! {
    OtherCluster { cluster_id, address, serves }
}

pub(in crate::observability::inquiry) fn other_clusters(node: &LocalNode) -> Vec<OtherCluster> {
    let others = node.service().node().status().other_clusters.into_iter();
    let others = others.map(|other| OtherCluster {
        cluster_id: format!("{:032x}", other.cluster_id),
        address: other.address,
        serves: other.serves,
    });
    others.collect()
}

impl Cluster {
    pub(super) fn clusters(&self, check: &mut Check) {
        let others: BTreeMap<&str, &OtherCluster> = self
            .other_clusters
            .iter()
            .flat_map(|(_, others)| others)
            .map(|other| (other.cluster_id.as_str(), other))
            .collect();
        self.choices(check);
        let (level, own_state) = match self.is_held || self.awaits_choice() {
            true => (Unavailable, "serves no client"),
            false if self.lacks_quorum() => (Degraded, "has no quorum"),
            false => (Degraded, "serves"),
        };
        let advice = match self.epoch {
            Some(_) => {
                "keep the data directories of both, and see \"Two histories\" in docs/operations/without-disks.md"
            }
            None => CHOOSE,
        };
        if self.is_held && others.is_empty() {
            let message = format!(
                "cluster {} has stopped for another one, which does not answer",
                self.description
            );
            check.add(level, message, advice);
        }
        for (id, other) in others {
            let state = if other.serves {
                "serves"
            } else {
                "serves no client"
            };
            let found = self
                .found_clusters
                .iter()
                .find(|found| format!("{:032x}", found.cluster_id) == id);
            let message = format!(
                "there are two clusters: {} of node {} {own_state}, and {} {state}",
                self.description,
                self.own,
                found.map_or_else(|| format!("{id} at {}", other.address), ToString::to_string)
            );
            check.add(level, message, advice);
        }
        if self.members.len() > 1 {
            check.or_ok("no member has found another cluster".to_owned());
        }
    }

    pub(super) fn zones(&self, check: &mut Check) {
        let members = self.members.iter().map(|(member, _)| member);
        let voters = members.clone().filter(|member| member.voter);
        let has_zones = members.clone().any(|member| member.zone.is_some());
        let place = |member: &MemberStatus| match has_zones {
            true => member.zone.as_ref().map(|zone| format!("the zone {zone}")),
            false => member.network().map(|network| format!("the network {network}")),
        };
        let places: BTreeSet<String> = members.filter_map(place).collect();
        // People who place each node themselves often give all of them one network.
        if voters.clone().count() < 3 || (places.len() < 2 && !has_zones && self.voters_wanted.is_none()) {
            return check.omit();
        }
        if places.is_empty() {
            return check.omit();
        }
        for crowded in places {
            let all = voters.clone().count();
            let there = voters
                .clone()
                .filter(|voter| place(voter).as_ref() == Some(&crowded));
            let there = there.count();
            if there * 2 > all {
                let message =
                    format!("{crowded} has {there} of {all} votes, so its loss would end the quorum");
                let advice = match has_zones {
                    true => {
                        "run nodes in three zones, and set cluster.voters, so that the leader spreads the votes"
                    }
                    false => {
                        "run nodes on three machines or in three zones, and give each node its cluster.zone"
                    }
                };
                check.add(Warning, message, advice);
            }
        }
        check.or_ok("no zone or network has most of the votes".to_owned());
    }
}
