//! `concord tenant`: manages tenants, their quotas and their usage.

use std::io::IsTerminal as _;

use serde_json::{Map, Value, json};

use crate::args::{ClientArgs, CreateTenantArgs, ExportFormat, QuotaArgs, QuotaName, TenantCommand};
use crate::commands::access::{change, moment, note, pages};
use crate::error::CliError;
use crate::output::plain;
use crate::session::Session;
use concord_client::http::{Request, encode};
use concord_kv::tenants::Limit;

const TENANTS: &str = "/api/v1/tenants";

/// `concord tenant ...`
pub(crate) async fn run(session: &mut Session, command: &TenantCommand) -> Result<(), CliError> {
    match command {
        TenantCommand::Create(args) => create(session, args).await,
        TenantCommand::List(_) => list(session).await,
        TenantCommand::Show(args) => show(session, &Request::get(path(&args.id))).await,
        TenantCommand::Update(args) => update(session, &args.id, quota(&args.quota), "updated").await,
        TenantCommand::Quota { id, quota, limit, .. } => {
            let done = format!("updated: {} is {limit}", quota.field());
            update(session, id, fields([(*quota, Some(*limit))]), &done).await
        }
        TenantCommand::Delete(args) => {
            let delete_keys = args.delete_keys.then_some(true);
            let request = Request::delete(path(&args.id)).query("delete_keys", delete_keys);
            change(session, request, "deleted").await?;
            if !args.delete_keys && std::io::stderr().is_terminal() {
                note(&format!("the keys {}:* stay", args.id));
            }
            Ok(())
        }
        TenantCommand::Usage(args) => usage(session, &args.id).await,
        TenantCommand::Export { format, .. } => {
            let name = match format {
                ExportFormat::Jsonl => "jsonl",
                ExportFormat::Csv => "csv",
            };
            let request = Request::get("/api/v1/usage").query("format", Some(name));
            let answer = session.client.send(&request).await?;
            match format {
                ExportFormat::Jsonl => session.out.json_lines(&answer.body),
                // No name has control characters.
                ExportFormat::Csv => session.out.bytes(&answer.body),
            }
        }
    }
}

impl TenantCommand {
    pub(crate) fn client_args(&self) -> &ClientArgs {
        match self {
            Self::Create(args) => &args.client,
            Self::List(client) | Self::Export { client, .. } | Self::Quota { client, .. } => client,
            Self::Show(args) | Self::Usage(args) => &args.client,
            Self::Update(args) => &args.client,
            Self::Delete(args) => &args.client,
        }
    }
}

/// Returns the given quotas in the format of the HTTP interface.
fn quota(args: &QuotaArgs) -> Map<String, Value> {
    fields([
        (QuotaName::Keys, args.max_keys),
        (QuotaName::StorageBytes, args.max_storage_bytes),
        (QuotaName::OpsPerSec, args.max_ops_per_sec),
        (QuotaName::Leases, args.max_leases),
        (QuotaName::WatchesPerNode, args.max_watches_per_node),
    ])
}

fn fields(limits: impl IntoIterator<Item = (QuotaName, Option<Limit>)>) -> Map<String, Value> {
    let given = limits.into_iter().filter_map(|(name, limit)| {
        let written = match limit? {
            Limit::AtMost(number) => json!(number),
            Limit::Unlimited => json!("unlimited"),
        };
        Some((name.field().to_owned(), written))
    });
    given.collect()
}

async fn update(
    session: &mut Session,
    id: &str,
    quota: Map<String, Value>,
    done: &str,
) -> Result<(), CliError> {
    change(
        session,
        Request::patch(path(id)).json(&Value::Object(quota)),
        done,
    )
    .await
}

