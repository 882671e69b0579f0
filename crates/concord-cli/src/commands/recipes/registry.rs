//! `concord registry`: registers an instance of a service while the command runs, and finds instances.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use crate::args::{ClientArgs, RegisterArgs, RegistryCommand};
use crate::commands::recipes::hold::{self, Signals};
use crate::error::CliError;
use crate::output::{cell, plain};
use crate::session::Session;
use concord_client::http::{Client, ClientError, Request, encode};

/// The pause before a registration is retried that no node could accept.
const PAUSE: Duration = Duration::from_millis(500);

/// `concord registry ...`
pub(crate) async fn run(session: &mut Session, command: &RegistryCommand) -> Result<(), CliError> {
    match command {
        RegistryCommand::Register(args) => register(session, args).await,
        RegistryCommand::List { service, prefix, .. } => match service {
            Some(service) => instances(session, service).await,
            None => services(session, prefix.as_deref()).await,
        },
        RegistryCommand::Watch { service, .. } => watch(session, service).await,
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

/// Keeps an instance registered until interrupted. If the registration is lost because the cluster was
/// unreachable, it is repeated. If another process has taken over the instance, the command ends.
async fn register(session: &mut Session, args: &RegisterArgs) -> Result<(), CliError> {
    let path = format!(
        "/api/v1/services/{}/instances/{}",
        encode(&args.service),
        encode(&args.instance)
    );
    let mut signals = Signals::new()?;
    let mut registered = enter(&session.client, args, &path).await?;
    if session.out.is_json() {
        session.out.json(&registered)?;
    } else {
        let token = plain(registered.get("token"));
        session
            .out
            .line(format!("{} is registered with token {token}", args.instance))?;
    }
    session.out.flush()?;
    let ttl = Duration::from_millis(hold::number(&registered, "ttl_ms"));
    let client = session
        .client
        .with_timeout(concord_client::keep_alive_timeout(ttl));
    let mut next = Instant::now() + ttl / 3;
    loop {
        tokio::select! {
            biased;
            // An interrupt has priority over the renewal.
            _ = signals.next() => break,
            () = sleep_until(next) => {}
        }
        let asked = Instant::now();
        let lease = hold::number(&registered, "lease");
        let keep = Request::post(format!("{path}/keep_alive")).json(&json!({ "lease": lease }));
        next = match client.send(&keep.harmless()).await {
            Ok(_) => asked + ttl / 3,
            Err(error) if error.code() == "lease_not_found" => {
                let found = others(session, args).await?;
                if found.is_some_and(|other| other != lease) {
                    return Err(error.into());
                }
                if let Ok(answer) = enter(&session.client, args, &path).await {
                    registered = answer;
                }
                Instant::now() + PAUSE
            }
            Err(_) => Instant::now() + PAUSE,
        };
    }
    let lease = hold::number(&registered, "lease");
    // If this request fails, the instance disappears when its lease expires.
    let leave = Request::delete(&path).query("lease", Some(lease)).harmless();
    match session.client.send(&leave).await {
        Err(error) if error.code() != "lease_not_found" => Err(error.into()),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Registers the instance with its own lease. With the same lease, the request can be repeated.
async fn enter(client: &Client, args: &RegisterArgs, path: &str) -> Result<Value, ClientError> {
    let granted = hold::grant(client, &args.ttl).await?;
    let lease = hold::number(&granted, "id");
    let put = Request::put(path).json(&json!({"value": args.value, "lease": lease}));
    match client.send(&put.harmless()).await {
        Ok(answer) => answer.data(),
        Err(error) => {
            hold::revoke(client, lease).await;
            Err(error)
        }
    }
}

/// Returns the lease that currently holds the instance.
async fn others(session: &Session, args: &RegisterArgs) -> Result<Option<u64>, CliError> {
    let request = Request::get(hold::path("services", &args.service));
    let answer: Value = session.client.send(&request).await?.data()?;
    let all = answer.get("instances").and_then(Value::as_array);
    let mut all = all.into_iter().flatten();
    let found = all.find(|one| one.get("instance").and_then(Value::as_str) == Some(&args.instance));
    Ok(found.map(|one| hold::number(one, "lease")))
}

async fn instances(session: &mut Session, service: &str) -> Result<(), CliError> {
    let request = Request::get(hold::path("services", service));
    let answer: Value = session.client.send(&request).await?.data()?;
    print(session, &answer)
}

fn print(session: &mut Session, answer: &Value) -> Result<(), CliError> {
    if session.out.is_json() {
        return session.out.json(answer);
    }
    let instances = answer.get("instances").and_then(Value::as_array);
    let rows = instances.into_iter().flatten().map(|one| {
        let column = |name| cell(&plain(one.get(name)));
        vec![column("instance"), column("token"), column("value")]
    });
    session.out.table(&["INSTANCE", "TOKEN", "VALUE"], rows)
}

async fn services(session: &mut Session, prefix: Option<&str>) -> Result<(), CliError> {
    let answer: Value = session
        .client
        .send(&Request::get("/api/v1/services").query("prefix", prefix))
        .await?
        .data()?;
    if session.out.is_json() {
        return session.out.json(&answer);
    }
    let services = answer.get("services").and_then(Value::as_array);
    let rows = services.into_iter().flatten().map(|one| {
        let column = |name| cell(&plain(one.get(name)));
        vec![column("service"), column("instances")]
    });
    session.out.table(&["SERVICE", "INSTANCES"], rows)
}

async fn watch(session: &mut Session, service: &str) -> Result<(), CliError> {
    let path = format!("{}/observe", hold::path("services", service));
    let mut follow = session
        .client
        .follow(Request::get(path).accept("text/event-stream"));
    loop {
        let event = session.next_event(&mut follow).await?;
        if event.name == "instances" {
            print(session, &event.data()?)?;
            if !session.out.is_json() {
                // Separates two tables.
                session.out.line("")?;
            }
            session.out.flush()?;
        }
    }
}
