//! A strongly consistent, durable key-value store inside a Rust program.
//!
//! Use this crate to embed Concord. A program that only connects to servers can use `concord-handle`, which has the same
//! types and compiles no Raft.
//!
//! [`Concord`] is a node. [`Concord::open`] starts it. [`Concord::put`], [`Concord::get`], [`Concord::scan`] and
//! [`Concord::watch`] use it. [`recipes`] contains locks and elections. One node is a complete store. Three or five
//! nodes form a cluster with the same API.
//!
//! ```no_run
//! use concord_kv::{Concord, Config};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let db = Concord::open(Config::at("./data")).await?;
//! db.put("greeting", "hello").await?;
//! if let Some(greeting) = db.get("greeting").await?.data {
//!     assert_eq!(greeting.text(), Some("hello"));
//! }
//! db.shutdown().await?;
//! # Ok(())
//! # }
//! ```
//!
//! A [`Table`] has the records of one type, and [`Concord::transaction`] changes several together:
//!
//! ```no_run
//! # async fn example(db: concord_kv::Concord) -> Result<(), concord_kv::Error> {
//! let stock = db.table::<u32>("stock:");
//! stock.put("apples", &3).await?;
//! db.transaction(async |tx| {
//!     let apples = tx.get(&stock, "apples").await?.unwrap_or(0);
//!     tx.put(&stock, "apples", &0)?;
//!     tx.put(&stock, "pies", &apples)
//! }).await
//! # }
//! ```
//!
//! Three processes with these settings form a cluster. Each names its own address first:
//!
//! ```no_run
//! use concord_kv::{Concord, Config, PeerConfig, Secret};
//!
//! # async fn example(secret: Secret) -> Result<(), Box<dyn std::error::Error>> {
//! let peers = PeerConfig::new("10.0.0.1:4100", secret).seeds(["10.0.0.1:4100", "10.0.0.2:4100", "10.0.0.3:4100"]);
//! let db = Concord::open(Config::at("/var/lib/my-app").peers(peers)).await?;
//! db.wait_until_ready(std::time::Duration::from_secs(60)).await?;
//! # Ok(())
//! # }
//! ```
//!
//! | to | see |
//! | --- | --- |
//! | read and write keys | [`Concord::get`], [`Concord::put`], [`Concord::scan`], [`Concord::txn`] |
//! | follow changes | [`Concord::watch`], [`Table::mirror`] |
//! | coordinate processes | [`Concord::lock`], [`Concord::election`], [`Concord::registry`] |
//! | run jobs | [`Concord::queue`] |
//! | take the settings from variables | [`Concord::from_env`] |
//! | work without an async runtime | [`blocking`] |
//!
//! | feature | adds | on by default |
//! | --- | --- | --- |
//! | `remote` | `Concord::connect`: the same handle for remote servers | no |
//! | `cron` | schedules by cron expressions, with time zones | no |
//! | `otlp` | export of spans to an OpenTelemetry collector | no |
//! | `s3` | backups to an S3 bucket | no |
//! | `testing` | a cluster for the tests of a program | no |
//!
//! For more, see `docs/guide/embedding.md` in the repository. The crate `concord-http` serves a node over HTTP. A
//! program that uses only remote servers gets the same types from `concord-handle`, which compiles no node.

pub use concord_handle::*;
