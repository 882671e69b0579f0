//! Commands for tokens, roles and ACLs.

mod acl;
pub(crate) mod tenant;

use concord_audit::date_of;
use concord_auth::Secret;
use concord_auth::policy::PAGE_MAX;
use concord_auth::token::ENTROPY_BYTES;
use concord_core::Timestamp;
use concord_http::json::{
    AccessBody, RoleBody, TokenBody, WhoamiBody, permission, permission_names, permissions,
};
use concord_kv::access::{CreateToken, Insists, IssuedToken, Name, Permissions, TokenDetails};
use concord_kv::interface::random;
use concord_kv::{Concord, Error, Revision};
use serde_json::json;

pub(crate) use self::acl::{AclOrder, acls};
use super::options::{self, Given as _};
use crate::args::{CanIArgs, ClientArgs, ExplainAccessArgs, RoleCommand, TakeArgs, TokenCommand};
use crate::error::CliError;
use crate::output::{Out, cell, moment, note, note_on_terminal, or_empty};
use crate::session::Session;

/// `concord token ...`
pub(crate) async fn tokens(
    Session { db, out, .. }: &mut Session,
    command: &TokenCommand,
) -> Result<(), CliError> {
    match command {
        TokenCommand::Generate(_) => {
            let entropy = random::<ENTROPY_BYTES>();
            let entropy = entropy.map_err(|error| CliError::Usage(error.to_string()))?;
            let secret = Secret::from_entropy(&entropy);
            out.answer(&json!({ "token": secret.expose() }), secret.expose())
        }
        TokenCommand::Create(args) => {
            let create = db
                .create_token()
                .permissions(permissions(&args.permissions)?)
                .given(args.name.as_ref(), CreateToken::name)
                .given(options::ttl(args.ttl.as_deref())?, CreateToken::ttl);
            print_issued(out, &args.roles.iter().fold(create, CreateToken::role).await?)?;
            if args.roles.is_empty() && args.permissions.is_empty() {
                note_on_terminal(
                    "the token allows nothing until it has a role: `concord token grant TOKEN ROLE`",
                );
            }
            Ok(())
        }
        TokenCommand::Rotate { token, grace, .. } => {
            print_issued(out, &db.rotate_token(token, grace.unwrap_or_default()).await?)
        }
        TokenCommand::List(_) => list_tokens(db, out).await,
        TokenCommand::Show(args) => show_token(out, &db.token_details(&args.token).await?),
        TokenCommand::Revoke { token, force } => {
            changed(out, db.revoke(&token.token, insists(*force)).await, "revoked")
        }
        TokenCommand::Grant(args) => changed(out, db.grant_role(&args.token, &args.role).await, "granted"),
        TokenCommand::Take(args) => changed(out, take(db, args).await, "taken"),
    }
}

async fn take(db: &Concord, args: &TakeArgs) -> Result<Revision, Error> {
    db.take(&args.from.token, &args.from.role, insists(args.force))
        .await
}

const fn insists(force: bool) -> Insists {
    if force { Insists::Yes } else { Insists::No }
}

