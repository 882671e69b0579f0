//! Commands for tokens, roles and ACLs.

mod acl;
pub(crate) mod tenant;

use std::io::{IsTerminal as _, Write as _};

use concord_auth::Secret;
use concord_auth::token::ENTROPY_BYTES;
use serde_json::{Value, json};

pub(crate) use self::acl::{AclOrder, acls};
use crate::args::{
    CanIArgs, ClientArgs, CreateTokenArgs, ExplainAccessArgs, RoleCommand, TakeArgs, TokenCommand,
    TokenRoleArgs,
};
use crate::error::CliError;
use crate::output::{cell, plain};
use crate::session::Session;
use concord_client::http::{Request, encode};
use concord_kv::interface::random;

const TOKENS: &str = "/api/v1/tokens";
const ROLES: &str = "/api/v1/roles";

/// `concord token ...`
pub(crate) async fn tokens(session: &mut Session, command: &TokenCommand) -> Result<(), CliError> {
    match command {
        TokenCommand::Generate(_) => {
            let entropy = random::<ENTROPY_BYTES>();
            let entropy = entropy.map_err(|error| CliError::Usage(error.to_string()))?;
            session.out.line(Secret::from_entropy(&entropy).expose())
        }
        TokenCommand::Create(args) => {
            issue(session, create(args)).await?;
            if args.roles.is_empty() && args.permissions.is_empty() && std::io::stderr().is_terminal() {
                note("the token allows nothing until it has a role: `concord token grant TOKEN ROLE`");
            }
            Ok(())
        }
        TokenCommand::Rotate { token, grace, .. } => {
            let grace = grace.map(|grace| format!("{}ms", grace.as_millis()));
            let request = Request::post(format!("{}/rotate", token_path(token)));
            issue(session, request.json(&json!({ "grace": grace }))).await
        }
        TokenCommand::List(_) => list_tokens(session).await,
        TokenCommand::Show(args) => show_token(session, Request::get(token_path(&args.token))).await,
        TokenCommand::Revoke { token, force } => {
            let request = Request::delete(token_path(&token.token)).query("force", force.then_some(true));
            change(session, request, "revoked").await
        }
        TokenCommand::Grant(args) => grant(session, args).await,
        TokenCommand::Take(args) => take(session, args).await,
    }
}

async fn grant(session: &mut Session, args: &TokenRoleArgs) -> Result<(), CliError> {
    change(session, Request::put(grant_path(args)), "granted").await
}

async fn take(session: &mut Session, args: &TakeArgs) -> Result<(), CliError> {
    let request = Request::delete(grant_path(&args.from)).query("force", args.force.then_some(true));
    change(session, request, "taken").await
}

/// `concord role ...`
pub(crate) async fn roles(session: &mut Session, command: &RoleCommand) -> Result<(), CliError> {
    match command {
        RoleCommand::Create { role: args, at } => {
            let (role, permissions) = (&args.role, args.permissions.names());
            let body = match at.as_slice() {
                // All releases accept this form.
                [] => json!({"role": role, "permissions": permissions}),
                at => json!({"role": role, "permissions": permissions, "at": at}),
            };
            change(session, Request::post(ROLES).json(&body), "created").await?;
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
            let body = json!({"permissions": args.permissions.names()});
            change(
                session,
                Request::put(role_path(&args.role)).json(&body),
                "updated",
            )
            .await
        }
        RoleCommand::List(_) => list_roles(session).await,
        RoleCommand::Show(args) => {
            let answer: Value = session
                .client
                .send(&Request::get(role_path(&args.role)))
                .await?
                .data()?;
            if session.out.is_json() {
                return session.out.json(&answer);
            }
            session.out.facts([
                ("role", plain(answer.get("role"))),
                ("permissions", list(answer.get("permissions"))),
            ])?;
            acl::print(session, answer.get("acls"))
        }
        RoleCommand::Delete(args) => change(session, Request::delete(role_path(&args.role)), "deleted").await,
        RoleCommand::Grant(args) => grant(session, args).await,
        RoleCommand::Revoke(args) => take(session, args).await,
    }
}

