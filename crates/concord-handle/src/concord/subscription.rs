//! Durable subscriptions: named positions in the change log, from which consumers continue.

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use concord_core::command::Command;
use concord_core::ids::{Revision, Timestamp};
use concord_core::options::ReadConsistency;
use concord_core::reply::Reply;
use concord_core::subscription::SubscriptionName;
use concord_query::watch::Position;

use super::operation::Operation;
use super::read::{read_options, takes_plan};
use super::watch::Watch;
use super::watcher::{Orders, Source, WatchRequest, Watcher};
use super::write::{Write, WriteKind};
use super::{Concord, call};
use crate::answer::Answer;
use crate::error::Error;
use concord_core::options::ReadPlan;

/// # Subscriptions
impl Concord {
    /// Creates a subscription: a named position in the change log, with the keys, kinds and predicate of `what`. It
    /// starts where `what` starts.
    ///
    /// The store keeps the last acknowledged revision. A consumer that reconnects, or another one on any node,
    /// continues after it. Every change is delivered at least once.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
    /// db.create_subscription("billing", db.watch().prefix("order:")).await?;
    ///
    /// let mut events = db.consume("billing").await?;
    /// db.put("order:1", "three pears").await?;
    /// while let Some(batch) = events.next().await {
    ///     let batch = batch?;
    ///     for event in &batch.events {
    ///         println!("{} {}", event.kind.name(), event.key);
    ///     }
    ///     if batch.is_complete() && !batch.is_progress() {
    ///         db.ack("billing", batch.revision).await?;
    ///     }
    ///     # break;
    /// }
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// `already_exists`; `compacted` or `future_revision` for the start; `quota_exceeded`; those of
    /// [`Concord::watch`] for `what`, and those of [`Concord::put`].
    pub fn create_subscription(
        &self,
        name: impl AsRef<str>,
        what: Watch<'_>,
    ) -> Write<'_, CreateSubscription> {
        self.draft(CreateSubscription {
            name: name_of(name),
            what: what.into_subscription(),
        })
    }

    /// Deletes a subscription.
    ///
    /// # Errors
    ///
    /// `not_found`; otherwise those of [`Concord::put`].
    pub fn delete_subscription(&self, name: impl AsRef<str>) -> Write<'_, DeleteSubscription> {
        self.draft(DeleteSubscription { name: name_of(name) })
    }

    /// Acknowledges all changes up to `revision` (inclusive): the consumers have processed them. Returns the revision
    /// up to which the subscription is then acknowledged. A revision that is lower than the stored one changes
    /// nothing.
    ///
    /// If a consumer of this handle or of a clone has so far received only a part of `revision`, this acknowledges the
    /// revisions before it. So a program can acknowledge each batch or event before it takes the next one.
    ///
    /// # Errors
    ///
    /// `not_found`; `future_revision`; otherwise those of [`Concord::put`].
    pub fn ack(&self, name: impl AsRef<str>, revision: Revision) -> Write<'_, AckSubscription> {
        let name = name_of(name);
        let revision = match &name {
            Ok(name) => self.background().unfinished.acknowledgeable(name, revision),
            Err(_) => revision,
        };
        self.draft(AckSubscription { name, revision })
    }

    /// Moves a subscription to the current revision, or to [`Write::from_revision`]. Use this if compaction has
    /// removed changes that it still needs, or to process earlier changes again. Stop its consumers first, because
    /// they move the position too.
    ///
    /// # Errors
    ///
    /// `not_found`; `compacted` or `future_revision`; otherwise those of [`Concord::put`].
    pub fn reset_subscription(&self, name: impl AsRef<str>) -> Write<'_, ResetSubscription> {
        self.draft(ResetSubscription {
            name: name_of(name),
            from: None,
        })
    }

    /// Returns a subscription with its filter and its acknowledged position. Consistency is that of [`Concord::get`].
    ///
    /// # Errors
    ///
    /// `not_found`; otherwise those of [`Concord::get`].
    pub fn subscription(&self, name: impl AsRef<str>) -> GetSubscription<'_> {
        GetSubscription {
            concord: self,
            name: name_of(name),
            plan: self.read_plan(),
        }
    }

    /// Returns all subscriptions in the order of their names. Errors and consistency are those of [`Concord::get`].
    pub fn subscriptions(&self) -> ListSubscriptions<'_> {
        ListSubscriptions {
            concord: self,
            plan: self.read_plan(),
        }
    }

    /// Watches the changes of a subscription, starting after the acknowledged revision. Acknowledge them with
    /// [`Concord::ack`]: this does not happen automatically.
    ///
    /// Revisions without a change for the subscription need no acknowledgement. While a consumer that may acknowledge
    /// waits for changes, its node moves the position past them every five seconds.
    ///
    /// Consumers do not divide the changes among themselves. Each one receives all changes from its start, and every
    /// acknowledgement moves the same stored position. If only one consumer of a group may work at a time, use a
    /// [`Concord::lock`].
    ///
    /// # Errors
    ///
    /// `not_found`; `compacted`, with the `restart_revision` for [`Concord::reset_subscription`]; `future_revision`
    /// for a position that the cluster has not reached; otherwise those of [`Concord::watch`].
    pub fn consume(&self, name: impl AsRef<str>) -> Consume<'_> {
        Consume {
            concord: self,
            name: name_of(name),
            with_previous: false,
            progress: None,
            after: None,
            plan: self.read_plan(),
        }
    }
}

fn name_of(name: impl AsRef<str>) -> Result<SubscriptionName, Error> {
    SubscriptionName::new(name.as_ref()).map_err(|error| Error::invalid_request(error.to_string()))
}

