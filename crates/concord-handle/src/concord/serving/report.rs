//! The answers of the HTTP interface that only a node can make, as JSON. Applications do not need this module.
//!
//! The owner of a shared directory may have no HTTP. So these answers are made here, for the routes of a server and for
//! the command line and the console of a guest. JSON lets them gain fields, which a row of the table of calls cannot.

mod backups;
mod browse;
mod health;
mod holders;
mod restore;
mod status;

use bytes::Bytes;
use concord_auth::Read;
use concord_core::ids::{LeaseId, Revision};
use concord_core::options::{REQUEST_TIMEOUT_MAX, ReadConsistency, ReadPlan};
use concord_core::wire::{Input, Wire as _};
use concord_node::backup::{KeepBackups, RestoreOptions, RestoredPolicy};
use concord_node::{LocalNode, room};
use concord_remote::Effect;
use futures::future::FutureExt as _;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use serde_json::value::RawValue;

pub use self::backups::{BackupBody, BackupsAnswer, CleanUpAnswer, RemovedAnswer, VerifiedAnswer};
pub use self::browse::{BrowseAnswer, BrowseRequest};
pub use self::health::{ClusterHealth, ComparedCluster};
pub use self::holders::{HOLDERS_MAX, LeaseHolder, NameBody, NamesAnswer, all_keys, name_of};
pub use self::restore::{ProgressAnswer, RestoredAnswer};
pub use self::status::{MembersAnswer, SizeBody, StatusAnswer, VotersAnswer};
use super::local::Local;
use super::local::serve::malformed;
use crate::concord::call::{self, REPORT};
use crate::concord::remote::decode;
use crate::concord::{Answered, Concord, by_backend};
use crate::error::{Error, ErrorKind};
use crate::recipe_name::Kind;

/// What a node is asked for. A number on the wire never changes its meaning.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the routes describe them")]
pub enum Report {
    Status,
    Members,
    Voters,
    Size,
    Health,
    Browse(BrowseRequest),
    /// `page` is the prefix, and the name after which the page begins.
    Held {
        is_election: bool,
        page: (String, Option<String>),
        limit: usize,
    },
    Holders(Vec<LeaseId>),
    Backups,
    CreateBackup(ReadConsistency),
    VerifyBackup(String),
    RemoveBackup(String),
    CleanUpBackups {
        count: Option<usize>,
        days: Option<u64>,
        dry_run: bool,
    },
    /// No JSON: the name and the revision of a new backup, then its pieces, then an empty one.
    StreamBackup(ReadConsistency),
    /// `name` is that of a backup of the node, or of the upload of a guest.
    Restore {
        name: String,
        is_upload: bool,
        policy: RestoredPolicy,
        other_cluster: bool,
        dry_run: bool,
    },
    RestoreProgress,
}

concord_core::wire_structs! {
    BrowseRequest { prefix, separators, search, in_values, limit, cursor }
}

concord_core::wire_enums! {
    Report {
        0 Status, 1 Members, 2 Voters, 3 Size, 4 Health, 5 Browse(request), 6 Held { is_election, page, limit },
        7 Holders(leases), 8 Backups, 9 CreateBackup(consistency), 10 VerifyBackup(name), 11 RemoveBackup(name),
        12 CleanUpBackups { count, days, dry_run }, 13 StreamBackup(consistency),
        14 Restore { name, is_upload, policy, other_cluster, dry_run }, 15 RestoreProgress
    }
}

/// JSON, and the revision that it shows.
type Reported = (Box<RawValue>, Option<Revision>);
type Pieces = BoxStream<'static, Result<Bytes, Error>>;

fn json(answer: &impl serde::Serialize, revision: Option<Revision>) -> Result<Reported, Error> {
    Ok((
        serde_json::value::to_raw_value(answer).map_err(unreadable)?,
        revision,
    ))
}

fn unreadable(error: serde_json::Error) -> Error {
    Error::new(
        ErrorKind::Corrupt,
        format!("the report is not valid JSON: {error}"),
    )
}

/// Celery's producers leave room for its workers. So the right to read its keys also shows how full the store is.
fn size(node: &LocalNode) -> Result<SizeBody, Error> {
    let (service, caller) = (node.service(), node.caller());
    let of_celery = Read::Get(b"@celery:size");
    let is_celery = !service.permits(caller, &Read::Status) && service.permits(caller, &of_celery);
    let read = if is_celery { of_celery } else { Read::Status };
    let seen = service.view_now(caller, &read)?;
    Ok(SizeBody::from(seen.view().statistics().size))
}

impl Report {
    fn encode(self, plan: ReadPlan) -> Bytes {
        let plan = (plan.consistency, (plan.min_revision, plan.max_staleness));
        call::encoded(&(REPORT, (plan, self)))
    }