/// `concord whoami`
pub(crate) async fn whoami(session: &mut Session) -> Result<(), CliError> {
    let answer: Value = session
        .client
        .send(&Request::get("/api/v1/whoami"))
        .await?
        .data()?;
    if session.out.is_json() {
        return session.out.json(&answer);
    }
    let token = answer.get("token");
    let of = |name| token.and_then(|token| token.get(name));
    session.out.facts([
        ("principal", plain(answer.get("principal"))),
        ("id", plain(of("id"))),
        ("roles", list(of("roles"))),
        ("tenant", plain(answer.get("tenant"))),
        ("everywhere", list(answer.get("everywhere"))),
    ])
}

/// `concord can-i`. The exit code also states the result.
pub(crate) async fn can_i(session: &mut Session, args: &CanIArgs) -> Result<(), CliError> {
    let request = Request::get("/api/v1/can-i")
        .query("action", Some(&args.action))
        .query("key", Some(&args.key));
    let answer: Value = session.client.send(&request).await?.data()?;
    let allowed = answer.get("allowed").and_then(Value::as_bool) == Some(true);
    if session.out.is_json() {
        session.out.json(&answer)?;
    } else {
        session.out.line(if allowed { "yes" } else { "no" })?;
    }
    if allowed {
        return Ok(());
    }
    session.out.flush()?;
    Err(CliError::Request {
        code: "forbidden",
        message: format!("no {} at this key", args.action),
    })
}

/// `concord explain-access`
pub(crate) async fn explain(session: &mut Session, args: &ExplainAccessArgs) -> Result<(), CliError> {
    let request = Request::get(format!("{}/access", token_path(&args.token))).query("key", Some(&args.key));
    let answer: Value = session.client.send(&request).await?.data()?;
    if session.out.is_json() {
        return session.out.json(&answer);
    }
    session
        .out
        .facts([("permissions", list(answer.get("permissions")))])?;
    let because = answer.get("because").and_then(Value::as_array);
    let rows = because.into_iter().flatten().map(|one| {
        vec![
            plain(one.get("source")),
            plain(one.get("role")),
            cell(&plain(one.get("pattern"))),
            list(one.get("permissions")),
        ]
    });
    session
        .out
        .table(&["SOURCE", "ROLE", "PATTERN", "PERMISSIONS"], rows)
}

fn create(args: &CreateTokenArgs) -> Request {
    let body = json!({
        "name": args.name,
        "roles": args.roles,
        "permissions": args.permissions,
        "ttl": args.ttl,
    });
    Request::post(TOKENS).json(&body)
}

/// Prints only the secret, so that it can be redirected: `concord token create > file`.
async fn issue(session: &mut Session, request: Request) -> Result<(), CliError> {
    let answer: Value = session.client.send(&request).await?.data()?;
    if session.out.is_json() {
        return session.out.json(&answer);
    }
    session.out.line(plain(answer.get("token")))?;
    if std::io::stderr().is_terminal() {
        note(&format!(
            "the id of the token is {}. Keep the secret safe: it cannot be shown again",
            plain(answer.get("id"))
        ));
    }
    if has_password(&answer) {
        note(
            "the token also has a password, which stays valid. Its logins have ended. \
             To change the password, use `etcdctl user passwd`",
        );
    }
    if answer.get("enforced") == Some(&Value::Bool(false)) {
        note("authentication is off (auth.mode): nodes accept requests without a token");
    }
    Ok(())
}

/// Prints a note for people to standard error, because the answer may go to a file.
pub(crate) fn note(text: &str) {
    let _ = writeln!(std::io::stderr(), "note: {text}");
}

pub(crate) async fn change(session: &mut Session, request: Request, done: &str) -> Result<(), CliError> {
    let answer: Value = session.client.send(&request).await?.data()?;
    if session.out.is_json() {
        return session.out.json(&answer);
    }
    session.out.line(done)
}

