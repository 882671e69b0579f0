//! The `concord` program: a node with its listeners, configured by settings.
//!
//! ```text
//!   settings (file, variables, flags) ─▶ Config ─▶ Concord::open ─▶ a node, its listeners, its log
//! ```
//!
//! Use `concord-kv` to embed a node, and `concord-handle` for a client of a running node. This crate re-exports the
//! embedded store, and its [`Config`] adds the HTTP listener:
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
pub mod config;
mod listeners;
#[cfg(feature = "cli")]
mod os;
#[cfg(any(doctest, test))]
mod readme;

#[cfg(feature = "cli")]
pub use concord_remote::http as client;
// These names stay here, because programs may import them from this crate.
pub use concord_kv::audit::{
    AuditCursor, AuditDirectory, AuditExport, AuditFinding, AuditHead, AuditLog, AuditOpenError, AuditPage,
    AuditQuery, AuditReport, AuditStatus,
};
pub use concord_kv::backup::{
    AccessChanges, BackupInfo, BackupStream, Backups, CleanedBackups, KeepBackups, ListedBackup,
    RestoreOptions, RestorePlan, RestoreProgress, RestoredBackup, TokenChanges, VerifiedBackup,
};
pub use concord_kv::cluster::{
    CertificateStatus, Compaction, LogIndex, MemberStatus, NodeId, NodeStatus, PackedUsage, Readiness, Role,
    Settings, Statistics, Term, Timestamp, Usage,
};
pub use concord_kv::config::{
    AuditConfig, AuditFailure, AuditKeyMode, AuditSync, AuthMode, BackupConfig, CompressionConfig,
    ConfigError, ConfigErrorKind, GossipSettings, Place, Profile, RootToken, S3Config, S3Credentials,
    SpanSink, Start, TlsSettings, TraceExporter, TracesConfig,
};
pub use concord_kv::document::{
    Finite, Integer, InvalidJson, JsonDocument, ValueFormat, document_from_json, document_to_json,
};
pub use concord_kv::error::{Detail, OpenErrorKind};
pub use concord_kv::index::{
    CreateIndex, DropIndex, GetIndex, IndexCursor, IndexProgress, IndexStatus, IndexValue, ListIndexes,
    Lookup, LookupPage, Reindex,
};
pub use concord_kv::lease::{
    GetLease, HeldLease, LeaseGrant, LeaseId, LeaseInfo, LeaseKeepAlive, LeaseRevoke, Leased, ListLeases,
    Revoked,
};
pub use concord_kv::query::{
    CountQuery, DeleteWhere, DeletedWhere, ExplainQuery, Explanation, Query, QueryCursor, QueryPage, Reads,
    RunQuery, Stop,
};
pub use concord_kv::read::{
    Cursor, Direction, Entry, Exists, Get, GetDoc, GetMany, GetSettings, GetTtl, History, HistoryEntries,
    InvalidCursor, Operation, Page, ReadConsistency, Remaining, Scan, Version,
};
pub use concord_kv::subscription::{
    AckSubscription, Acked, Consume, CreateSubscription, DeleteSubscription, GetSubscription,
    ListSubscriptions, ResetSubscription, SubscriptionInfo,
};
pub use concord_kv::watch::{
    ChangeKind, InvalidPosition, Position, Watch, WatchBatch, WatchEvent, WatcherStatus,
};
pub use concord_kv::write::{
    Compact, Conditional, Configure, Delete, DeleteMany, Deleted, DeletedMany, Increment, Incremented,
    IntoValue, Item, Only, Put, PutMany, Stores, Touch, TouchMany, Touched, TouchedMany, Write, WriteKind,
    Written, WrittenMany,
};
pub use concord_kv::{
    Answer, Concord, Doc, Document, Error, ErrorKind, Key, OpenError, PeerConfig, Record, Revision, Secret,
    ToDoc, Value, Watcher,
};
pub use concord_kv::{access, limits, recipes, telemetry, tenants, trace, txn};

pub use self::config::{Config, EtcdConfig, HttpConfig, Loaded, Loader, LogFormat, Overrides};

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

/// The HTTP interface.
#[cfg(feature = "http")]
pub mod http {
    pub use concord_http::openapi_json;
}

/// The Prometheus metrics of a node.
#[cfg(feature = "http")]
pub mod metrics {
    pub use concord_http::prometheus::{Family, Kind, families};
}

/// The Prometheus metrics of a node: empty without the feature `http`.
#[cfg(not(feature = "http"))]
pub mod metrics {}