/// The state of a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SubscriptionInfo {
    /// The name of the subscription.
    pub name: String,
    /// A description of the selected keys and kinds of changes.
    pub selector: String,
    /// The text of the predicate, if there is one.
    pub predicate: Option<String>,
    /// The revision up to which all changes are acknowledged.
    pub acked: Revision,
    /// The number of revisions since then, including those without a matching change.
    pub lag: u64,
    /// When the subscription was created, by the cluster's clock.
    pub created_at: Timestamp,
    /// When the acknowledged revision last changed.
    pub acked_at: Timestamp,
}

/// The acknowledged position of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Acked {
    /// The current revision of the cluster.
    pub revision: Revision,
    /// The acknowledged revision. Consumers continue after it.
    pub acked: Revision,
}

fn acked(reply: &Reply) -> Option<Acked> {
    let Reply::SubscriptionChanged { revision, acked } = *reply else {
        return None;
    };
    Some(Acked { revision, acked })
}

/// The options of [`Concord::create_subscription`].
#[derive(Debug)]
pub struct CreateSubscription {
    name: Result<SubscriptionName, Error>,
    what: Result<(Bytes, Option<Revision>), Error>,
}

impl WriteKind for CreateSubscription {
    type Answer = Acked;

    fn command(self) -> Result<Command, Error> {
        let (filter, after) = self.what?;
        Ok(Command::CreateSubscription {
            name: self.name?,
            filter,
            after,
        })
    }

    fn answer(reply: Reply) -> Option<Acked> {
        acked(&reply)
    }
}

/// The options of [`Concord::delete_subscription`].
#[derive(Debug)]
pub struct DeleteSubscription {
    name: Result<SubscriptionName, Error>,
}

impl WriteKind for DeleteSubscription {
    type Answer = Acked;

    fn command(self) -> Result<Command, Error> {
        Ok(Command::DeleteSubscription { name: self.name? })
    }

    fn answer(reply: Reply) -> Option<Acked> {
        acked(&reply)
    }
}

/// The options of [`Concord::ack`].
#[derive(Debug)]
pub struct AckSubscription {
    name: Result<SubscriptionName, Error>,
    revision: Revision,
}

impl WriteKind for AckSubscription {
    type Answer = Acked;

    fn command(self) -> Result<Command, Error> {
        Ok(Command::AckSubscription {
            name: self.name?,
            upto: self.revision,
        })
    }

    fn answer(reply: Reply) -> Option<Acked> {
        acked(&reply)
    }
}

/// The options of [`Concord::reset_subscription`].
#[derive(Debug)]
pub struct ResetSubscription {
    name: Result<SubscriptionName, Error>,
    from: Option<Revision>,
}

impl Write<'_, ResetSubscription> {
    /// Moves the subscription so that this revision is the next one.
    pub fn from_revision(mut self, revision: Revision) -> Self {
        self.kind.from = Some(revision);
        self
    }
}

impl WriteKind for ResetSubscription {
    type Answer = Acked;

    fn command(self) -> Result<Command, Error> {
        Ok(Command::ResetSubscription {
            name: self.name?,
            after: self.from.map(|from| Position::before(from).revision()),
        })
    }

    fn answer(reply: Reply) -> Option<Acked> {
        acked(&reply)
    }
}

/// A read of one subscription, which runs when awaited: see [`Concord::subscription`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct GetSubscription<'a> {
    concord: &'a Concord,
    name: Result<SubscriptionName, Error>,
    plan: ReadPlan,
}

impl GetSubscription<'_> {
    read_options!(plan);
    takes_plan!();
}

impl<'a> IntoFuture for GetSubscription<'a> {
    type Output = Result<Answer<SubscriptionInfo>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        call::checked(self.name, |name| {
            call::subscription(self.concord, self.plan, name)
        })
    }
}

/// A list of all subscriptions, which runs when awaited: see [`Concord::subscriptions`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct ListSubscriptions<'a> {
    concord: &'a Concord,
    plan: ReadPlan,
}

impl ListSubscriptions<'_> {
    read_options!(plan);
    takes_plan!();
}

impl<'a> IntoFuture for ListSubscriptions<'a> {
    type Output = Result<Answer<Vec<SubscriptionInfo>>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        call::subscriptions(self.concord, self.plan)
    }
}

/// A consumer, which opens when awaited: see [`Concord::consume`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct Consume<'a> {
    concord: &'a Concord,
    name: Result<SubscriptionName, Error>,
    with_previous: bool,
    progress: Option<Duration>,
    after: Option<Position>,
    plan: ReadPlan,
}

impl Consume<'_> {
    read_options!(plan);
    takes_plan!();

    /// Adds the previous record to each event.
    pub fn with_previous(mut self) -> Self {
        self.with_previous = true;
        self
    }

    /// Reports progress, as [`Watch::progress`] does.
    pub fn progress(mut self, interval: Duration) -> Self {
        self.progress = Some(interval);
        self
    }

    /// Continues after this position instead of the acknowledged one. This is for a consumer that reconnects and
    /// knows which changes it has received.
    pub fn after(mut self, position: Position) -> Self {
        self.after = Some(position);
        self
    }
}

impl<'a> IntoFuture for Consume<'a> {
    type Output = Result<Watcher, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let name = super::watch::check_progress(self.progress).and(self.name);
        call::checked(name, |name| {
            let request = WatchRequest {
                source: Source::Subscription(name),
                with_previous: self.with_previous,
                after: self.after,
                progress: self.progress,
            };
            Watcher::open(self.concord, self.plan, request, Orders::Omitted)
        })
    }
}

concord_core::wire_structs! {
    SubscriptionInfo { name, selector, predicate, acked, lag, created_at, acked_at }
}
