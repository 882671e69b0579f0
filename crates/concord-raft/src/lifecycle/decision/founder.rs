//! The decisions of a node without data that finds no cluster (I14).
//!
//! Listed founders all have the same list, so their promises suffice. Counted founders come from DNS, where nodes appear
//! one by one. Two initiators can then choose founders that do not overlap. So an initiator first collects the promises,
//! then asks all addresses again, and forms the cluster only if no node holds another promise. Of two initiators, at
//! least the later one sees the promise of the other.

#![expect(
    clippy::result_large_err,
    reason = "a decision is made once in a round, not for each request"
)]

use std::collections::BTreeMap;

use super::{Decision, Founding, Inputs, Source, Step, reasons};
use crate::consensus::message::admin::{PromiseRequest, Seat};
use crate::consensus::message::profile::Profile;
use crate::lifecycle::bootstrap::promise::check_distinct;
use crate::mutants::mutant;

pub(super) fn decide(inputs: &Inputs) -> Decision {
    let decision = match &inputs.founding {
        Founding::Never(waits_for) => Err(Decision::Wait(reasons::no_member(inputs, waits_for))),
        Founding::Listed(addresses) => listed(inputs, addresses),
        Founding::Counted(count) => counted(inputs, *count),
    };
    match decision {
        Ok(Step::Form(founders)) if founders.len() == 1 && inputs.is_listening => Decision::Listen,
        Ok(step) => Decision::Start(step),
        Err(decision) => decision,
    }
}

/// Returns the address of a cluster under the seed name of this node, unless the node has recorded one already.
pub(super) fn unrecorded_cluster(inputs: &Inputs) -> Option<&str> {
    if inputs.seen_cluster.is_some() || !inputs.resolves_seeds || mutant!("seen-cluster-is-forgotten") {
        return None;
    }
    let mut found = inputs.found();
    let (answer, _) = found.find(|(answer, node)| {
        inputs.shows_other_cluster(answer, node)
            && inputs.is_under_own_name(node)
            && node.description.cluster_id != inputs.own.promised
    })?;
    Some(&answer.address)
}

/// Returns the nodes that the settings lead to, by the address at which they have answered.
fn seeds(inputs: &Inputs) -> impl Iterator<Item = (&str, &Profile)> {
    let seeds = inputs
        .found()
        .filter(|(answer, _)| answer.source == Source::Settings);
    seeds.map(|(answer, profile)| (answer.address.as_str(), profile))
}

/// Waits unless all seeds answer as new nodes. Any other one may have the data of a cluster.
pub(super) fn check_all_new(inputs: &Inputs) -> Result<(), Decision> {
    let silent = reasons::silent_seeds(inputs);
    let is_planted =
        matches!(inputs.founding, Founding::Counted(_)) && mutant!("silent-seed-counts-as-empty");
    let tokens_differ = |other: &Profile| other.token.zip(inputs.own.token).is_some_and(|(a, b)| a != b);
    let has_other_name = |other: &Profile| other.cluster_name.as_deref() != inputs.cluster_name();
    let reason = if inputs.rules.forms_no_cluster {
        let reason = reasons::no_member(inputs, reasons::NEW_CLUSTER_FORBIDDEN);
        // Without an address, no cluster can call this node.
        return Err(match inputs.seat().peer.address.is_empty() {
            true => Decision::Refuse(reason),
            false => Decision::Wait(reason),
        });
    } else if let Some(address) = &inputs.seen_cluster {
        reasons::seen_cluster("this node", address)
    } else if !silent.is_empty() && !is_planted {
        format!(
            "a new cluster needs an answer from all of its seeds: {silent}. Start the missing nodes, or take their \
             addresses out of the seeds of all nodes"
        )
    } else if let Some(address) = inputs.silent_cluster() {
        format!(
            "{address} has answered for another cluster, and is silent now. Start that node. If its cluster has ended, \
             restart this node"
        )
    } else if let Some((address, other)) = seeds(inputs).find(|(_, profile)| profile.is_returning) {
        reasons::returning(address, other)
    } else if let Some((address, other)) = seeds(inputs).find(|(_, profile)| has_other_name(profile)) {
        reasons::other_name(address, other, inputs.cluster_name())
    } else if let Some((address, _)) = seeds(inputs).find(|(_, profile)| profile.has_seen_cluster) {
        reasons::seen_cluster(address, "an address of its seeds")
    } else if let Some((address, _)) = seeds(inputs).find(|(_, profile)| tokens_differ(profile)) {
        format!("{address} has another --initial-cluster-token: give all first members the same one")
    } else {
        return Ok(());
    };
    Err(Decision::Wait(reason))
}