async fn create(session: &mut Session, args: &CreateTenantArgs) -> Result<(), CliError> {
    let keys = format!("{}:*", args.id);
    if args
        .namespace
        .as_ref()
        .is_some_and(|namespace| *namespace != keys)
    {
        return Err(CliError::Usage(format!(
            "the keys of a tenant begin with its id, so --namespace must be {keys}: \
             choose the id by the keys, and give the tenant a --name"
        )));
    }
    let mut body = quota(&args.quota);
    body.insert("id".to_owned(), json!(args.id));
    if let Some(name) = &args.name {
        body.insert("name".to_owned(), json!(name));
    }
    let request = Request::post(TENANTS).json(&Value::Object(body));
    let answer: Value = session.client.send(&request).await?.data()?;
    if session.out.is_json() {
        return session.out.json(&answer);
    }
    session.out.facts([
        ("id", plain(answer.get("id"))),
        ("namespace", plain(answer.get("namespace"))),
        ("role", plain(answer.get("role"))),
        ("max_keys", plain(answer.pointer("/quota/max_keys"))),
        (
            "max_storage_bytes",
            plain(answer.pointer("/quota/max_storage_bytes")),
        ),
        ("max_ops_per_sec", plain(answer.pointer("/quota/max_ops_per_sec"))),
        ("name", plain(answer.get("name"))),
    ])?;
    let role = plain(answer.get("role"));
    session.out.line(format!(
        "to create a token for this tenant: concord token create --role {role}"
    ))
}

async fn list(session: &mut Session) -> Result<(), CliError> {
    let all = pages(session, TENANTS, "tenants").await?;
    if session.out.is_json() {
        return session.out.json(&json!({ "tenants": all }));
    }
    let rows = all.iter().map(|tenant| {
        vec![
            plain(tenant.get("id")),
            plain(tenant.get("name")),
            of(tenant, "/usage/keys", "/quota/max_keys"),
            of(tenant, "/usage/storage_bytes", "/quota/max_storage_bytes"),
            plain(tenant.pointer("/quota/max_ops_per_sec")),
        ]
    });
    session
        .out
        .table(&["ID", "NAME", "KEYS", "STORAGE BYTES", "OPS/S"], rows)
}

/// Formats a usage with its limit.
fn of(tenant: &Value, used: &str, limit: &str) -> String {
    format!(
        "{} of {}",
        plain(tenant.pointer(used)),
        plain(tenant.pointer(limit))
    )
}

async fn show(session: &mut Session, request: &Request) -> Result<(), CliError> {
    let tenant: Value = session.client.send(request).await?.data()?;
    if session.out.is_json() {
        return session.out.json(&tenant);
    }
    session.out.facts([
        ("id", plain(tenant.get("id"))),
        ("name", plain(tenant.get("name"))),
        ("namespace", plain(tenant.get("namespace"))),
        ("role", plain(tenant.get("role"))),
        ("created_at", moment(tenant.get("created_at"))),
        ("updated_at", moment(tenant.get("updated_at"))),
    ])?;
    print_usage(session, &tenant)
}

async fn usage(session: &mut Session, id: &str) -> Result<(), CliError> {
    let request = Request::get(format!("{}/usage", path(id)));
    let answer: Value = session.client.send(&request).await?.data()?;
    if session.out.is_json() {
        return session.out.json(&answer);
    }
    print_usage(session, &answer)
}

fn print_usage(session: &mut Session, tenant: &Value) -> Result<(), CliError> {
    session.out.facts([
        ("keys", of(tenant, "/usage/keys", "/quota/max_keys")),
        (
            "storage_bytes",
            of(tenant, "/usage/storage_bytes", "/quota/max_storage_bytes"),
        ),
        ("max_ops_per_sec", plain(tenant.pointer("/quota/max_ops_per_sec"))),
        ("operations_left", plain(tenant.pointer("/usage/operations_left"))),
    ])?;
    // Nodes before 0.3.0 do not count these.
    if tenant.pointer("/usage/leases").is_some() {
        session.out.facts([
            ("leases", of(tenant, "/usage/leases", "/quota/max_leases")),
            (
                "watches",
                of(tenant, "/usage/watches", "/quota/max_watches_per_node"),
            ),
        ])?;
    }
    if tenant.pointer("/usage/emptying").and_then(Value::as_bool) == Some(true) {
        session.out.facts([("emptying", "true".to_owned())])?;
    }
    Ok(())
}

fn path(id: &str) -> String {
    format!("{TENANTS}/{}", encode(id))
}
