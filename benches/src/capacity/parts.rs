//! The parts of the measurement: which store each has, and its steps in order.

use super::client::Pace;
use super::objects::{Objects, Shape};
use super::options::{CapacityOptions, Part};
use super::trial::{Plan, Trial, mib};
use crate::compare::StoreKind;

/// Loads gigabytes quickly, with requests of about 100 KB.
const BULK: Pace = Pace {
    objects: 16,
    callers: 64,
};
/// With [`BULK`], etcd then keeps 100,000 objects in its log in memory, as it does by default for single puts. With its
/// default count, it would keep all of them.
const BULK_SNAPSHOT_COUNT: u64 = 1_250;
/// As a busy API server writes.
const SINGLE: Pace = Pace {
    objects: 1,
    callers: 48,
};
/// The setting of `kubeadm`.
const KUBEADM_SNAPSHOT_COUNT: u64 = 10_000;

pub(super) fn plan(part: Part, options: &CapacityOptions) -> Plan {
    let bulk = |title: &str, nodes, mib| Plan {
        title: title.to_owned(),
        nodes,
        objects: Objects::of_mib(mib),
        pace: BULK,
        etcd_snapshot_count: BULK_SNAPSHOT_COUNT,
    };
    match part {
        Part::Kubernetes => Plan {
            title: "three nodes with objects of Kubernetes".to_owned(),
            nodes: 3,
            objects: Objects::new(Shape::Kubernetes, options.objects.into()),
            pace: SINGLE,
            etcd_snapshot_count: KUBEADM_SNAPSHOT_COUNT,
        },
        Part::SmallPut => bulk("small puts beside other data", 1, options.beside_mib),
        Part::One => bulk("one node", 1, options.one_mib),
        Part::Three => bulk("three nodes", 3, options.three_mib),
    }
}

pub(super) async fn measure(part: Part, trial: Trial<'_>, options: &CapacityOptions) -> Result<(), String> {
    let listed = trial.plan.objects.count.min(options.listed.into());
    match part {
        Part::Kubernetes => kubernetes(trial).await,
        Part::SmallPut => small_put(trial, options.puts.into()).await,
        Part::One => one(trial, listed).await,
        Part::Three => three(trial, listed).await,
    }
}

async fn kubernetes(mut trial: Trial<'_>) -> Result<(), String> {
    let (count, all) = (trial.plan.objects.count, 0..trial.plan.nodes);
    trial.load("loading", 0..count).await?;
    trial.list(count).await?;
    trial.rest().await?;
    trial.show_memory("after loading and a list", all.clone())?;
    trial
        .restart("start of all nodes after kill -9", all.clone())
        .await?;
    trial.list(count).await?;
    trial.rest().await?;
    trial.show_memory("after the start and a list", all)
}

async fn small_put(mut trial: Trial<'_>, puts: u64) -> Result<(), String> {
    trial.load("loading", 0..trial.plan.objects.count).await?;
    if trial.kind == StoreKind::Concord {
        // Otherwise the snapshot that the loading has made due might count for the puts.
        trial.snapshot().await?;
    }
    trial.rest().await?;
    let (device, process) = (trial.device_bytes()?, trial.written_bytes()?);
    for number in 0..puts {
        trial.client.put_small(number).await?;
    }
    trial.rest().await?;
    let device = (trial.device_bytes()? - device) / puts;
    let process = (trial.written_bytes()? - process) / puts;
    let figure = format!("{device} bytes on the device, by all programs; {process} counted for the process");
    trial.show(&format!("written for each of {puts} puts"), &figure);
    Ok(())
}

async fn one(mut trial: Trial<'_>, listed: u64) -> Result<(), String> {
    trial.load("loading", 0..trial.plan.objects.count).await?;
    show_loaded(&mut trial)?;
    trial.restart("start after kill -9", 0..1).await?;
    trial.show_memory("after the start", 0..1)?;
    trial.list(listed).await?;
    trial.snapshot().await?;
    trial.show_memory("after the snapshot", 0..1)?;
    trial.show_disk("at the end")
}

/// One follower misses the last quarter of the objects. In a large store, the log no longer has them when it returns.
async fn three(mut trial: Trial<'_>, listed: u64) -> Result<(), String> {
    let count = trial.plan.objects.count;
    let seen = count / 4 * 3;
    trial.load("loading three quarters", 0..seen).await?;
    let away = trial.follower().await?;
    trial.cluster.node(away)?.kill();
    trial.load("loading the rest on two nodes", seen..count).await?;
    show_loaded(&mut trial)?;
    trial.list(listed).await?;
    trial.snapshot().await?;
    trial.catch_up(away).await?;
    trial.show_memory("of the follower", away..away + 1)?;
    trial.restart("its start after kill -9", away..away + 1).await?;
    trial.show_memory("after the start", away..away + 1)?;
    trial.show_disk("at the end")
}

/// Shows what the node that got the requests uses.
fn show_loaded(trial: &mut Trial<'_>) -> Result<(), String> {
    let written = trial.written_bytes()?;
    trial.show("written while loading", &mib(written));
    trial.show_memory("after loading", trial.first..trial.first + 1)?;
    trial.show_disk("after loading")
}
