//! `concord backup verify` and `concord backup restore` for a continuous archive. They read its files themselves.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_core::Store;
use concord_core::ids::{NodeId, Revision};
use concord_core::machine::Machine as _;
use concord_kv::config::S3Config;
use concord_kv::interface::{backup_counts, storage_in_words};
use concord_raft::StorageError;
use concord_raft::archive::{Archive, Mark, Point, Replay};
use concord_raft::backup::{BackupEncoder, BackupFile, BackupHeader, BackupRepository, BackupSource};
use concord_raft::os::{OsClock, OsDisk};
use concord_raft::ports::{Clock as _, ReadAt};
use serde_json::json;

use super::{place, storage};
use crate::args::{Output, RestoreArgs};
use crate::error::CliError;
use crate::output::Out;

/// Returns the archive at a place: its folder, or the directory or bucket of the backups if that has only one. `None`
/// if the place is neither.
pub(super) fn find(place: &Path, config: Option<&Path>) -> Result<Option<Archive>, CliError> {
    let is_url = place.to_str().is_some_and(S3Config::is_url);
    let is_backup = place.extension().is_some_and(|extension| extension == "backup");
    if !(place.is_dir() || is_url && !is_backup) {
        return Ok(None);
    }
    let backups = |place: &Path| match is_url {
        true => place::bucket(&place.to_string_lossy(), config),
        false => Ok(BackupRepository::directory(place, Arc::new(OsDisk))),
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
        let folders: Vec<_> = all
            .iter()
            .map(|archive| archive.location().display().to_string())
            .collect();
        return Err(CliError::Usage(format!(
            "{} has the archives of several clusters. Name one of them: {}",
            place.display(),
            folders.join(", ")
        )));
    }
    Ok(all.pop())
}

/// Returns the backup to restore: the given one, or one that is made from an archive.
pub(super) fn backup_for(args: &RestoreArgs) -> Result<BackupFile, CliError> {
    let point = match (args.to_revision, args.to) {
        (Some(revision), _) => Point::Revision(Revision::new(revision)),
        (None, Some(when)) => Point::Time(when.resolve(OsClock.now())?),
        (None, None) => Point::End,
    };
    match find(&args.file, args.config.as_deref())? {
        Some(archive) => rebuild(&archive, point, args),
        None if point == Point::End && args.history.is_none() => {
            place::open(&args.file, args.config.as_deref())
        }
        None => Err(CliError::Usage(format!(
            "{} has no continuous archive, and a backup has only one state: name the directory or bucket of a cluster \
             with backup.continuous, or its folder archive-CLUSTER",
            args.file.display()
        ))),
    }
}

/// Makes a backup of the state at a point, in memory.
fn rebuild(archive: &Archive, point: Point, args: &RestoreArgs) -> Result<BackupFile, CliError> {
    let mut catalog = archive.catalog().map_err(storage)?;
    if let Some(history) = args.history {
        if !catalog.series().iter().any(|series| series.id.history == history) {
            let message = format!("the archive has no history {history}: `concord backup verify` lists them");
            return Err(CliError::Request {
                code: "not_found",
                message,
            });
        }
        catalog = catalog.of_history(history);
    }
    let replay = Replay::<Store>::to(archive, &catalog, point, u64::MAX)?;
    let ((reached, term), view) = (replay.reached(), replay.view().without_restore());
    if matches!(point, Point::Time(_)) && catalog.newest().is_some_and(|end| end.index == reached.index) {
        Out::new(args.client.output).hint(&format!("the archive ends with {reached}, before that time"))?;
    }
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
    let (mut encoder, mut bytes) = BackupEncoder::start(&header).map_err(storage)?;
    for chunk in Store::snapshot(&view) {
        encoder.chunk(&chunk, &mut bytes).map_err(storage)?;
    }
    encoder.finish(&mut bytes);
    let (bytes, name) = (bytes.into(), archive.location());
    BackupFile::of(Arc::new(InMemory { bytes, name })).map_err(storage)
}

/// Reads all files of an archive, and prints what it can restore. Fails if a file is damaged or missing.
pub(super) fn verify(archive: &Archive, output: Output) -> Result<(), CliError> {
    let verified = archive.verify().map_err(storage)?;
    let catalog = verified.catalog;
    catalog.start_for(Point::End)?;
    let damaged: Vec<String> = verified.damaged.iter().map(storage_in_words).collect();
    let (gaps, missing, location) = (catalog.gaps(), catalog.missing(), archive.location());
    let series = catalog.series().iter();
    let spans = series.filter_map(|series| Some((series.id.history, series.bases.first()?.mark, series.end)));
    let mut out = Out::new(output);
    if output == Output::Json {
        let state = |mark: Mark| json!({ "revision": mark.revision.get(), "at": mark.at.get() });
        let spans = spans.map(|(history, first, end)| {
            json!({ "history": history, "oldest": state(first), "newest": state(end) })
        });
        out.json(&json!({
            "location": location.to_string_lossy(),
            "cluster_id": format!("{:032x}", archive.cluster_id()),
            "files": catalog.files(),
            "series": spans.collect::<Vec<_>>(),
            "gaps": gaps,
            "missing": missing,
            "damaged": damaged,
        }))?;
    } else {
        out.line(format!(
            "{} is an archive of {} files",
            location.display(),
            catalog.files()
        ))?;
        for (history, first, end) in spans {
            out.line(format!("history {history}: {first} to {end}"))?;
        }
        for (kind, findings) in [("gap", &gaps), ("missing", &missing), ("damaged", &damaged)] {
            findings
                .iter()
                .try_for_each(|finding| out.line(format!("{kind}: {finding}")))?;
        }
    }
    out.flush()?;
    match damaged.into_iter().chain(missing).next() {
        Some(message) => Err(CliError::Request {
            code: "corrupt",
            message,
        }),
        None => Ok(()),
    }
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