fn listed(inputs: &Inputs, addresses: &[String]) -> Result<Step, Decision> {
    let own = inputs.seat();
    let mut founders = vec![own.clone()];
    for (seed, profile) in seeds(inputs) {
        let node = &profile.description.node;
        check_seed(own, seed, node).map_err(Decision::Refuse)?;
        if addresses.iter().any(|address| address == seed) {
            founders.push(node.clone());
        }
    }
    check_distinct(&founders).map_err(Decision::Refuse)?;
    check_all_new(inputs)?;
    match addresses.first() {
        Some(first) if *first != own.peer.address => Err(wait_for_initiator(first)),
        _ if own.peer.is_replica() => Err(Decision::Refuse(reasons::REPLICA_JOINS.to_owned())),
        _ => Ok(Step::Form(founders)),
    }
}

fn check_seed(own: &Seat, seed: &str, node: &Seat) -> Result<(), String> {
    let fault = if node.peer.store_id == own.peer.store_id {
        "is this node itself, or a copy of its data directory".to_owned()
    } else if node.node_id == own.node_id {
        format!("also has node id {}; give each node its own id", own.node_id)
    } else if node.peer.address != seed {
        let address = &node.peer.address;
        format!("gives its own address as {address}; use the same address in all lists of seeds")
    } else {
        return Ok(());
    };
    Err(format!("the seed {seed} {fault}"))
}

fn wait_for_initiator(address: &str) -> Decision {
    Decision::Wait(format!(
        "waiting for the first seed to form the cluster. If that takes long, see the log of {address}"
    ))
}

fn counted(inputs: &Inputs, count: usize) -> Result<Step, Decision> {
    check_all_new(inputs)?;
    let founders = select(inputs, count);
    if inputs
        .promise
        .as_ref()
        .is_some_and(|promise| is_void(inputs, promise, founders.as_deref().ok()))
    {
        return Ok(Step::Release);
    }
    let founders = founders.map_err(Decision::Wait)?;
    if let Some(seed) = inputs
        .cut_seed
        .as_ref()
        .filter(|_| !mutant!("cut-answer-counts-as-whole"))
    {
        return Err(Decision::Wait(format!(
            "{seed} has exactly eight addresses, so the name server may have left out the members of a cluster. If no \
             member is found within 30 s, the nodes form a new cluster"
        )));
    }
    if let Some(first) = founders.first().filter(|first| *first != inputs.seat()) {
        return Err(wait_for_initiator(&first.peer.address));
    }
    let own = inputs
        .promise
        .as_ref()
        .filter(|promise| promise.members == founders);
    let own = own.map(|promise| promise.cluster_id);
    let other = seeds(inputs).find(|(_, profile)| profile.promised.is_some() && profile.promised != own);
    if let Some((address, _)) = other.filter(|_| !mutant!("founders-ignore-other-promises")) {
        return Err(Decision::Wait(format!(
            "{address} forms a cluster with other nodes. If that takes long, see its log"
        )));
    }
    Ok(match own {
        Some(_) => Step::Form(founders),
        None => Step::Propose(founders),
    })
}

/// Returns the new nodes with the lowest addresses.
fn select(inputs: &Inputs, count: usize) -> Result<Vec<Seat>, String> {
    let mut nodes = BTreeMap::new();
    for (address, profile) in seeds(inputs) {
        let node = &profile.description.node;
        match profile.founders {
            _ if node.peer.is_replica() => {}
            // One node may answer at several addresses.
            theirs if theirs == count => drop(nodes.insert((&node.peer.address, node.peer.store_id), node)),
            _ => {
                return Err(format!(
                    "{address} does not expect {count} first members: give all nodes the same peers.seeds, \
                     peers.expect and cluster.voters"
                ));
            }
        }
    }
    let founders: Vec<Seat> = nodes.into_values().take(count).cloned().collect();
    if founders.len() < count {
        let addresses: Vec<&str> = founders.iter().map(|node| node.peer.address.as_str()).collect();
        return Err(format!(
            "a new cluster needs {count} nodes, and the seeds lead to {} ({}). Start more nodes, or lower peers.expect",
            founders.len(),
            addresses.join(", ")
        ));
    }
    check_distinct(&founders).map(|()| founders)
}

/// Returns whether the initiator of a promise has given it up, or is gone. All seeds have answered.
fn is_void(inputs: &Inputs, promise: &PromiseRequest, founders: Option<&[Seat]>) -> bool {
    if promise.initiator == inputs.seat().node_id {
        return founders != Some(promise.members.as_slice());
    }
    !inputs.found().any(|(_, profile)| {
        profile.description.node.node_id == promise.initiator && profile.promised == Some(promise.cluster_id)
    })
}
