//! Measures reads of the archived past beside a full replay, and the rate of writes with and without the archive.
//!
//! One node runs in this process, with its archive in a directory. Every answer is compared with what was written.

use std::path::Path;
use std::time::{Duration, Instant};

use clap::Parser;
use concord_core::Store;
use concord_core::ids::{Revision, Timestamp};
use concord_core::view::Version;
use concord_handle::{Concord, Config, Error};
use concord_raft::archive::{Archive, Point, Replay};
use concord_raft::backup::BackupRepository;
use concord_raft::os::OsDisk;
use tokio::task::JoinSet;

use crate::load::seconds;
use crate::writers::{Failure, Writers, key, median, value};

/// The keys that the other writes overwrite.
const KEYS: usize = 100_000;
const CALLERS: usize = 64;
/// The callers that fill the archive.
const LOADERS: usize = 256;
/// The observed key gets one version in each stage.
const STAGES: usize = 26;
/// The stage that deletes the small prefix.
const MISTAKE: usize = 15;
/// These sort among the other keys, which are hexadecimal, so no file can be skipped for its first and last key.
const OBSERVED: &str = "7/observed";
const PREFIX: &str = "8/prod/";
const PREFIX_KEYS: u64 = 10;
const PATIENCE: Duration = Duration::from_secs(120);

/// Measures reads of the archived past beside a full replay, and what the archive costs writes.
#[derive(Clone, Debug, Parser)]
#[command(name = "concord-bench past", bin_name = "concord-bench past", version)]
pub struct PastOptions {
    /// Revisions in the archive.
    #[arg(long, default_value_t = 2_600_000)]
    pub revisions: usize,
    /// Pairs of runs that measure the rate of writes. With 0, it is not measured.
    #[arg(long, default_value_t = 5)]
    pub rounds: usize,
    /// Length of each of those runs.
    #[arg(long, default_value_t = 4.0, value_parser = seconds)]
    pub seconds: f64,
}

/// What the reads must find.
#[derive(Default)]
struct Written {
    /// The versions of the observed key.
    versions: Vec<(Revision, Timestamp)>,
    mistake: Revision,
    last: Revision,
}

/// Measures, and returns a table.
///
/// # Errors
///
/// When a request fails, or an answer is wrong.
pub async fn past(options: &PastOptions) -> Result<String, Failure> {
    let directory = tempfile::Builder::new().prefix("concord-bench-").tempdir()?;
    let db = open(directory.path(), true).await?;
    let written = fill(&db, options.revisions).await?;
    db.shutdown().await?;
    let (backups, last) = (directory.path().join("backups"), written.last);
    let (replay, sizes) = tokio::task::spawn_blocking(move || replay(&backups, last)).await??;
    let mut text = format!(
        "{last} revisions; {sizes}\n\n| first read after a start | time | of a full replay |\n| --- | --- | --- |\n\
         | full replay | {replay:.1?} | 1 |\n"
    );
    let db = open(directory.path(), true).await?;
    for (name, took) in read(&db, &written).await? {
        text += &format!(
            "| {name} | {took:.1?} | 1/{:.0} |\n",
            replay.div_duration_f64(took).floor()
        );
    }
    let (indexed, replayed) = db.node()?.past().ok_or("the archive is off")?.reads();
    text += &format!("\nreads from the index: {indexed}, by a replay: {replayed}\n");
    db.shutdown().await?;
    drop(directory);
    if options.rounds > 0 {
        text += &compare_rates(options).await?;
    }
    Ok(text)
}

async fn open(directory: &Path, has_archive: bool) -> Result<Concord, Failure> {
    let mut config = Config::at(directory.join("data"));
    (config.backup.continuous, config.backup.dir) = (has_archive, Some(directory.join("backups")));
    let db = Concord::open(config).await?;
    db.get(OBSERVED).timeout(PATIENCE).await?;
    Ok(db)
}

fn check(is_right: bool, what: &str) -> Result<(), Failure> {
    if is_right {
        Ok(())
    } else {
        Err(format!("{what} is wrong").into())
    }
}

/// Writes as fast as the node can. Memory keeps one stage, which by default is its default of 100,000 revisions.
async fn fill(db: &Concord, revisions: usize) -> Result<Written, Failure> {
    let (mut written, each) = (Written::default(), revisions.div_ceil(STAGES).max(1));
    let mut settings = db.settings().await?.into_inner();
    settings.compaction.keep_revisions = Some(each as u64);
    db.configure(settings).await?;
    for number in 0..PREFIX_KEYS {
        db.put(format!("{PREFIX}{number}"), "needed").await?;
    }
    for stage in 0..STAGES {
        let revision = db.put(OBSERVED, stage.to_string()).await?.revision;
        let time = db
            .history(OBSERVED)
            .limit(1)
            .await?
            .times
            .first()
            .copied()
            .flatten();
        written
            .versions
            .push((revision, time.ok_or("a write has no time")?));
        if stage == MISTAKE {
            let keys: Vec<_> = (0..PREFIX_KEYS)
                .map(|number| format!("{PREFIX}{number}"))
                .collect();
            written.mistake = db.delete_many(keys).await?.revision;
        }
        let mut loaders = JoinSet::new();
        for loader in 0..LOADERS {
            let db = db.clone();
            loaders.spawn(async move {
                for number in (stage * each..(stage + 1) * each).skip(loader).step_by(LOADERS) {
                    db.put(key(number % KEYS.min(each)), value(number))
                        .timeout(PATIENCE)
                        .await?;
                }
                Ok::<(), Error>(())
            });
        }
        while let Some(done) = loaders.join_next().await {
            done??;
        }
    }
    written.last = db.put("last", "write").await?.revision;
    db.node()?
        .past()
        .ok_or("the archive is off")?
        .wait_for(written.last)
        .await;
    Ok(written)
}

