//! Turns the flags that many commands share into options of the handle's builders.

use std::time::Duration;

use concord_core::limits::SCAN_PAGE_RECORDS_MAX;
use concord_kv::interface::{ReadPlan, random};
use concord_kv::lease::LeaseId;
use concord_kv::read::ReadConsistency;
use concord_kv::undo::When;
use concord_kv::write::Write;
use concord_kv::{Concord, Error, Revision};
use concord_value::JsonDocument;

use crate::args::{
    Command, Consistency, GetArgs, IdempotencyArgs, IndexCommand, LevelArgs, LookupArgs, ParamArgs, ReadArgs,
    ScanArgs,
};
use crate::error::CliError;
use crate::output::{Out, note};

/// Sets an option of a builder only if its flag is given.
pub(super) trait Given: Sized {
    fn given<T>(self, value: Option<T>, set: impl FnOnce(Self, T) -> Self) -> Self {
        match value {
            Some(value) => set(self, value),
            None => self,
        }
    }

    fn flag(self, is_given: bool, set: impl FnOnce(Self) -> Self) -> Self {
        if is_given { set(self) } else { self }
    }

    /// Binds each parameter with the `bind` of the builder.
    fn params<'p>(self, args: &'p ParamArgs, bind: impl Fn(Self, &'p str, JsonDocument<'p>) -> Self) -> Self {
        args.all().fold(self, |builder, (name, value)| {
            bind(builder, name, JsonDocument(value))
        })
    }
}

impl<B> Given for B {}

impl IdempotencyArgs {
    pub(super) fn of<'a, K>(&self, write: Write<'a, K>) -> Write<'a, K> {
        match &self.idempotency_key {
            Some(key) => write.idempotency_key(key),
            None => once(write),
        }
    }
}