async fn list_tokens(session: &mut Session) -> Result<(), CliError> {
    let all = pages(session, TOKENS, "tokens").await?;
    if session.out.is_json() {
        return session.out.json(&json!({ "tokens": all }));
    }
    let rows = all.iter().map(|token| {
        vec![
            plain(token.get("id")),
            plain(token.get("name")),
            list(token.get("roles")),
            list(token.get("permissions")),
            moment(token.get("expires_at")),
            plain(token.get("last_used")),
            old_secrets(token).next().unwrap_or_default(),
        ]
    });
    session.out.table(
        &[
            "ID",
            "NAME",
            "ROLES",
            "PERMISSIONS",
            "EXPIRES",
            "LAST USED",
            "OLD SECRET UNTIL",
        ],
        rows,
    )
}

async fn list_roles(session: &mut Session) -> Result<(), CliError> {
    let all = pages(session, ROLES, "roles").await?;
    if session.out.is_json() {
        return session.out.json(&json!({ "roles": all }));
    }
    let rows = all.iter().map(|role| {
        let acls = role.get("acls").and_then(Value::as_array);
        vec![
            plain(role.get("role")),
            list(role.get("permissions")),
            acls.map_or(0, Vec::len).to_string(),
        ]
    });
    session.out.table(&["ROLE", "PERMISSIONS", "ACLS"], rows)
}

/// Reads all pages of a list.
pub(crate) async fn pages(session: &Session, path: &str, field: &str) -> Result<Vec<Value>, CliError> {
    let (mut all, mut after) = (Vec::new(), None);
    loop {
        let request = Request::get(path).query("after", after.as_deref());
        let answer: Value = session.client.send(&request).await?.data()?;
        all.extend(
            answer
                .get(field)
                .and_then(Value::as_array)
                .into_iter()
                .flatten()
                .cloned(),
        );
        match answer.get("next").and_then(Value::as_str) {
            Some(next) => after = Some(next.to_owned()),
            None => return Ok(all),
        }
    }
}

async fn show_token(session: &mut Session, request: Request) -> Result<(), CliError> {
    let answer: Value = session.client.send(&request).await?.data()?;
    if session.out.is_json() {
        return session.out.json(&answer);
    }
    session.out.facts([
        ("id", plain(answer.get("id"))),
        ("name", plain(answer.get("name"))),
        ("roles", list(answer.get("roles"))),
        ("permissions", list(answer.get("permissions"))),
        ("created_at", moment(answer.get("created_at"))),
        ("expires_at", moment(answer.get("expires_at"))),
        ("last_used", plain(answer.get("last_used"))),
        ("has_password", plain(answer.get("has_password"))),
    ])?;
    let until = old_secrets(&answer).map(|until| ("old secret until", until));
    session.out.facts(until)
}

fn has_password(token: &Value) -> bool {
    token.get("has_password") == Some(&Value::Bool(true))
}

/// Returns the expiry times of a token's earlier secrets, the newest secret first.
fn old_secrets(token: &Value) -> impl Iterator<Item = String> {
    let secrets = token.get("old_secrets").and_then(Value::as_array);
    secrets
        .into_iter()
        .flatten()
        .map(|secret| moment(secret.get("expires_at")))
}

/// Formats milliseconds since the Unix epoch as date and time. Returns an empty text for null.
pub(crate) fn moment(millis: Option<&Value>) -> String {
    let time = millis
        .and_then(Value::as_i64)
        .map(jiff::Timestamp::from_millisecond);
    time.and_then(Result::ok)
        .map_or_else(|| plain(millis), |time| time.to_string())
}

/// Joins words with commas.
fn list(words: Option<&Value>) -> String {
    let words = words.and_then(Value::as_array).into_iter().flatten();
    let words: Vec<&str> = words.filter_map(Value::as_str).collect();
    words.join(",")
}

fn token_path(token: &str) -> String {
    format!("{TOKENS}/{}", encode(token))
}

fn grant_path(args: &TokenRoleArgs) -> String {
    format!("{}/roles/{}", token_path(&args.token), encode(&args.role))
}

fn role_path(role: &str) -> String {
    format!("{ROLES}/{}", encode(role))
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