/// Returns the time of a replay from the first base, and the sizes of the files in words.
fn replay(backups: &Path, last: Revision) -> Result<(Duration, String), Failure> {
    let backups = BackupRepository::directory(backups, std::sync::Arc::new(OsDisk));
    let archive = Archive::all(&backups)?.pop().ok_or("there is no archive")?;
    let (began, catalog) = (Instant::now(), archive.catalog()?);
    let base = catalog.series().first().and_then(|series| series.bases.first());
    let mut replay = Replay::<Store>::of(&archive, *base.ok_or("there is no base")?, u64::MAX)?;
    replay.run_to(&catalog, Point::End)?;
    let took = began.elapsed();
    check(replay.view().revision() == last, "the end of the replay")?;
    let (mut index, mut others) = (0, 0);
    for file in std::fs::read_dir(archive.location())? {
        let file = file?;
        let is_index = file.path().extension().is_some_and(|ending| ending == "index");
        *(if is_index { &mut index } else { &mut others }) += file.metadata().map_or(0, |it| it.len());
    }
    let files = catalog.index_files().count();
    Ok((
        took,
        format!(
            "bases and parts {} MiB, index {} MiB in {files} files",
            others >> 20,
            index >> 20
        ),
    ))
}

async fn read(db: &Concord, written: &Written) -> Result<Vec<(&'static str, Duration)>, Failure> {
    let (mut times, mut began) = (Vec::new(), Instant::now());
    let mut done = |name: &'static str, is_right: bool| {
        times.push((name, std::mem::replace(&mut began, Instant::now()).elapsed()));
        check(is_right, name)
    };

    let history = db
        .history(OBSERVED)
        .ascending()
        .timeout(PATIENCE)
        .await?
        .into_inner();
    let found = history
        .versions
        .iter()
        .zip(&history.times)
        .map(|(version, time)| match version {
            Version::Record(record) => Some((
                record.text()?.parse::<usize>().ok()?,
                (record.mod_revision, (*time)?),
            )),
            Version::Removed { .. } => None,
        });
    done(
        "history of one key",
        found.eq(written.versions.iter().copied().enumerate().map(Some)),
    )?;

    let (_, time) = *written.versions.get(MISTAKE).ok_or("a stage is missing")?;
    let stage = written.versions.iter().rposition(|(_, at)| *at <= time);
    let revision = db.revision_at(time).timeout(PATIENCE).await?;
    let found = db.get(OBSERVED).revision(revision).timeout(PATIENCE).await?;
    done(
        "read at a time",
        found
            .as_ref()
            .and_then(|entry| entry.text()?.parse::<usize>().ok())
            == stage,
    )?;

    let (mut next, mut found) = (Some(written.last.next()), None);
    while let Some(before) = next.filter(|_| found.is_none()) {
        let mut page = db
            .changes(PREFIX)
            .before(before)
            .limit(1)
            .timeout(PATIENCE)
            .await?
            .into_inner();
        (next, found) = (
            page.next,
            page.revisions.pop().map(|it| (it.revision, it.counts.total())),
        );
    }
    done(
        "last change of a small prefix",
        found == Some((written.mistake, PREFIX_KEYS)),
    )?;

    let plan = db.revert(written.mistake).dry_run().timeout(PATIENCE).await?;
    done("preview of its revert", plan.counts.total() == PREFIX_KEYS)?;

    let before = Revision::new(written.mistake.get() - 1);
    let plan = db.rollback(PREFIX, before).dry_run().timeout(PATIENCE).await?;
    done("preview of its rollback", plan.counts.total() == PREFIX_KEYS)?;
    Ok(times)
}

async fn compare_rates(options: &PastOptions) -> Result<String, Failure> {
    let (mut with, mut without) = (Vec::new(), Vec::new());
    for round in 0..options.rounds {
        // The order alternates, so that a machine that gets slower favours neither.
        for is_on in [round % 2 == 0, round % 2 == 1] {
            let rate = rate(Duration::from_secs_f64(options.seconds), is_on).await?;
            if is_on { &mut with } else { &mut without }.push(rate);
        }
    }
    let ratios: Vec<f64> = with
        .iter()
        .zip(&without)
        .map(|(with, without)| with / without)
        .collect();
    Ok(format!(
        "{CALLERS} writers: {:.0} writes/s without the archive, {:.0} with it; median ratio {:.3} of {ratios:.2?}\n",
        median(without),
        median(with),
        median(ratios.clone()),
    ))
}

/// Returns the rate of writes to a new node. Checks that the index has kept up with them.
async fn rate(length: Duration, has_archive: bool) -> Result<f64, Failure> {
    let directory = tempfile::Builder::new().prefix("concord-bench-").tempdir()?;
    let db = open(directory.path(), has_archive).await?;
    let first = db.put(OBSERVED, "first").await?.revision;
    db.delete(OBSERVED).await?;
    let writers = Writers::start(&db, KEYS, CALLERS);
    writers.rate(length / 2).await;
    let rate = writers.rate(length).await;
    writers.end().await?;
    if let Some(past) = db.node()?.past() {
        let found = db.get(OBSERVED).revision(first).timeout(PATIENCE).await?;
        check(
            found.is_some() && past.reads().1 == 0,
            "the index after writes at full speed",
        )?;
    }
    db.shutdown().await?;
    Ok(rate)
}
