//! Opens watches on the node, and reads subscriptions from its view.

use concord_auth::Read;
use concord_core::error::CURRENT_REVISION;
use concord_core::expr::TimeCheck;
use concord_core::ids::Revision;
use concord_core::options::{ReadConsistency, ReadPlan};
use concord_core::subscription::{Subscription, SubscriptionName};
use concord_core::view::ReadView;
use concord_node::not_found::Named;
use concord_node::service::AuthorizedView;
use concord_node::watch::{Plan, Watched, behind};
use concord_query::watch::{self, Filter, Position};

use super::consumer::{Consumer, LocalWatcher};
use super::progress::ProgressCheck;
use super::{Local, Reading};
use crate::concord::SubscriptionInfo;
use crate::concord::watcher::{Source, WatchRequest};
use crate::error::{Error, ErrorKind};

impl Local {
    pub(in crate::concord) async fn watch(
        &self,
        plan: ReadPlan,
        request: WatchRequest,
    ) -> Result<LocalWatcher, Error> {
        let mut consumer = None;
        let (seen, filter, after, is_whole) = match request.source {
            Source::Keys {
                filter,
                is_whole,
                waits_for_start,
            } => {
                let watched = Watched::new(&filter.selector, is_whole);
                let consistency = match request.after {
                    // A known start needs a current view only if this node has not applied it yet.
                    Some(_) => ReadConsistency::Eventual,
                    None => plan.consistency,
                };
                let first = ReadPlan { consistency, ..plan };
                let mut seen = self.view(&watched, |watched| watched.read(), &first).await?;
                if let Some(after) = request.after
                    && !waits_for_start
                {
                    seen = reached(self, after, seen, (&watched, |watched| watched.read()), &plan).await?;
                }
                (seen, filter, request.after, is_whole)
            }
            Source::Subscription(name) => {
                // Only callers that may read subscriptions learn what this one selects.
                let seen = self.view((), |()| Read::Subscriptions, &plan).await?;
                let subscription = found(seen.view(), &name)?;
                let after = request.after.unwrap_or(Position::behind(subscription.acked));
                let seen = reached(self, after, seen, ((), |()| Read::Subscriptions), &plan).await?;
                let filter = filter_of(&subscription)?;
                let watched = Watched::new(&filter.selector, false);
                self.service()
                    .record_read(self.caller(), &watched.read(), seen.view().revision())?;
                consumer = Consumer::new(self, &seen, (subscription, filter.clone()), after);
                (seen, filter, Some(after), false)
            }
        };
        let after = match after {
            Some(after) if after.revision() > seen.view().revision() => after,
            Some(after) => {
                watch::check(seen.view(), after).map_err(|error| behind(after, error))?;
                after
            }
            None => Position::behind(seen.view().revision()),
        };
        let needs_cluster = request.progress.is_some() && plan.consistency != ReadConsistency::Eventual;
        let progress = needs_cluster.then(|| Box::new(ProgressCheck::new(self)));
        let plan = Plan {
            filter,
            with_previous: request.with_previous,
            after,
            progress: request.progress,
            is_whole,
        };
        let watcher = self.service().watch(&seen, self.caller().clone(), plan)?;
        Ok(LocalWatcher::new(watcher, consumer, progress))
    }

    pub(in crate::concord) fn subscription(
        &self,
        plan: ReadPlan,
        name: SubscriptionName,
    ) -> Reading<'_, SubscriptionInfo> {
        self.read(
            name,
            |_| Read::Subscriptions,
            plan,
            |name, seen| {
                let view = seen.view();
                SubscriptionInfo::new(&found(view, &name)?, view.revision())
            },
        )
    }

    pub(in crate::concord) fn subscriptions(&self, plan: ReadPlan) -> Reading<'_, Vec<SubscriptionInfo>> {
        self.read(
            (),
            |()| Read::ListSubscriptions,
            plan,
            |(), seen| {
                let view = seen.view();
                let shown = |subscription| SubscriptionInfo::new(&subscription, view.revision());
                view.subscriptions().map(shown).collect()
            },
        )
    }
}

/// Checks that the cluster has reached the position where a watch continues, and returns a view that contains it. If
/// this node has not applied that revision yet, it asks the leader for the current one and catches up first.
async fn reached<S: Send>(
    local: &Local,
    after: Position,
    seen: AuthorizedView,
    (subject, request): (S, fn(&S) -> Read<'_>),
    plan: &ReadPlan,
) -> Result<AuthorizedView, Error> {
    if after.revision() <= seen.view().revision() {
        return Ok(seen);
    }
    let consistency = match plan.consistency {
        ReadConsistency::Eventual => ReadConsistency::Leader,
        fresh @ (ReadConsistency::Leader | ReadConsistency::Strong) => fresh,
    };
    let fresh = ReadPlan { consistency, ..*plan };
    let seen = local.view(subject, request, &fresh).await?;
    let current = seen.view().revision();
    if after.revision() <= current {
        return Ok(seen);
    }
    let message = format!(
        "the cluster is at revision {current} and has not reached position {after}: it was restored or is \
         another cluster; read the current state, then watch the changes after its revision"
    );
    Err(Error::new(ErrorKind::FutureRevision, message)
        .with(CURRENT_REVISION, current.get())
        .with("position", after.to_string())
        .at_revision(current))
}

fn found(view: &ReadView, name: &SubscriptionName) -> Result<Subscription, Error> {
    let found = view.subscription(name);
    found.ok_or_else(|| Named::Subscription(name.as_str().to_owned()).not_found())
}

fn filter_of(subscription: &Subscription) -> Result<Filter, Error> {
    Filter::from_bytes(&subscription.filter)
        .map_err(|error| Error::new(ErrorKind::Unsupported, error.to_string()))
}

impl SubscriptionInfo {
    fn new(subscription: &Subscription, now: Revision) -> Result<Self, Error> {
        let filter = filter_of(subscription)?;
        let unmarked = filter.time_check().map(TimeCheck::into_predicate);
        Ok(Self {
            name: subscription.name.to_string(),
            selector: filter.selector.to_string(),
            predicate: unmarked.or(filter.predicate).as_ref().map(ToString::to_string),
            acked: subscription.acked,
            lag: now.get().saturating_sub(subscription.acked.get()),
            created_at: subscription.created_at,
            acked_at: subscription.acked_at,
        })
    }
}
