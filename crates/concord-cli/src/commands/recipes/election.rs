//! `concord election`: campaigns in elections, and shows their leaders.

use std::pin::pin;

use concord_http::json::HolderBody;
use concord_kv::interface::recipes::Kind;
use concord_kv::interface::report::NamesAnswer;
use concord_kv::recipes::Holder;
use serde_json::json;

use super::hold::{Held, hold};
use super::supervisor::Supervisor;
use crate::args::{CampaignArgs, ClientArgs, ElectionCommand};
use crate::error::CliError;
use crate::output::records::value_cell;
use crate::output::{self, Out, cell};
use crate::session::Session;

/// `concord election ...`
pub(crate) async fn run(session: &mut Session, command: &ElectionCommand) -> Result<(), CliError> {
    let Session { db, out, .. } = session;
    match command {
        ElectionCommand::Campaign(args) => {
            let lead = async |job: Supervisor<'_, Held>| lead(out, job, args).await;
            hold(db, (Kind::Election, &args.name), &args.value, &args.hold, lead).await
        }
        ElectionCommand::Observe { name, .. } => {
            let mut leaders = pin!(db.election(name).observe()?);
            loop {
                print(out, output::next(&mut leaders).await?.as_ref())?;
            }
        }
        ElectionCommand::Leader { name, .. } => match db.election(name).leader().await? {
            Some(leader) => print(out, Some(&leader)),
            None => Err(CliError::request(
                "not_found",
                format!("election {name} has no leader"),
            )),
        },
        ElectionCommand::List { .. } => list(session).await,
    }
}

impl ElectionCommand {
    pub(crate) fn client_args(&self) -> &ClientArgs {
        match self {
            Self::Campaign(args) => &args.client,
            Self::Observe { client, .. } | Self::Leader { client, .. } | Self::List { client } => client,
        }
    }
}

/// Runs the command. Without one, leads until interrupted or until the leadership is lost.
async fn lead(out: &mut Out, mut job: Supervisor<'_, Held>, args: &CampaignArgs) -> Result<(), CliError> {
    if !args.command.is_empty() {
        return job.run(&args.command, args.hold.grace).await;
    }
    let held = &job.held;
    let (name, key, token) = (&args.name, held.guard.key().to_string(), held.guard.token().get());
    let won = json!({ "name": name, "key": key, "token": token, "lease": held.guard.lease().get() });
    out.answer(&won, format!("leads {name} with token {token}"))?;
    out.flush()?;
    job.signal().await.map(|_| ())
}

fn print(out: &mut Out, leader: Option<&Holder>) -> Result<(), CliError> {
    let line = match leader {
        Some(leader) => format!("{:>8}  {}", leader.token.get(), value_cell(&leader.value)),
        None => format!("{:>8}  no leader", "-"),
    };
    out.answer(&leader.map(HolderBody::new), line)?;
    out.flush()
}

async fn list(session: &mut Session) -> Result<(), CliError> {
    let mut all = Vec::new();
    let mut after = None;
    loop {
        let page = session.target.elections(after).await?;
        all.extend(page.names);
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    if session.out.is_json() {
        return session.out.body(&NamesAnswer::new(all, None));
    }
    let rows = all.iter().map(|one| {
        vec![
            cell(&one.name),
            one.token.to_string(),
            one.lease.to_string(),
            one.waiting.to_string(),
        ]
    });
    session
        .out
        .table(&["ELECTION", "TOKEN", "LEASE", "WAITING"], rows)
}
