//! Finds a continuous archive, and makes the backup that `concord backup restore` restores from it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_core::ids::{NodeId, Revision};
use concord_core::machine::Machine as _;
use concord_core::{ReadView, Store};
use concord_kv::config::S3Config;
use concord_kv::interface::backup_counts;
use concord_query::when::When;
use concord_raft::StorageError;
use concord_raft::archive::{Archive, Catalog, Point, Replay};
use concord_raft::backup::{
    BackupEncoder, BackupFile, BackupHeader, BackupRepository, BackupSource, EncryptionKeys,
};
use concord_raft::os::{BackupDisk, OsClock};
use concord_raft::ports::{Clock as _, ReadAt};

use super::{keys, place, storage, tokens};
use crate::args::RestoreArgs;
use crate::error::CliError;
use crate::output::Out;

/// How far an archive may end in the future before a time such as `10m` is refused.
const CLOCK_AHEAD_MS_MAX: u64 = 60_000;

/// Returns the archive at a place: its folder, or the directory or bucket of the backups if that has only one. `None`
/// if the place is neither.
pub(super) fn find(
    place: &Path,
    config: Option<&Path>,
    keys: &EncryptionKeys,
) -> Result<Option<Archive>, CliError> {
    let is_url = place.to_str().is_some_and(S3Config::is_url);
    let is_backup = place.extension().is_some_and(|extension| extension == "backup");
    if !(place.is_dir() || is_url && !is_backup) {
        return Ok(None);
    }
    let backups = |place: &Path| match is_url {
        true => place::bucket(&place.to_string_lossy(), config, keys),
        false => {
            Ok(BackupRepository::directory(place, Arc::new(BackupDisk::default())).with_keys(keys.clone()))
        }
    };
    let whole = if is_url { None } else { place.canonicalize().ok() };
    let whole = whole.as_deref().unwrap_or(place);
    let cluster_id = whole
        .file_name()
        .and_then(|name| Archive::cluster_of(name.to_str()?));
    if let Some((cluster_id, parent)) = cluster_id.zip(whole.parent()) {
        return Ok(Some(Archive::of(&backups(parent)?, cluster_id)));
    }
    let mut all = Archive::all(&backups(place)?).map_err(storage)?;
    if all.len() > 1 {
        let mut message = format!(
            "{} has the archives of several clusters. Name one of them:",
            place.display()
        );
        for archive in &all {
            let catalog = archive.catalog().map_err(storage)?;
            message.push_str(&format!("\n{}: {}", archive.location().display(), span(&catalog)));
        }
        return Err(CliError::Usage(message));
    }
    Ok(all.pop())
}

/// Returns the backup to restore: the given one, or one that is made from an archive. For a new data directory, it also
/// returns the warnings about tokens.
pub(super) fn backup_for(args: &RestoreArgs) -> Result<(BackupFile, Vec<String>), CliError> {
    let keys = keys::of(&args.keys, args.config.as_deref())?;
    let Some(archive) = find(&args.file, args.config.as_deref(), &keys)? else {
        if args.to_revision.is_some() || args.to.is_some() || args.history.is_some() {
            return Err(CliError::Usage(format!(
                "{} has no continuous archive, and a backup has only one state: name the directory or bucket of a \
                 cluster with backup.continuous, or its folder archive-CLUSTER",
                args.file.display()
            )));
        }
        let file = place::open(&args.file, args.config.as_deref(), &keys)?;
        let warnings = args.data_dir.as_ref().map(|_| tokens::in_backup(&file));
        return Ok((file, warnings.unwrap_or_default()));
    };
    let catalog = history(&archive, args.history)?;
    let point = point(&catalog, args)?;
    let replay = Replay::<Store>::to(&archive, &catalog, point, u64::MAX)?;
    if let (Point::Time(_), Some(end)) = (point, catalog.newest()) {
        Out::new(args.client.output).hint(&match end.index == replay.reached().0.index {
            true => format!("the archive ends with {end}, before that time"),
            false => format!("the archive continues after that time, up to {end}"),
        })?;
    }
    let file = encode(&archive, &replay)?;
    drop(replay);
    let is_earlier = args.data_dir.is_some() && point != Point::End;
    let warnings = is_earlier.then(|| tokens::since(&archive, &catalog, &file));
    Ok((file, warnings.unwrap_or_default()))
}

