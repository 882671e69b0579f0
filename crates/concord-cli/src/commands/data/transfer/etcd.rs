//! `concord import --etcd-snapshot`: writes the live keys of an etcd snapshot, with their leases.
//!
//! ```text
//!   snapshot ──▶ check all keys ──▶ batches in order of revision: grant their leases ──▶ write
//! ```
//!
//! The command can be repeated: it grants and writes the same again. An empty cluster gets more: see
//! [`revisions`].

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use concord_core::limits::{KEY_BYTES_MAX, TTL_MS_MAX};
use concord_core::plural::counted;
use concord_etcd::adopt::Converted;
use concord_etcd::snapshot::{SnapshotError, SnapshotFile, SnapshotKey};
use concord_kv::{Error, ErrorKind};
use serde_json::json;

use super::{Sender, revisions};
use crate::args::ImportArgs;
use crate::commands::data::lines::record_of;
use crate::commands::options::lease_id;
use crate::error::CliError;
use crate::input::{self, Binary, name_of};
use crate::output::progress::Progress;
use crate::session::Session;

/// How often leases are granted again that expire before their keys are written.
const ATTEMPTS: usize = 5;

pub(super) async fn import(session: &mut Session, path: &Path, args: &ImportArgs) -> Result<(), CliError> {
    let unreadable = |error| unreadable(path, error);
    let mut obstacle = revisions::obstacle(session, args).await?;
    let (file, converted) = open(path, obstacle.is_none(), args)?;
    if let Some(converted) = converted {
        obstacle = revisions::import(session, &converted).await?;
        if obstacle.is_none() {
            let view = converted.view();
            return report(session, args, view.len() as u64, view.lease_count(), 0);
        }
    }
    revisions::give_up(
        session,
        args,
        obstacle.unwrap_or("the cluster cannot hold all of the snapshot"),
    )?;
    let mut snapshot = SnapshotFile::open(file).map_err(unreadable)?;
    let leases = snapshot.leases().map_err(unreadable)?;
    let leases: BTreeMap<i64, i64> = leases.iter().map(|lease| (lease.id, lease.ttl_seconds)).collect();
    let prefix = args.prefix.as_deref().unwrap_or_default().as_bytes();
    let found = count(&mut snapshot, prefix, &leases).map_err(unreadable)?;
    if let Some(key) = found.first_invalid.as_ref().filter(|_| !args.skip_invalid) {
        return Err(invalid(key, found.invalid));
    }
    if args.dry_run {
        // Leases without keys belong to clients that still renew them. A prefix selects only those of its keys.
        let count = match prefix {
            [] => leases.len(),
            _ => found.leases.len(),
        };
        return report(session, args, found.keys, count, found.invalid);
    }

    let mut import = Import {
        session,
        leases,
        granted: BTreeSet::new(),
        sender: Sender::new(),
        batch: Vec::new(),
        batch_leases: Vec::new(),
        bytes: 0,
        written: 0,
    };
    let mut progress = Progress::new("importing", Some(found.bytes));
    let outcome = import.run(&mut snapshot, path, prefix, &mut progress).await;
    progress.end();
    outcome.map_err(|error| CliError::Stopped {
        error: Box::new(error),
        hint: format!(
            "wrote {} of {} keys; run the same command again to write all",
            import.written, found.keys
        ),
    })?;
    let (keys, leases) = (import.written, import.granted.len());
    report(session, args, keys, leases, found.invalid)
}

/// Opens a snapshot, or makes one from a data directory. If `is_whole` is set, also converts all of it.
fn open(path: &Path, is_whole: bool, args: &ImportArgs) -> Result<(File, Option<Converted>), CliError> {
    let failed = |error| CliError::io(name_of(path), error);
    if path.is_dir() {
        let converted = Converted::of_directory(path).map_err(revisions::unusable)?;
        let mut file = input::temporary().map_err(failed)?;
        converted
            .write_snapshot(&mut file)
            .map_err(input::in_temporary)
            .map_err(failed)?;
        return Ok((file, is_whole.then_some(converted)));
    }
    let file = input::open_seekable(path).map_err(failed)?;
    Binary::EtcdSnapshot.check(path, &file)?;
    let converted = is_whole.then(|| Converted::of_snapshot(&file, Path::new(&name_of(path))));
    match converted.transpose() {
        Ok(converted) => Ok((file, converted)),
        // The other way leaves out the keys that the cluster cannot hold.
        Err(_) if args.skip_invalid => Ok((file, None)),
        Err(error) => Err(revisions::unusable(error)),
    }
}

fn report(
    session: &mut Session,
    args: &ImportArgs,
    keys: u64,
    leases: usize,
    invalid: u64,
) -> Result<(), CliError> {
    if invalid > 0 {
        session.out.hint(&format!(
            "left out {} that HTTP cannot write",
            counted(invalid, "key")
        ))?;
    }
    let answer = json!({ "dry_run": args.dry_run, "keys": keys, "leases": leases, "skipped": invalid });
    let verb = if args.dry_run { "found" } else { "wrote" };
    let line = format!("{verb} {} and {}", counted(keys, "key"), counted(leases, "lease"));
    session.out.answer(&answer, line)
}

/// What a snapshot has under a prefix.
#[derive(Debug, Default)]
struct Found {
    keys: u64,
    bytes: u64,
    /// The leases of these keys.
    leases: BTreeSet<i64>,
    /// The number of keys that HTTP cannot write. They are not part of `keys`.
    invalid: u64,
    first_invalid: Option<Bytes>,
}

