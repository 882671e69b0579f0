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
