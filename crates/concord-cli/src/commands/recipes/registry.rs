//! `concord registry`: registers an instance of a service while the command runs, and finds and drains instances.

mod check;
mod drain;
mod listing;
mod register;

use concord_core::Timestamp;
use concord_http::json::{InstancesBody, StatesBody, SummariesBody};
use concord_kv::recipes::{Instance, InstanceStatus, ServiceSummary};

use self::drain::{drain, undrain};
use self::register::register;
use crate::args::{ClientArgs, RegistryCommand};
use crate::commands::options::note_staleness;
use crate::error::CliError;
use crate::output::records::value_cell;
use crate::output::{self, Out, cell, moment, note};
use crate::session::Session;

/// `concord registry ...`
pub(crate) async fn run(
    Session { db, out, .. }: &mut Session,
    command: &RegistryCommand,
) -> Result<(), CliError> {
    match command {
        RegistryCommand::Register(args) => register(db, out, args).await,
        RegistryCommand::Drain(args) => drain(db, out, args).await,
        RegistryCommand::Undrain {
            service, instance, ..
        } => undrain(db, out, service, instance).await,
        RegistryCommand::List {
            service: Some(service),
            states: true,
            level,
            ..
        } => {
            let states = db.registry().plan(level.plan(db)).states(service).await?;
            note_staleness(db, level.plan(db)).await;
            print_states(out, &states)
        }
        RegistryCommand::List {
            service: Some(service),
            level,
            ..
        } => {
            let instances = db.registry().plan(level.plan(db)).instances(service).await?;
            note_staleness(db, level.plan(db)).await;
            print(out, &instances)
        }
        RegistryCommand::List { prefix, level, .. } => {
            let registry = db.registry().plan(level.plan(db));
            let all = registry
                .summaries_of_tenants(prefix.as_deref().unwrap_or_default(), true)
                .await?;
            note_staleness(db, level.plan(db)).await;
            print_summaries(out, &all)
        }
        RegistryCommand::Watch { service, level, .. } => {
            let mut states = db.registry().plan(level.plan(db)).watch(service)?;
            let mut instances = output::next(&mut states).await?;
            // Only the first list decides which node answers.
            note_staleness(db, level.plan(db)).await;
            loop {
                print(out, &instances)?;
                if !out.is_json() {
                    // Separates two tables.
                    out.line("")?;
                }
                out.flush()?;
                instances = output::next(&mut states).await?;
            }
        }
    }
}

impl RegistryCommand {
    pub(crate) fn client_args(&self) -> &ClientArgs {
        match self {
            Self::Register(args) => &args.client,
            Self::Drain(args) => &args.client,
            Self::Undrain { client, .. } | Self::List { client, .. } | Self::Watch { client, .. } => client,
        }
    }
}

fn print(out: &mut Out, instances: &[Instance]) -> Result<(), CliError> {
    if out.is_json() {
        return out.body(&InstancesBody::new(instances));
    }
    let rows = instances
        .iter()
        .map(|one| vec![cell(&one.instance), one.token.to_string(), value_cell(&one.value)]);
    out.table(&["INSTANCE", "TOKEN", "VALUE"], rows)
}

fn print_states(out: &mut Out, states: &[InstanceStatus]) -> Result<(), CliError> {
    if out.is_json() {
        return out.body(&StatesBody::new(states));
    }
    let rows = states.iter().map(|one| {
        let since = one.since.or_else(|| one.mark.as_ref()?.since);
        vec![
            cell(&one.instance),
            one.state.name().to_owned(),
            moment(since.map(Timestamp::get)),
            one.value.as_ref().map(value_cell).unwrap_or_default(),
            explanation(one),
        ]
    });
    out.table(&["INSTANCE", "STATE", "SINCE", "VALUE", "WHY"], rows)
}

/// Says why an instance does not serve. It can be drained and fail at the same time.
fn explanation(status: &InstanceStatus) -> String {
    let mut parts = Vec::new();
    if let Some(mark) = &status.mark {
        if !mark.reason.is_empty() {
            parts.push(mark.reason.clone());
        }
        if let Some(end) = mark.expires_at {
            parts.push(format!("until {}", moment(Some(end.get()))));
        }
    }
    if let Some(cause) = &status.cause {
        parts.push(format!("fails: {cause}"));
    }
    parts.join("; ")
}

fn print_summaries(out: &mut Out, summaries: &[ServiceSummary]) -> Result<(), CliError> {
    if out.is_json() {
        return out.body(&SummariesBody::new(summaries));
    }
    let rows = summaries.iter().map(|one| {
        let counts = [Some(one.serving), one.failing, one.drained, one.absent];
        let counts = counts.map(|count| count.map_or_else(|| "?".to_owned(), |count| count.to_string()));
        [cell(&one.service)].into_iter().chain(counts).collect()
    });
    out.table(&["SERVICE", "SERVING", "FAILING", "DRAINED", "ABSENT"], rows)?;
    if summaries.iter().any(|one| one.failing.is_none()) {
        note(
            "? is unknown: your token cannot read `@service:NAME#*`, or no instance of the service keeps a state",
        );
    }
    Ok(())
}
