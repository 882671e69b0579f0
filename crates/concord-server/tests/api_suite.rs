//! Tests of the API. The module `cases` runs the same cases against an embedded node, three embedded nodes and three
//! server processes.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test that meets the unexpected is to fail there, with the place in its message"
)]

mod access;
mod administration;
mod application;
mod audit;
mod backups;
mod bad_input;
mod cases;
#[path = "../../concord-net/tests/loopback/certificates.rs"]
#[expect(dead_code, reason = "made for tests of peers, too")]
mod certificates;
mod closures;
mod cluster;
mod compression;
mod contract;
mod damage;
mod data_plane;
mod embedding;
mod fairness;
mod fencing;
mod fuzz;
mod gossip;
mod guidance;
mod handles;
mod indexes;
mod interfaces;
mod jobs;
mod json;
mod keys;
mod leases;
mod lifecycle;
mod membership;
mod metrics;
mod old_data;
mod openapi;
mod parameters;
mod patience;
mod protocol;
mod queries;
mod recipes;
mod refusals;
mod refused_bodies;
mod released_requests;
mod remote;
mod replicas;
mod restores;
mod revisions;
mod stopping;
mod store_limit;
mod subscriptions;
mod tenants;
mod tls;
mod traces;
mod txns;
mod undo;
mod watches;
mod wire;
mod write_ids;

/// A client for plain HTTP. The library needs a TLS configuration even so.
fn http_client() -> reqwest::Client {
    let trust = concord_net::tls::Trust::Authorities(Vec::new());
    reqwest::Client::builder()
        .tls_backend_preconfigured(concord_net::tls::client_config(trust, None).unwrap())
        .no_proxy()
        .build()
        .unwrap()
}
