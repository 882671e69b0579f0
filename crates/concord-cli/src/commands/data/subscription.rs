//! Commands for durable subscriptions.

use concord_http::json::SubscriptionBody;
use concord_kv::subscription::{Consume, ResetSubscription, SubscriptionInfo};
use concord_kv::write::Write;
use concord_kv::{Concord, Revision};
use serde_json::json;

use super::watch::{print, selected};
use crate::args::{ClientArgs, ConsumeArgs, SubscriptionCommand};
use crate::commands::options::{self, Given as _, once};
use crate::error::CliError;
use crate::output::{self, Out, cell};
use crate::session::Session;

/// `concord subscription ...`
pub(crate) async fn run(
    Session { db, out, .. }: &mut Session,
    command: &SubscriptionCommand,
) -> Result<(), CliError> {
    let done = match command {
        SubscriptionCommand::Consume(args) if args.limit == Some(0) => return Ok(()),
        SubscriptionCommand::Consume(args) => return consume(db, out, args).await,
        SubscriptionCommand::List(_) => return list(out, &db.subscriptions().await?),
        SubscriptionCommand::Show(args) => return show(out, &db.subscription(&args.name).await?.data),
        SubscriptionCommand::Create(args) => {
            let what = selected(
                db,
                &args.selection,
                args.only_where.as_deref(),
                args.from_revision,
            )?;
            once(db.create_subscription(&args.name, what)).await?
        }
        SubscriptionCommand::Delete(args) => once(db.delete_subscription(&args.name)).await?,
        SubscriptionCommand::Ack { name, revision, .. } => db.ack(name, Revision::new(*revision)).await?,
        SubscriptionCommand::Reset {
            name, from_revision, ..
        } => {
            let from = options::revision("--from-revision", *from_revision)?;
            once(
                db.reset_subscription(name)
                    .given(from, Write::<ResetSubscription>::from_revision),
            )
            .await?
        }
    };
    let answer = json!({ "revision": done.revision.get(), "acked": done.acked.get() });
    out.answer(&answer, format!("acknowledged up to revision {}", done.acked))
}

fn list(out: &mut Out, all: &[SubscriptionInfo]) -> Result<(), CliError> {
    if out.is_json() {
        let all: Vec<_> = all.iter().map(SubscriptionBody::from).collect();
        return out.json(&json!({ "subscriptions": all }));
    }
    let rows = all.iter().map(|one| {
        vec![
            cell(&one.name),
            cell(&one.selector),
            one.acked.to_string(),
            one.lag.to_string(),
        ]
    });
    out.table(&["NAME", "ABOUT", "ACKNOWLEDGED", "BEHIND"], rows)
}

fn show(out: &mut Out, found: &SubscriptionInfo) -> Result<(), CliError> {
    if out.is_json() {
        return out.body(&SubscriptionBody::from(found));
    }
    out.facts([("name", cell(&found.name)), ("selector", cell(&found.selector))])?;
    out.facts(found.predicate.iter().map(|text| ("where", cell(text))))?;
    out.facts([("acked", found.acked.to_string()), ("lag", found.lag.to_string())])
}

/// Prints changes as they arrive. Each change is printed before it is acknowledged. After an interruption,
/// unacknowledged changes are printed again.
async fn consume(db: &Concord, out: &mut Out, args: &ConsumeArgs) -> Result<(), CliError> {
    let mut watcher = db
        .consume(&args.name)
        .flag(args.previous, Consume::with_previous)
        .await?;
    let mut printed = 0;
    while args.limit.is_none_or(|limit| printed < limit) {
        let batch = output::next(&mut watcher).await?;
        batch.events.iter().try_for_each(|event| print(out, event))?;
        out.flush()?;
        printed += batch.events.len() as u64;
        if args.ack && batch.is_complete() && !batch.is_progress() {
            db.ack(&args.name, batch.revision).await?;
        }
    }
    Ok(())
}

impl SubscriptionCommand {
    pub(crate) fn client_args(&self) -> &ClientArgs {
        match self {
            Self::Create(args) => &args.client,
            Self::Consume(args) => &args.client,
            Self::Show(args) | Self::Delete(args) => &args.client,
            Self::Ack { client, .. } | Self::Reset { client, .. } | Self::List(client) => client,
        }
    }
}
