//! The interfaces of the stores, and how an operation is measured on each.

use std::sync::Arc;

use super::cluster::Cluster;
use super::operation::{Action, Operation};
use super::options::StoreKind;
use super::program::Program;
use crate::load::driver::{Driver, Session as _, Watch};
use crate::load::embedded::Embedded;
use crate::load::fan_out::FanOut;
use crate::load::grpc::pages::Pages;
use crate::load::grpc::{Grpc, leader};
use crate::load::http::Http;
use crate::load::pipelined::Pipelined;
use crate::load::redis::Redis;
use crate::load::{Consistency, KeySpace, Options, Outcome, Random, Row, Workload, preload, run};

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
    /// Only for watchers, which share connections as those of gRPC do.
    Http2,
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
                subject("Concord, HTTP/2", DriverKind::Http2, &http),
                subject("Concord, etcd port", DriverKind::Grpc, &clients),
            ],
            StoreKind::Etcd => vec![subject(&title, DriverKind::Grpc, &clients)],
            StoreKind::Redis => vec![
                subject(&title, DriverKind::Redis, &clients),
                subject(&format!("{title}, pipelined"), DriverKind::Pipelined, &clients),
            ],
        })
    }

    /// Returns whether this is the API of etcd, which alone can measure every operation.
    pub(super) const fn is_grpc(&self) -> bool {
        matches!(self.driver, DriverKind::Grpc)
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
            workload: operation.action.workload(),
            server_pids: self.processes.clone(),
            ..options.clone()
        };
        if let Action::List { limit } = operation.action {
            let pages = Pages::new(Grpc::new(endpoints, fresh), keys, limit);
            let outcome = run(&pages, keys, options, callers).await?;
            return Ok(Some(Row { callers, outcome }));
        }
        let outcome = match self.driver {
            DriverKind::Http => run_or_watch(Http::new(endpoints, fresh), keys, options, operation).await,
            DriverKind::Http2 if options.workload != Workload::Watch => return Ok(None),
            DriverKind::Http2 => {
                let driver = Http::new(endpoints, fresh).with_shared_watch_connections();
                run_or_watch(driver, keys, options, operation).await
            }
            DriverKind::Grpc => run_or_watch(Grpc::new(endpoints, fresh), keys, options, operation).await,
            _ if options.workload == Workload::Watch => return Ok(None),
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
    &Operation { action, callers, .. }: &Operation,
) -> Result<Outcome, String> {
    if let Action::Watch { watchers } = action {
        return run(
            &FanOut::new(driver, Arc::clone(keys), watchers),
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
