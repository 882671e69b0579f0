//! The `concord` program: runs a node with its listeners. It leaves flags, variables and files of settings to `concord-cli`.
//!
//! ```text
//!   settings of the command line, or Config ─▶ Concord::open ─▶ a node, its listeners, its log
//! ```
//!
//! Use `concord-kv` to embed a node, and `concord-handle` for a client of a running node. The [`Config`] of this
//! crate adds the listeners to an embedded node:
//!
//! ```no_run
//! use concord_server::{Concord, Config};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let db = Concord::open(Config::at("./data").http("127.0.0.1:4000")).await?;
//! db.put("greeting", "hello").await?;
//! db.shutdown().await?;
//! # Ok(())
//! # }
//! ```
//!
//! | feature | brings | on by default |
//! | --- | --- | --- |
//! | `http` | the HTTP interface, console and metrics | yes |
//! | `etcd` | the etcd v3 API | yes |
//! | `cli` | the `concord` binary | yes |
//! | `otlp` | export of spans to an OTLP collector | with `cli` |
//! | `s3` | backups to an S3 bucket | yes |

#[cfg(feature = "cli")]
mod commands;
mod config;
mod listeners;
#[cfg(feature = "cli")]
mod os;
#[cfg(any(doctest, test))]
mod readme;

pub use concord_kv::Concord;
pub use concord_kv::config::{EtcdConfig, HttpConfig};

pub use self::config::Config;

/// The command line.
#[cfg(feature = "cli")]
pub mod cli {
    use std::process::ExitCode;

    /// Sets the options of the allocator of the program `concord`, which may start that program again.
    #[doc(hidden)]
    pub fn fit_allocator() {
        crate::os::fit_allocator();
    }

    /// Runs the command line of this process.
    pub fn main() -> ExitCode {
        crate::os::with_large_stack(crate::commands::main)
    }
}
