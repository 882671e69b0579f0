//! The interfaces of the stores, and the operations that are measured on them.

use std::sync::Arc;

use super::cluster::Cluster;
use super::options::StoreKind;
use super::program::Program;
use crate::load::driver::{Driver, Session as _, Watch};
use crate::load::embedded::Embedded;
use crate::load::fan_out::FanOut;
use crate::load::grpc::{Grpc, leader};
use crate::load::http::Http;
use crate::load::pipelined::Pipelined;
use crate::load::redis::Redis;
use crate::load::{Consistency, KeySpace, Options, Outcome, Random, Row, Workload, preload, run};

/// The watchers that get each event.
const WATCHERS: usize = 1_000;

/// What is measured.
#[derive(Debug)]
pub(super) struct Operation {
    pub(super) name: &'static str,
    workload: Workload,
    callers: usize,
}

pub(super) const OPERATIONS: [Operation; 5] = [
    Operation::new("put, 1 caller", Workload::Put, 1),
    Operation::new("put, 64 callers", Workload::Put, 64),
    Operation::new("put, 512 callers", Workload::Put, 512),
    Operation::new("get, 64 callers", Workload::Get, 64),
    Operation::new("event to 1000 watchers", Workload::Watch, 1),
];

impl Operation {
    const fn new(name: &'static str, workload: Workload, callers: usize) -> Self {
        Self {
            name,
            workload,
            callers,
        }
    }
}

/// One interface of a running store.
#[derive(Debug)]
pub(super) struct Subject {
    pub(super) name: String,
    driver: DriverKind,
    /// The leader's address.
    endpoints: Vec<String>,
    processes: Vec<u32>,
}

#[derive(Clone, Copy, Debug)]
enum DriverKind {
    Handle,
    Http,
    Grpc,
    Redis,
    Pipelined,
}

impl Subject {
    /// Waits until a store serves, writes every key, and returns the interfaces of its leader.
    pub(super) async fn all(
        program: &Program,
        cluster: &mut Cluster,
        keys: &Arc<KeySpace>,
        options: &Options,
    ) -> Result<Vec<Self>, String> {
        let (title, clients, http) = (program.title(), cluster.clients.clone(), cluster.http.clone());
        let place = match program.kind {
            StoreKind::Redis => 0,
            StoreKind::Concord | StoreKind::Etcd => cluster.ready(async || leader(&clients).await).await?,
        };
        let only = |addresses: &[String]| Vec::from_iter(addresses.get(place).cloned());
        match program.kind {
            StoreKind::Redis => fill(cluster, &Redis::new(only(&clients)), keys, options).await?,
            StoreKind::Concord | StoreKind::Etcd => {
                fill(
                    cluster,
                    &Grpc::new(only(&clients), Consistency::Leader),
                    keys,
                    options,
                )
                .await?;
            }
        }
        let subject = |name: &str, driver, addresses: &[String]| Self {
            name: name.to_owned(),
            driver,
            endpoints: only(addresses),
            processes: cluster.process_ids(),
        };
        Ok(match program.kind {
            StoreKind::Concord => vec![
                subject("Concord, Rust handle", DriverKind::Handle, &http),
                subject("Concord, HTTP", DriverKind::Http, &http),
                subject("Concord, etcd port", DriverKind::Grpc, &clients),
            ],
            StoreKind::Etcd => vec![subject(&title, DriverKind::Grpc, &clients)],
            StoreKind::Redis => vec![
                subject(&title, DriverKind::Redis, &clients),
                subject(&format!("{title}, pipelined"), DriverKind::Pipelined, &clients),
            ],
        })
    }

    /// Measures an operation, with new connections. `None` if the load generator cannot do it with this interface.
    pub(super) async fn measure(
        &self,
        operation: &Operation,
        keys: &Arc<KeySpace>,
        options: &Options,
    ) -> Result<Option<Row>, String> {
        let (callers, endpoints, fresh) = (operation.callers, self.endpoints.clone(), Consistency::Leader);
        let options = &Options {
            workload: operation.workload,
            server_pids: self.processes.clone(),
            ..options.clone()
        };
        let outcome = match self.driver {
            DriverKind::Http => run_or_watch(Http::new(endpoints, fresh), keys, options, callers).await,
            DriverKind::Grpc => run_or_watch(Grpc::new(endpoints, fresh), keys, options, callers).await,
            _ if operation.workload == Workload::Watch => return Ok(None),
            DriverKind::Handle => run(&Embedded::connect(&endpoints, fresh)?, keys, options, callers).await,
            DriverKind::Redis => run(&Redis::new(endpoints), keys, options, callers).await,
            DriverKind::Pipelined => {
                run(&Pipelined::connect(&endpoints).await?, keys, options, callers).await
            }
        }?;
        Ok(Some(Row { callers, outcome }))
    }
}

async fn run_or_watch(
    driver: impl Watch,
    keys: &Arc<KeySpace>,
    options: &Options,
    callers: usize,
) -> Result<Outcome, String> {
    if options.workload == Workload::Watch {
        return run(
            &FanOut::new(driver, Arc::clone(keys), WATCHERS),
            keys,
            options,
            callers,
        )
        .await;
    }
    run(&driver, keys, options, callers).await
}

/// Waits until the store accepts a write, and then writes every key.
async fn fill(
    cluster: &mut Cluster,
    driver: &impl Driver,
    keys: &Arc<KeySpace>,
    options: &Options,
) -> Result<(), String> {
    let mut value = Vec::new();
    keys.value(0, &mut Random::new(1), &mut value);
    cluster
        .ready(async || driver.session(0).await?.put(keys, 0, &value).await)
        .await?;
    preload(driver, keys, options).await
}