/// `concord role ...`
pub(crate) async fn roles(
    Session { db, out, .. }: &mut Session,
    command: &RoleCommand,
) -> Result<(), CliError> {
    match command {
        RoleCommand::Create { role: args, at } => {
            let (role, allowed) = (&args.role, permissions(args.permissions.names())?);
            changed(out, db.create_role_at(role, allowed, at).await, "created")?;
            if at.is_empty() {
                note(&format!(
                    "role {role} applies to every key. To narrow it, use \
                     `concord acl set {role} PATTERN --permissions ..`, \
                     or create it with --at PATTERN"
                ));
            }
            Ok(())
        }
        RoleCommand::Update(args) => {
            let allowed = permissions(args.permissions.names())?;
            changed(out, db.update_role(&args.role, allowed).await, "updated")
        }
        RoleCommand::List(_) => {
            let all = all_roles(db).await?;
            if out.is_json() {
                return out.json(&json!({ "roles": all }));
            }
            let row =
                |role: RoleBody| vec![role.role, role.permissions.join(","), role.acls.len().to_string()];
            out.table(&["ROLE", "PERMISSIONS", "ACLS"], all.into_iter().map(row))
        }
        RoleCommand::Show(args) => {
            let role = RoleBody::new(&db.role(&args.role).await?);
            if out.is_json() {
                return out.body(&role);
            }
            out.facts([("role", role.role), ("permissions", role.permissions.join(","))])?;
            acl::print(out, &role.acls)
        }
        RoleCommand::Delete(args) => changed(out, db.delete_role(&args.role).await, "deleted"),
        RoleCommand::Grant(args) => changed(out, db.grant_role(&args.token, &args.role).await, "granted"),
        RoleCommand::Revoke(args) => changed(out, take(db, args).await, "taken"),
    }
}

/// `concord whoami`
pub(crate) async fn whoami(Session { db, out, .. }: &mut Session) -> Result<(), CliError> {
    let found = db.whoami().await?;
    if out.is_json() {
        return out.body(&WhoamiBody::new(found));
    }
    let token = found.token.as_ref();
    out.facts([
        ("principal", found.principal),
        ("id", or_empty(token.map(|token| token.id))),
        ("roles", or_empty(token.map(|token| role_list(&token.roles)))),
        ("tenant", or_empty(found.tenant)),
        ("everywhere", permission_list(found.everywhere)),
    ])
}

/// `concord can-i`. The exit code also states the result.
pub(crate) async fn can_i(Session { db, out, .. }: &mut Session, args: &CanIArgs) -> Result<(), CliError> {
    let allowed = db.can_i(permission(&args.action)?, &args.key).await?;
    out.answer(&json!({ "allowed": allowed }), if allowed { "yes" } else { "no" })?;
    if allowed {
        return Ok(());
    }
    out.flush()?;
    Err(CliError::request(
        "forbidden",
        format!("no {} at this key", args.action),
    ))
}

/// `concord explain-access`
pub(crate) async fn explain(
    Session { db, out, .. }: &mut Session,
    args: &ExplainAccessArgs,
) -> Result<(), CliError> {
    let access = AccessBody::new(&db.explain_access(&args.token, &args.key).await?);
    if out.is_json() {
        return out.body(&access);
    }
    out.facts([("permissions", access.permissions.join(","))])?;
    let rows = access.because.into_iter().map(|one| {
        vec![
            one.source.to_owned(),
            or_empty(one.role),
            cell(&or_empty(one.pattern)),
            one.permissions.join(","),
        ]
    });
    out.table(&["SOURCE", "ROLE", "PATTERN", "PERMISSIONS"], rows)
}

/// Prints only the secret, so that it can be redirected: `concord token create > file`.
fn print_issued(out: &mut Out, token: &IssuedToken) -> Result<(), CliError> {
    let id = token.id.to_string();
    if out.is_json() {
        return out.json(&json!({
            "token": token.secret.expose(),
            "id": id,
            "expires_at": token.expires_at.map(Timestamp::get),
            "enforced": token.is_enforced,
            "has_password": token.has_password,
        }));
    }
    out.line(token.secret.expose())?;
    note_on_terminal(&format!(
        "the id of the token is {id}. Keep the secret safe: it cannot be shown again"
    ));
    if token.has_password {
        note(
            "the token also has a password, which stays valid. Its logins have ended. \
             To change the password, use `etcdctl user passwd`",
        );
    }
    if !token.is_enforced {
        note("authentication is off (auth.mode): nodes accept requests without a token");
    }
    Ok(())
}

/// Reports the outcome of a change of the policy.
fn changed(out: &mut Out, outcome: Result<Revision, Error>, done: &str) -> Result<(), CliError> {
    outcome?;
    out.answer(&json!({ "changed": true }), done)
}

