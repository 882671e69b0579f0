//! `concord tenant`: manages tenants, their quotas and their usage.

use concord_core::error::Detail;
use concord_http::json::{CreatedTenantBody, ExportFormat as Format, TenantBody, UsageAnswer};
use concord_kv::tenants::{CreateTenant, DeleteTenant, Limit, Quota, Tenant, TenantId, UpdateTenant};
use concord_kv::{Concord, Error};
use serde_json::json;

use super::{changed, time};
use crate::args::{ClientArgs, CreateTenantArgs, ExportFormat, QuotaName, TenantCommand};
use crate::commands::options::Given as _;
use crate::error::CliError;
use crate::output::{Out, note_on_terminal, or_empty};
use crate::session::Session;

/// `concord tenant ...`
pub(crate) async fn run(
    Session { db, target, out, .. }: &mut Session,
    command: &TenantCommand,
) -> Result<(), CliError> {
    match command {
        TenantCommand::Create(args) => create(db, out, args).await,
        TenantCommand::List(_) => list(db, out).await,
        TenantCommand::Show(args) => show(out, &db.tenants().get(&args.id).await?),
        TenantCommand::Usage(args) => usage(out, &db.tenants().report(&args.id).await?),
        TenantCommand::Update(args) => {
            let update = db
                .tenants()
                .update(&args.id)
                .given(args.quota.max_keys, UpdateTenant::max_keys)
                .given(args.quota.max_storage_bytes, UpdateTenant::max_storage_bytes)
                .given(args.quota.max_ops_per_sec, UpdateTenant::max_ops_per_sec)
                .given(args.quota.max_leases, UpdateTenant::max_leases)
                .given(
                    args.quota.max_watches_per_node,
                    UpdateTenant::max_watches_per_node,
                );
            changed(out, update.await, "updated")
        }
        TenantCommand::Quota { id, quota, limit, .. } => {
            let update = db.tenants().update(id);
            let update = match quota {
                QuotaName::Keys => update.max_keys(*limit),
                QuotaName::StorageBytes => update.max_storage_bytes(*limit),
                QuotaName::OpsPerSec => update.max_ops_per_sec(*limit),
                QuotaName::Leases => update.max_leases(*limit),
                QuotaName::WatchesPerNode => update.max_watches_per_node(*limit),
            };
            changed(
                out,
                update.await,
                &format!("updated: {} is {limit}", quota.field()),
            )
        }
        TenantCommand::Delete(args) => {
            let delete = db.tenants().delete(&args.id);
            changed(
                out,
                delete.flag(args.delete_keys, DeleteTenant::with_keys).await,
                "deleted",
            )?;
            if !args.delete_keys {
                note_on_terminal(&format!("the keys {}:* stay", args.id));
            }
            Ok(())
        }
        // The export has the counters of one node, in a format that the node writes.
        TenantCommand::Export { format, .. } => {
            match format {
                // No name has control characters.
                ExportFormat::Csv if !out.is_json() => out.bytes(&target.usage(Format::Csv).await?),
                ExportFormat::Csv | ExportFormat::Jsonl => {
                    out.json_lines(&target.usage(Format::Jsonl).await?)
                }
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

async fn create(db: &Concord, out: &mut Out, args: &CreateTenantArgs) -> Result<(), CliError> {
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
    let (id, given) = (TenantId::new(&args.id).map_err(Error::from)?, &args.quota);
    let quota = Quota {
        max_keys: given.max_keys.unwrap_or(Quota::INITIAL.max_keys),
        max_storage_bytes: given
            .max_storage_bytes
            .unwrap_or(Quota::INITIAL.max_storage_bytes),
        max_ops_per_sec: given.max_ops_per_sec.unwrap_or(Quota::INITIAL.max_ops_per_sec),
    };
    let (leases, watches) = (given.max_leases, given.max_watches_per_node);
    let mut create = db.tenants().create(&args.id).quota(quota);
    if args.adopt_keys {
        create = create.adopt_keys();
    }
    create
        .given(args.name.as_ref(), CreateTenant::name)
        .given(leases, CreateTenant::max_leases)
        .given(watches, CreateTenant::max_watches_per_node)
        .await
        .map_err(with_option)?;
    if out.is_json() {
        return out.body(&CreatedTenantBody::new(
            &id,
            args.name.clone(),
            quota,
            leases,
            watches,
        ));
    }
    out.facts([
        ("id", id.to_string()),
        ("namespace", keys),
        ("role", id.role().to_string()),
        ("max_keys", quota.max_keys.to_string()),
        ("max_storage_bytes", quota.max_storage_bytes.to_string()),
        ("max_ops_per_sec", quota.max_ops_per_sec.to_string()),
        ("name", args.name.as_ref().unwrap_or(&args.id).clone()),
    ])?;
    out.line(format!(
        "to create a token for this tenant: concord token create --role {}",
        id.role()
    ))
}

/// Adds the option that adopts keys to the refusal that it avoids.
fn with_option(error: Error) -> Error {
    let has_keys = |(name, detail): (&str, &Detail)| {
        name == "reason" && matches!(detail, Detail::Text(text) if text == "has_keys")
    };
    if !error.details().any(has_keys) {
        return error;
    }
    let message = format!("{} (--adopt-keys)", error.message());
    error.with_message(message)
}

async fn list(db: &Concord, out: &mut Out) -> Result<(), CliError> {
    let all = db.tenants().list().await?;
    if out.is_json() {
        return out.json(&json!({ "tenants": all.iter().map(TenantBody::new).collect::<Vec<_>>() }));
    }
    let rows = all.iter().map(|tenant| {
        vec![
            tenant.id.to_string(),
            tenant.name.to_string(),
            of(tenant.usage.keys, tenant.quota.max_keys),
            of(tenant.usage.storage_bytes, tenant.quota.max_storage_bytes),
            tenant.quota.max_ops_per_sec.to_string(),
        ]
    });
    out.table(&["ID", "NAME", "KEYS", "STORAGE BYTES", "OPS/S"], rows)
}

/// Formats a usage with its limit.
fn of(used: u64, limit: Limit) -> String {
    format!("{used} of {limit}")
}

fn show(out: &mut Out, tenant: &Tenant) -> Result<(), CliError> {
    if out.is_json() {
        return out.body(&TenantBody::new(tenant));
    }
    out.facts([
        ("id", tenant.id.to_string()),
        ("name", tenant.name.to_string()),
        ("namespace", tenant.namespace()),
        ("role", tenant.role().to_string()),
        ("created_at", time(Some(tenant.created_at))),
        ("updated_at", time(Some(tenant.updated_at))),
    ])?;
    usage(out, tenant)
}

fn usage(out: &mut Out, tenant: &Tenant) -> Result<(), CliError> {
    if out.is_json() {
        return out.body(&UsageAnswer::new(tenant));
    }
    let Tenant { usage, quota, .. } = tenant;
    out.facts([
        ("keys", of(usage.keys, quota.max_keys)),
        ("storage_bytes", of(usage.storage_bytes, quota.max_storage_bytes)),
        ("max_ops_per_sec", quota.max_ops_per_sec.to_string()),
        ("operations_left", or_empty(usage.operations_left)),
        ("leases", of(usage.leases, tenant.max_leases)),
        ("watches", of(usage.watches, tenant.max_watches_per_node)),
    ])?;
    out.facts(usage.is_emptying.then(|| ("emptying", "true".to_owned())))
}
