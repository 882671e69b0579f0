//! `concord registry`: registers an instance of a service while the command runs, and finds instances.

use std::pin::pin;
use std::time::Duration;

use concord_http::json::{InstancesBody, lease_body, ttl_text};
use concord_kv::recipes::{Instance, Registration};
use concord_kv::{Concord, ErrorKind};
use serde_json::json;

use super::supervisor::{Holding, Loss, Supervisor};
use crate::args::{ClientArgs, RegisterArgs, RegistryCommand};
use crate::commands::options::note_staleness;
use crate::error::CliError;
use crate::os::Signals;
use crate::output::records::value_cell;
use crate::output::{self, Out, cell};
use crate::session::Session;

/// How long a signal waits for the deregistration before it reaches the command.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(2);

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
            let mut states = pin!(db.registry().plan(level.plan(db)).observe(service)?);
            note_staleness(db, level.plan(db)).await;
            loop {
                print(out, &output::next(&mut states).await?)?;
                if !out.is_json() {
                    // Separates two tables.
                    out.line("")?;
                }
                out.flush()?;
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

/// Keeps an instance registered until a signal, or while a command runs. It outlasts an outage, but not a removal.
async fn register(db: &Concord, out: &mut Out, args: &RegisterArgs) -> Result<(), CliError> {
    let registry = db.registry().ttl(ttl_text(&args.ttl)?);
    let has_command = !args.command.is_empty();
    let signals = if has_command {
        Signals::for_job()?
    } else {
        Signals::new()?
    };
    let registration = registry
        .register(&args.service, &args.instance, &*args.value)
        .await?;
    // The output belongs to the command.
    let printed = match has_command {
        true => Ok(()),
        false => print_registered(db, out, &registration).await,
    };
    let mut held = Listed(Some(registration));
    let mut supervisor = Supervisor {
        held: &mut held,
        signals,
    };
    let outcome = match printed {
        Ok(()) if has_command => supervisor.run(&args.command, args.grace).await,
        Ok(()) => supervisor.signal().await.map(drop),
        Err(error) => Err(error),
    };
    // If this fails, the instance disappears when its lease expires.
    match held.0 {
        Some(registration) => outcome.and(registration.deregister().await.map_err(CliError::from)),
        None => outcome,
    }
}

/// The registration of this process, until it has deregistered the instance.
#[derive(Debug)]
struct Listed(Option<Registration>);

impl Holding for Listed {
    fn variables(&self) -> Vec<(String, String)> {
        let facts = self
            .0
            .iter()
            .flat_map(|it| [("SERVICE", it.service()), ("INSTANCE", it.instance())]);
        facts
            .map(|(fact, value)| (format!("CONCORD_REGISTRY_{fact}"), value.to_owned()))
            .collect()
    }

    async fn lost(&self) -> Loss {
        let Some(registration) = &self.0 else {
            return std::future::pending().await;
        };
        registration.ended().await;
        let error = match registration.check() {
            Err(error) if error.kind() != ErrorKind::ConditionFailed => error.into(),
            Ok(()) | Err(_) => {
                let instance = registration.instance();
                let message = format!("another process has registered `{instance}`, or has removed it");
                CliError::request("lease_not_found", message)
            }
        };
        Loss {
            error,
            time_left: None,
        }
    }

    async fn job_ends(&mut self) {
        let Some(registration) = self.0.take() else { return };
        let done = tokio::time::timeout(DEREGISTER_TIMEOUT, registration.deregister()).await;
        if !matches!(done, Ok(Ok(()))) {
            output::note("cannot deregister the instance now: it disappears after its TTL");
        }
    }

    fn while_rest_runs(&self) -> String {
        "the command has exited, but processes that it started still run".to_owned()
    }
}

async fn print_registered(db: &Concord, out: &mut Out, registration: &Registration) -> Result<(), CliError> {
    let (service, instance) = (registration.service(), registration.instance());
    let Some((fence, lease)) = registration.fence().zip(registration.lease()) else {
        return Err(CliError::request(
            "lease_not_found",
            format!("`{instance}` is no longer registered"),
        ));
    };
    let (token, lease) = (fence.token.get(), lease_body(db.lease_info(lease).await?.lease));
    let registered = json!({
        "service": service,
        "instance": instance,
        "token": token,
        "lease": lease.id,
        "ttl_ms": lease.ttl_ms,
        "expires_at": lease.expires_at,
    });
    out.answer(
        &registered,
        format!("{instance} is registered with token {token}"),
    )?;
    out.flush()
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