fn count(
    snapshot: &mut SnapshotFile<File>,
    prefix: &[u8],
    leases: &BTreeMap<i64, i64>,
) -> Result<Found, SnapshotError> {
    let mut found = Found::default();
    for key in snapshot.live_keys()? {
        let key = key?;
        if !key.key.starts_with(prefix) {
            continue;
        }
        if !is_valid(&key.key) {
            found.invalid += 1;
            found.first_invalid.get_or_insert(key.key);
            continue;
        }
        found.keys += 1;
        found.bytes = found.bytes.saturating_add(size(&key));
        if leases.contains_key(&key.lease) {
            found.leases.insert(key.lease);
        }
    }
    Ok(found)
}

/// Returns whether a key can be written over HTTP.
fn is_valid(key: &[u8]) -> bool {
    (1..=KEY_BYTES_MAX).contains(&key.len())
}

fn size(key: &SnapshotKey) -> u64 {
    (key.key.len() + key.value.len()) as u64
}

fn invalid(key: &Bytes, count: u64) -> CliError {
    let shown = key.get(..key.len().min(40)).unwrap_or_default().escape_ascii();
    CliError::Request {
        code: "invalid_key",
        message: format!(
            "HTTP cannot write {} of more than {KEY_BYTES_MAX} bytes, such as \
             `{shown}`: leave them out with --skip-invalid. An import of all keys into an empty cluster keeps them",
            counted(count, "key")
        ),
    }
}

fn unreadable(path: &Path, error: SnapshotError) -> CliError {
    match error {
        SnapshotError::Io(error) => CliError::io(name_of(path), error),
        error @ (SnapshotError::Damaged { .. } | _) => CliError::Request {
            code: "corrupt",
            message: format!("{}: {error}", name_of(path)),
        },
    }
}

/// An import that is under way.
struct Import<'s> {
    session: &'s mut Session,
    /// The TTLs of all leases in seconds, by id.
    leases: BTreeMap<i64, i64>,
    granted: BTreeSet<i64>,
    sender: Sender,
    /// The records of the next batch, and their leases.
    batch: Vec<String>,
    batch_leases: Vec<i64>,
    bytes: usize,
    written: u64,
}

impl Import<'_> {
    /// Writes all keys with this prefix, and their leases.
    async fn run(
        &mut self,
        snapshot: &mut SnapshotFile<File>,
        path: &Path,
        prefix: &[u8],
        progress: &mut Progress,
    ) -> Result<(), CliError> {
        let unreadable = |error| unreadable(path, error);
        let mut done = 0_u64;
        for key in snapshot.live_keys().map_err(unreadable)? {
            let key = key.map_err(unreadable)?;
            if !key.key.starts_with(prefix) || !is_valid(&key.key) {
                continue;
            }
            done = done.saturating_add(size(&key));
            if self.add(&key) {
                self.write().await?;
                progress.show(done);
            }
        }
        self.write().await?;
        if prefix.is_empty() {
            let all: Vec<i64> = self.leases.keys().copied().collect();
            self.grant(&all).await?;
        }
        Ok(())
    }

    /// Adds a key to the batch. Returns whether the batch is full.
    fn add(&mut self, found: &SnapshotKey) -> bool {
        // After a restore, etcd keeps a key whose lease does not exist. It then lives as if it had none.
        let lease = self.leases.contains_key(&found.lease).then_some(found.lease);
        let record = record_of(&found.key, &found.value, lease);
        self.bytes += record.len();
        self.batch.push(record);
        self.batch_leases.extend(lease);
        self.sender.is_full(self.batch.len(), self.bytes)
    }

    /// Writes the batch.
    async fn write(&mut self) -> Result<(), CliError> {
        let leases = std::mem::take(&mut self.batch_leases);
        let mut attempt = 1;
        while !self.batch.is_empty() {
            self.grant(&leases).await?;
            match self.sender.send(self.session, &self.batch, |_| true).await {
                Ok(count) => {
                    self.batch.drain(..count);
                    self.written += count as u64;
                    attempt = 1;
                }
                // A lease with a short TTL has expired in between, with the keys of earlier batches.
                Err(error) if error.code() == "lease_not_found" && attempt < ATTEMPTS => {
                    self.granted.retain(|lease| !leases.contains(lease));
                    attempt += 1;
                }
                Err(error) => return Err(error.into()),
            }
        }
        self.bytes = 0;
        Ok(())
    }

    /// Grants those of the leases that were not granted yet, with their full TTL.
    async fn grant(&mut self, leases: &[i64]) -> Result<(), CliError> {
        for lease in leases {
            if !self.granted.contains(lease) {
                let seconds = self.leases.get(lease).copied().unwrap_or_default();
                self.grant_one(*lease, seconds).await?;
                self.granted.insert(*lease);
            }
        }
        Ok(())
    }

    async fn grant_one(&self, lease: i64, seconds: i64) -> Result<(), Error> {
        let ttl = Duration::from_secs(u64::try_from(seconds).unwrap_or(0).clamp(1, TTL_MS_MAX / 1_000));
        let (db, id) = (&self.session.db, lease_id(lease.try_into().unwrap_or(0))?);
        for attempt in 1.. {
            match db.lease_grant(ttl).id(id).await {
                // An earlier import has granted it. It must last until its keys are written.
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                granted => return granted.map(|_| ()),
            }
            match db.lease_keep_alive(id).await {
                Err(error) if error.kind() == ErrorKind::LeaseNotFound && attempt < ATTEMPTS => {}
                renewed => return renewed.map(|_| ()),
            }
        }
        Ok(())
    }
}
