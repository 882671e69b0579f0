//! `concord registry`: registers an instance of a service while the command runs, and finds instances.

mod check;
mod listing;
mod register;

use concord_http::json::InstancesBody;
use concord_kv::recipes::Instance;
use serde_json::json;

use self::register::register;
use crate::args::{ClientArgs, RegistryCommand};
use crate::commands::options::note_staleness;
use crate::error::CliError;
use crate::output::records::value_cell;
use crate::output::{self, Out, cell};
use crate::session::Session;

/// `concord registry ...`
pub(crate) async fn run(
    Session { db, out, .. }: &mut Session,
    command: &RegistryCommand,
) -> Result<(), CliError> {
    match command {
        RegistryCommand::Register(args) => register(db, out, args).await,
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
                .services_of_tenants(prefix.as_deref().unwrap_or_default(), true)
                .await?;
            note_staleness(db, level.plan(db)).await;
            if out.is_json() {
                let all = all
                    .iter()
                    .map(|(name, count)| json!({ "service": name, "instances": count }));
                return out.json(&json!({ "services": all.collect::<Vec<_>>() }));
            }
            let rows = all
                .iter()
                .map(|(name, count)| vec![cell(name), count.to_string()]);
            out.table(&["SERVICE", "INSTANCES"], rows)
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
            Self::List { client, .. } | Self::Watch { client, .. } => client,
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