    async fn make(self, node: &LocalNode, plan: ReadPlan) -> Result<Reported, Error> {
        let backups = concord_node::backup::Backups::of(Some(node));
        match self {
            Self::Status => status::status(node).and_then(|it| json(&it, Some(Revision::new(it.revision)))),
            Self::Members => json(&MembersAnswer::of(&node.status()?), None),
            Self::Voters => json(&VotersAnswer::of(&node.status()?), None),
            Self::Size => json(&size(node)?, None),
            Self::Health => json(
                &health::answer(node.health().await?),
                Some(node.service().revision()),
            ),
            Self::Browse(request) => browse::browse(node, request, plan).await,
            Self::Held {
                is_election,
                page,
                limit,
            } => {
                let kind = if is_election { Kind::Election } else { Kind::Lock };
                holders::names(node, kind, (page.0, page.1, limit), plan).await
            }
            Self::Holders(leases) => holders::of_leases(node, &leases, plan).await,
            Self::Backups => {
                let key_id = node.service().backups().key_id();
                json(&backups::list(&backups, key_id).await?, None)
            }
            Self::CreateBackup(consistency) => {
                let (made, removed) = backups.consistency(consistency).create_and_prune().await?;
                let revision = made.revision;
                let mut body = BackupBody::from(made);
                body.removed = removed;
                json(&body, Some(revision))
            }
            Self::VerifyBackup(name) => json(&backups::verify(&backups, &name).await?, None),
            Self::RemoveBackup(name) => json(&backups::remove(&backups, name).await?, None),
            Self::CleanUpBackups { count, days, dry_run } => json(
                &backups::clean_up(&backups, KeepBackups { count, days }, dry_run).await?,
                None,
            ),
            Self::Restore {
                name,
                is_upload,
                policy,
                other_cluster,
                dry_run,
            } => {
                let options = RestoreOptions {
                    policy,
                    other_cluster,
                };
                let restored = restore::restore(node, (&name, is_upload), options, dry_run)
                    .boxed()
                    .await?;
                json(&restored, Some(restored.revision()))
            }
            Self::RestoreProgress => json(&restore::progress(&backups).await?, None),
            Self::StreamBackup(_) => Err(Error::invalid_request("a backup is a stream, not JSON")),
        }
    }
}

/// For interfaces.
#[doc(hidden)]
impl Concord {
    /// Returns a report of the node, and the revision that it shows. Boxed, so that it is compiled only in this crate.
    pub fn report(
        &self,
        report: Report,
        plan: Option<ReadPlan>,
    ) -> futures::future::BoxFuture<'_, Result<Reported, Error>> {
        let plan = plan.unwrap_or_else(|| self.read_plan());
        Box::pin(async move {
            let remote = by_backend!(self.answering(), local => return report.make(local, plan).await, remote => remote);
            let (effect, timeout) = match report {
                // Their time depends on the number and the size of the backups.
                Report::Backups | Report::VerifyBackup(_) => (Effect::Reads, REQUEST_TIMEOUT_MAX),
                Report::CreateBackup(_)
                | Report::RemoveBackup(_)
                | Report::CleanUpBackups { .. }
                | Report::Restore { .. } => (Effect::Writes, REQUEST_TIMEOUT_MAX),
                Report::Status
                | Report::Members
                | Report::Voters
                | Report::Size
                | Report::Health
                | Report::Browse(_)
                | Report::Held { .. }
                | Report::Holders(_)
                | Report::RestoreProgress
                | Report::StreamBackup(_) => (Effect::Reads, plan.timeout),
            };
            let answer = remote.calls.call(report.encode(plan), effect, timeout).await?;
            let (text, revision) = decode(&answer, effect)?;
            Ok((RawValue::from_string(text).map_err(unreadable)?, revision))
        })
    }

    /// Returns what the caller may know about the holders of up to [`HOLDERS_MAX`] leases.
    pub async fn lease_holders(
        &self,
        leases: Vec<LeaseId>,
        plan: ReadPlan,
    ) -> Result<Vec<Option<LeaseHolder>>, Error> {
        let (holders, _) = self.report(Report::Holders(leases), Some(plan)).await?;
        serde_json::from_str(holders.get()).map_err(unreadable)
    }

    /// Returns the name, the revision and the pieces of a new backup. The stream has an error if it is incomplete.
    pub async fn stream_backup(
        &self,
        consistency: ReadConsistency,
    ) -> Result<(String, Revision, Pieces), Error> {
        let remote =
            by_backend!(self.answering(), local => return backup(local, consistency).await, remote => remote);
        let (call, timeout) = (
            Report::StreamBackup(consistency).encode(self.read_plan()),
            self.request_timeout(),
        );
        let (first, answers) = remote.calls.open(call, timeout).await?;
        let (name, revision) = decode(&first, Effect::Reads)?;
        let pieces = stream::try_unfold(answers, move |mut answers| async move {
            let piece = answers.next(timeout).await?;
            Ok((!piece.is_empty()).then_some((piece, answers)))
        });
        Ok((name, revision, pieces.boxed()))
    }
}

async fn backup(node: &LocalNode, consistency: ReadConsistency) -> Result<(String, Revision, Pieces), Error> {
    let backups = concord_node::backup::Backups::of(Some(node));
    let made = backups.consistency(consistency).stream().await?;
    let (name, revision) = (made.name.clone(), made.revision);
    let pieces = stream::unfold(made, |mut made| async move { Some((made.next().await?, made)) });
    Ok((name, revision, pieces.boxed()))
}

/// Answers the call of a remote handle.
pub(in crate::concord) async fn serve(local: Local, mut input: Input<'_>) -> Result<Answered, Error> {
    let plan = local.read_plan_from(&mut input).map_err(malformed)?;
    let report = Report::read(&mut input).map_err(malformed)?;
    input.end().map_err(malformed)?;
    if let Report::StreamBackup(consistency) = report {
        let (name, revision, pieces) = backup(&local, consistency).await?;
        let pieces = pieces.try_filter(|piece| std::future::ready(!piece.is_empty()));
        let pieces = pieces
            .map_ok(room::counted)
            .chain(stream::iter([Ok(Bytes::new())]));
        return Ok(Answered {
            first: (name, revision).to_wire(),
            more: Some(pieces.boxed()),
        });
    }
    let (text, revision) = report.make(&local, plan).await?;
    Ok(Answered {
        first: (text.get().to_owned(), revision).to_wire(),
        more: None,
    })
}
