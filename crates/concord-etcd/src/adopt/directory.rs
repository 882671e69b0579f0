//! Reads everything that a stopped member of etcd has: its database, and the entries of its log that the database lacks.

use std::fs::{File, TryLockError};
use std::path::Path;

use super::database::Data;
use super::error::AdoptError;
use super::members::{Cluster, concerns_members};
use super::wal::{Entry, Log, Position};

/// The directory in which etcd keeps its data.
pub(super) const MEMBER: &str = "member";

/// The content of the directory `member`.
pub(super) struct Directory {
    pub(super) data: Data,
    pub(super) cluster: Cluster,
    /// etcd cannot open its database while this file is open.
    pub(super) lock: File,
}

impl Directory {
    /// Changes no file.
    pub(super) fn read(member: &Path, wal_dir: Option<&Path>) -> Result<Self, AdoptError> {
        let (snap, path) = (member.join("snap"), member.join("snap/db"));
        let lock = File::open(&path).map_err(|error| AdoptError::io(&path, &error))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                AdoptError::new(&path, "another process has locked it: stop etcd first")
            }
            TryLockError::Error(error) => AdoptError::io(&path, &error),
        })?;
        let mut data = read_database(&path)?;
        let is_needed = |entry: &Entry| entry.index > data.applied || concerns_members(entry);
        let mut log = Log::read(wal_dir.unwrap_or(&member.join("wal")), is_needed)?;
        let mut cluster = Cluster::default();
        (cluster.id, cluster.own_id) = (log.owner.cluster_id, log.owner.member_id);

        let file_of = |at: &Position| snap.join(format!("{:016x}-{:016x}.snap", at.term, at.index));
        let mut usable = log.snapshots.iter().filter(|at| at.index <= log.state.commit);
        let base = usable
            .rfind(|at| file_of(at).exists())
            .copied()
            .unwrap_or_default();
        if base.index > 0 {
            cluster.load(&file_of(&base))?;
        }
        if data.applied < base.index {
            // The member has received a database from its leader, and has stopped before it put it in place.
            let received = snap.join(format!("{:016x}.snap.db", base.index));
            if !received.exists() {
                let reason = format!(
                    "it ends at entry {}, before the snapshot at entry {}",
                    data.applied, base.index
                );
                return Err(AdoptError::new(&path, reason));
            }
            data = read_database(&received)?;
        }

        log.entries
            .retain(|entry| entry.index > base.index && entry.term >= base.term);
        cluster.last = base;
        for entry in &log.entries {
            let (index, term) = (entry.index, entry.term);
            if index - 1 != cluster.last.index {
                let reason = format!(
                    "no log file and no .snap file has entry {}",
                    cluster.last.index + 1
                );
                return Err(AdoptError::new(member, reason));
            }
            let applied = match concerns_members(entry) {
                true => cluster.apply(entry),
                false if index > data.applied => data.apply(entry.data.clone()),
                false => Ok(()),
            };
            applied.map_err(|what| AdoptError::new(&log.last_file, format!("entry {index}: {what}")))?;
            cluster.last = Position { index, term };
        }
        cluster.term = log.state.term.max(cluster.last.term);
        let known = data.applied.max(log.state.commit);
        if cluster.last.index < known {
            let last = cluster.last.index;
            let reason =
                format!("the log ends at entry {last}, but entry {known} was committed: a part is missing");
            return Err(AdoptError::new(&log.last_file, reason));
        }
        if data.is_corrupt() {
            let reason = "etcd has raised the alarm CORRUPT: repair its members and disarm the alarm first";
            return Err(AdoptError::new(&path, reason));
        }
        Ok(Self { data, cluster, lock })
    }
}

fn read_database(path: &Path) -> Result<Data, AdoptError> {
    let file = File::open(path).map_err(|error| AdoptError::io(path, &error))?;
    let data = Data::read(file).map_err(|error| AdoptError::database(path, error))?;
    let mut numbers = data
        .version
        .split('.')
        .map(|number| number.parse().unwrap_or(0_u64));
    if (numbers.next(), numbers.next()) > (Some(3), Some(5)) {
        let reason = format!(
            "it is from etcd {}, and Concord reads the directories of 3.5: save a snapshot with etcd, and run `concord \
             import --etcd-snapshot`",
            data.version.escape_debug()
        );
        return Err(AdoptError::new(path, reason));
    }
    Ok(data)
}