/// Gives a write a random idempotency key. Without one, the handle first asks for a position of the log, which a
/// process with a single write cannot use again.
pub(super) fn once<K>(write: Write<'_, K>) -> Write<'_, K> {
    let key = random::<16>().map(|bytes| format!("{:032x}", u128::from_le_bytes(*bytes)));
    write.given(key.ok(), Write::idempotency_key)
}

impl From<Consistency> for ReadConsistency {
    fn from(consistency: Consistency) -> Self {
        match consistency {
            Consistency::Strong => Self::Strong,
            Consistency::Leader => Self::Leader,
            Consistency::Eventual => Self::Eventual,
        }
    }
}

impl LevelArgs {
    /// Returns the options of the read.
    pub(super) fn plan(&self, db: &Concord) -> ReadPlan {
        let default = self
            .max_staleness
            .map_or(Consistency::Leader, |_| Consistency::Eventual);
        ReadPlan {
            consistency: self.consistency.unwrap_or(default).into(),
            max_staleness: self.max_staleness,
            min_revision: None,
            timeout: db.request_timeout(),
        }
    }
}

/// Says how old the answer to an `eventual` read is, if its node is not up to date.
pub(super) async fn note_staleness(db: &Concord, plan: ReadPlan) {
    /// A node of a working cluster stays below this age.
    const USUAL_MAX: Duration = Duration::from_secs(3);
    if plan.consistency == ReadConsistency::Eventual
        && let Ok(staleness) = db.staleness().await
        && staleness > USUAL_MAX
    {
        let seconds = staleness.as_secs();
        note(&format!(
            "the node was last up to date {seconds} s ago, so this answer may be that old"
        ));
    }
}

/// Explains why a prefix that looks like a glob selects nothing.
pub(super) fn note_star(prefix: Option<&str>) {
    if prefix.is_some_and(|prefix| prefix.ends_with('*')) {
        note("a prefix is no pattern, so its `*` matches only itself: leave the `*` out");
    }
}

impl ReadArgs {
    pub(super) fn plan(&self, db: &Concord) -> Result<ReadPlan, Error> {
        let level = LevelArgs {
            consistency: self.consistency,
            max_staleness: self.max_staleness,
        };
        Ok(ReadPlan {
            min_revision: revision("--min-revision", self.min_revision)?,
            ..level.plan(db)
        })
    }

    /// Returns the revision to read at. A cursor contains that of its first page, so a later page names none.
    pub(super) fn at(&self, cursor: Option<&str>) -> Result<Option<Revision>, Error> {
        revision("--revision", self.revision.filter(|_| cursor.is_none()))
    }
}

fn positive(name: &str, number: u64) -> Result<u64, Error> {
    match number {
        0 => Err(Error::invalid_request(format!("{name} must be 1 or more"))),
        _ => Ok(number),
    }
}

pub(super) fn revision(flag: &str, number: Option<u64>) -> Result<Option<Revision>, Error> {
    number
        .map(|number| positive(flag, number).map(Revision::new))
        .transpose()
}

/// Returns the revision that `--revision` or `--at` names.
pub(crate) async fn revision_at(
    db: &Concord,
    number: Option<u64>,
    at: Option<When>,
) -> Result<Option<Revision>, Error> {
    match at {
        Some(when) => db.revision_at(when).await.map(Some),
        None => revision("--revision", number),
    }
}

/// Replaces the `--at` of a read by its revision, once for all pages.
pub(crate) async fn resolve_time(db: &Concord, command: &mut Command) -> Result<(), Error> {
    let read = if let Command::Get(GetArgs { read, .. })
    | Command::Scan(ScanArgs { read, .. })
    | Command::Index(IndexCommand::Lookup(LookupArgs { read, .. })) = command
    {
        read
    } else if let Command::Query(args) = command {
        &mut args.read
    } else {
        return Ok(());
    };
    if let Some(when) = read.at {
        read.revision = Some(db.revision_at(when).plan(read.plan(db)?).await?.get());
    }
    Ok(())
}

pub(super) fn lease_id(id: u64) -> Result<LeaseId, Error> {
    positive("the id of a lease", id).map(LeaseId::new)
}

pub(super) fn ttl(text: Option<&str>) -> Result<Option<Duration>, Error> {
    text.map(concord_http::json::ttl_text).transpose()
}

/// Returns the size of a page.
pub(super) fn limit(asked: Option<u32>, default: usize) -> Result<usize, Error> {
    match asked.map_or(Ok(default), usize::try_from) {
        Ok(limit @ 1..=SCAN_PAGE_RECORDS_MAX) => Ok(limit),
        _ => Err(Error::invalid_request(format!(
            "--limit must be 1 to {SCAN_PAGE_RECORDS_MAX}"
        ))),
    }
}

/// Returns whether a listing prints every page: unless an option asks for a single one, and `--all` is not given.
pub(super) const fn is_whole(all: bool, limit: Option<u32>, cursor: Option<&str>) -> bool {
    all || (limit.is_none() && cursor.is_none())
}

/// Prints the page at `cursor`, and with `all` also the pages after it. `page` prints one, and returns the cursor of
/// the next.
pub(super) async fn pages(
    out: &mut Out,
    mut cursor: Option<String>,
    all: bool,
    mut page: impl AsyncFnMut(&mut Out, Option<&str>) -> Result<Option<String>, CliError>,
) -> Result<(), CliError> {
    loop {
        match page(out, cursor.as_deref()).await? {
            next @ Some(_) if next == cursor => {
                return Err(CliError::request(
                    "garbled_answer",
                    "the node returned the same cursor again",
                ));
            }
            next @ Some(_) if all => cursor = next,
            Some(next) if !out.is_json() => return out.hint(&format!("more: --cursor {next}")),
            Some(_) => {
                out.flush()?;
                crate::output::note_on_terminal(
                    "this is one page, and more follow: add --all for all of them",
                );
                return Ok(());
            }
            None => return Ok(()),
        }
    }
}