/// Reads all pages of a list. `page` returns the page after an item.
async fn all<T>(page: impl AsyncFn(Option<&T>) -> Result<Vec<T>, Error>) -> Result<Vec<T>, Error> {
    let mut all = Vec::new();
    loop {
        let found = page(all.last()).await?;
        let is_last = found.len() < PAGE_MAX;
        all.extend(found);
        if is_last {
            return Ok(all);
        }
    }
}

async fn all_roles(db: &Concord) -> Result<Vec<RoleBody>, Error> {
    all(async |last: Option<&RoleBody>| {
        let page = db.roles(last.map(|last| last.role.as_str())).await?;
        Ok(page.iter().map(RoleBody::new).collect())
    })
    .await
}

async fn list_tokens(db: &Concord, out: &mut Out) -> Result<(), CliError> {
    let page =
        async |last: Option<&TokenDetails>| db.tokens_with_details(last.map(|last| last.token.id)).await;
    let all = all(page).await?;
    if out.is_json() {
        return out.json(&json!({ "tokens": all.iter().map(token_body).collect::<Vec<_>>() }));
    }
    let rows = all.iter().map(
        |TokenDetails {
             token, old_secrets, ..
         }| {
            vec![
                token.id.to_string(),
                or_empty(token.name.as_ref()),
                role_list(&token.roles),
                permission_list(token.permissions),
                time(token.expires_at),
                or_empty(token.last_used_day.map(date_of)),
                time(old_secrets.first().and_then(|newest| newest.expires_at)),
            ]
        },
    );
    let head = [
        "ID",
        "NAME",
        "ROLES",
        "PERMISSIONS",
        "EXPIRES",
        "LAST USED",
        "OLD SECRET UNTIL",
    ];
    out.table(&head, rows)
}

fn show_token(out: &mut Out, found: &TokenDetails) -> Result<(), CliError> {
    if out.is_json() {
        return out.body(&token_body(found));
    }
    let token = &found.token;
    out.facts([
        ("id", token.id.to_string()),
        ("name", or_empty(token.name.as_ref())),
        ("roles", role_list(&token.roles)),
        ("permissions", permission_list(token.permissions)),
        ("created_at", time(Some(token.created_at))),
        ("expires_at", time(token.expires_at)),
        ("last_used", or_empty(token.last_used_day.map(date_of))),
        ("has_password", found.has_password.to_string()),
    ])?;
    out.facts(
        found
            .old_secrets
            .iter()
            .map(|secret| ("old secret until", time(secret.expires_at))),
    )
}

fn token_body(found: &TokenDetails) -> TokenBody {
    TokenBody::new(&found.token, &found.old_secrets, found.has_password)
}

fn time(time: Option<Timestamp>) -> String {
    moment(time.map(Timestamp::get))
}

fn role_list(roles: &[Name]) -> String {
    roles.iter().map(Name::as_str).collect::<Vec<_>>().join(",")
}

fn permission_list(permissions: Permissions) -> String {
    permission_names(permissions).join(",")
}

impl TokenCommand {
    pub(crate) fn client_args(&self) -> &ClientArgs {
        match self {
            Self::Create(args) => &args.client,
            Self::Generate(client) | Self::List(client) | Self::Rotate { client, .. } => client,
            Self::Show(args) | Self::Revoke { token: args, .. } => &args.client,
            Self::Grant(args) | Self::Take(TakeArgs { from: args, .. }) => &args.client,
        }
    }
}

impl RoleCommand {
    pub(crate) fn client_args(&self) -> &ClientArgs {
        match self {
            Self::Create { role: args, .. } | Self::Update(args) => &args.client,
            Self::List(client) => client,
            Self::Show(args) | Self::Delete(args) => &args.client,
            Self::Grant(args) | Self::Revoke(TakeArgs { from: args, .. }) => &args.client,
        }
    }
}