/// Returns the wanted history, or the only one. Nothing in an archive says which of several is the original.
fn history(archive: &Archive, wanted: Option<u64>) -> Result<Catalog, CliError> {
    let catalog = archive.catalog().map_err(storage)?;
    let mut all = archive.histories(&catalog).map_err(storage)?;
    let describe = |(number, catalog): &(u64, Catalog)| format!("history {number}: {}", span(catalog));
    let list: Vec<String> = all.iter().map(describe).collect();
    all.retain(|(number, _)| wanted.is_none_or(|wanted| wanted == *number));
    match (all.pop(), wanted) {
        (Some((_, catalog)), _) if all.is_empty() => Ok(catalog),
        (Some(_), _) => Err(CliError::Usage(format!(
            "the archive has several histories, because a copy of a node has run or a data directory went back. Choose \
             one with --history:\n{}",
            list.join("\n")
        ))),
        (None, Some(wanted)) => Err(CliError::Request {
            code: "not_found",
            message: format!("the archive has no history {wanted}. It has {}", list.join("; ")),
        }),
        (None, None) => Ok(catalog),
    }
}

fn span(catalog: &Catalog) -> String {
    let span = catalog.oldest().zip(catalog.newest());
    span.map_or("no base".to_owned(), |(oldest, newest)| {
        format!("{oldest} to {newest}")
    })
}

fn point(catalog: &Catalog, args: &RestoreArgs) -> Result<Point, CliError> {
    let now = OsClock.now();
    let ahead = catalog.newest().filter(|end| end.at > now);
    match (args.to_revision, args.to, ahead) {
        (Some(revision), ..) => Ok(Point::Revision(Revision::new(revision))),
        (None, None, _) => Ok(Point::End),
        (None, Some(When::Ago(_)), Some(end)) if end.at.since(now).get() > CLOCK_AHEAD_MS_MAX => {
            Err(CliError::Usage(format!(
                "the archive ends with {end}, but it is {} on this machine, so a length of time would leave out more \
                 than you expect: use --to-revision, or a timestamp of the cluster's clock",
                super::time(now)
            )))
        }
        (None, Some(when @ When::At(_)), Some(end)) => Ok(Point::Time(when.resolve(end.at)?)),
        (None, Some(when), _) => Ok(Point::Time(when.resolve(now)?)),
    }
}

/// Makes a backup of a replayed state, in memory.
fn encode(archive: &Archive, replay: &Replay<'_, Store>) -> Result<BackupFile, CliError> {
    let ((reached, term), view) = (replay.reached(), replay.view().without_restore());
    let header = BackupHeader {
        cluster_id: archive.cluster_id(),
        // No node has made this backup.
        node_id: NodeId::new(0),
        term,
        applied: reached.index,
        revision: reached.revision,
        created_at: reached.at,
        product: env!("CARGO_PKG_VERSION").to_owned(),
        counts: backup_counts(&view),
    };
    in_memory(&header, &view, archive.location())
}

/// Makes a backup of a view. Messages use `name` for it.
pub(super) fn in_memory(
    header: &BackupHeader,
    view: &ReadView,
    name: PathBuf,
) -> Result<BackupFile, CliError> {
    let (mut encoder, mut bytes) = BackupEncoder::start(header).map_err(storage)?;
    for chunk in Store::snapshot(view) {
        encoder.chunk(&chunk, &mut bytes).map_err(storage)?;
    }
    encoder.finish(&mut bytes);
    let bytes = bytes.into();
    BackupFile::of(Arc::new(InMemory { bytes, name })).map_err(storage)
}

/// A backup that has no file.
#[derive(Clone, Debug)]
struct InMemory {
    bytes: bytes::Bytes,
    name: PathBuf,
}

impl BackupSource for InMemory {
    fn location(&self) -> &Path {
        &self.name
    }

    fn open(&self) -> Result<Box<dyn ReadAt>, StorageError> {
        Ok(Box::new(self.clone()))
    }
}

impl ReadAt for InMemory {
    fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.bytes.len() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let rest = self.bytes.get(usize::try_from(offset).unwrap_or(usize::MAX)..);
        io::Read::read(&mut rest.unwrap_or_default(), buffer)
    }
}
