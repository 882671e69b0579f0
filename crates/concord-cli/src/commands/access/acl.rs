//! `concord acl`: narrows roles to some keys.

use concord_auth::Name;
use concord_client::http::Request;
use serde_json::{Value, json};

use super::{ROLES, change, list, note, pages, role_path};
use crate::args::{AclCommand, ClientArgs};
use crate::error::CliError;
use crate::output::{cell, plain};
use crate::session::Session;

const ACLS: &str = "/api/v1/acls";

/// The order of role and pattern, if both could be the name of a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AclOrder {
    RoleFirst,
    PatternFirst,
}

impl AclOrder {
    /// Returns the role and the pattern.
    fn of<'a>(self, first: &'a str, second: &'a str) -> (&'a str, &'a str) {
        let is_role_first = match (Name::new(first).is_ok(), Name::new(second).is_ok()) {
            (true, false) => true,
            (false, true) => false,
            (true, true) | (false, false) => self == Self::RoleFirst,
        };
        if is_role_first {
            (first, second)
        } else {
            (second, first)
        }
    }
}

/// `concord acl ...`
pub(crate) async fn acls(
    session: &mut Session,
    command: &AclCommand,
    order: AclOrder,
) -> Result<(), CliError> {
    match command {
        AclCommand::Set {
            role,
            pattern,
            permissions,
            ..
        }
        | AclCommand::Create {
            pattern,
            role,
            permissions,
            ..
        } => {
            let body = json!({"role": role, "pattern": pattern, "permissions": permissions.names()});
            let answer: Value = session
                .client
                .send(&Request::put(ACLS).json(&body))
                .await?
                .data()?;
            let narrowed = answer.get("tokens_narrowed").and_then(Value::as_u64);
            let effect = narrowed.map(|count| {
                let tokens = if count == 1 { "token" } else { "tokens" };
                format!("the ACL narrows {count} {tokens} with the role {role}")
            });
            match (command, effect) {
                _ if session.out.is_json() => session.out.json(&answer)?,
                (AclCommand::Create { .. }, Some(effect)) => {
                    session.out.line(format!("created: {effect}"))?
                }
                // Scripts compare the output of `set`.
                (_, effect) => {
                    session.out.line("set")?;
                    session.out.flush()?;
                    effect.iter().for_each(|effect| note(effect));
                }
            }
            note_unallowed(session, role, permissions.names()).await
        }
        AclCommand::List { role: None, .. } => list_all(session).await,
        AclCommand::List { role: Some(role), .. } => {
            let answer: Value = session
                .client
                .send(&Request::get(ACLS).query("role", Some(role)))
                .await?
                .data()?;
            if session.out.is_json() {
                return session.out.json(&answer);
            }
            print(session, Some(&answer))
        }
        AclCommand::Delete { first, second, .. } => {
            let (role, pattern) = order.of(first, second);
            let request = Request::delete(ACLS)
                .query("role", Some(role))
                .query("pattern", Some(pattern));
            change(session, request, "deleted").await?;
            // The change is made, so an error of this request is not one of the command.
            let left = read_role(session, role).await.unwrap_or_default();
            if left
                .get("acls")
                .and_then(Value::as_array)
                .is_some_and(Vec::is_empty)
            {
                note(&format!(
                    "role {role} has no ACL now, so it applies to every key again"
                ));
            }
            Ok(())
        }
    }
}

async fn read_role(session: &Session, role: &str) -> Result<Value, CliError> {
    Ok(session
        .client
        .send(&Request::get(role_path(role)))
        .await?
        .data()?)
}

/// Prints a note if the ACL contains permissions that the role lacks, because these have no effect.
async fn note_unallowed(session: &Session, role: &str, permissions: &[String]) -> Result<(), CliError> {
    let answer = read_role(session, role).await?;
    let allowed = answer.get("permissions").and_then(Value::as_array);
    let is_allowed = |name: &String| allowed.into_iter().flatten().any(|one| one == name.as_str());
    let missing: Vec<_> = permissions
        .iter()
        .filter(|name| *name != "*" && !is_allowed(name))
        .map(String::as_str)
        .collect();
    if !missing.is_empty() {
        let advice = match answer.get("builtin") == Some(&Value::Bool(true)) {
            true => "create a role that allows it",
            false => "use `concord role update`",
        };
        let missing = missing.join(",");
        note(&format!(
            "role {role} does not allow {missing}, and an ACL cannot add it: {advice}"
        ));
    }
    Ok(())
}

async fn list_all(session: &mut Session) -> Result<(), CliError> {
    let mut all = Vec::new();
    for role in pages(session, ROLES, "roles").await? {
        let acls = role.get("acls").and_then(Value::as_array).into_iter().flatten();
        all.extend(acls.map(|acl| {
            json!({"role": role.get("role"), "pattern": acl.get("pattern"), "permissions": acl.get("permissions")})
        }));
    }
    if session.out.is_json() {
        return session.out.json(&Value::Array(all));
    }
    let rows = all.iter().map(|acl| {
        vec![
            cell(&plain(acl.get("pattern"))),
            plain(acl.get("role")),
            list(acl.get("permissions")),
        ]
    });
    session.out.table(&["PATTERN", "ROLE", "PERMISSIONS"], rows)
}

/// Prints the ACLs of one role.
pub(super) fn print(session: &mut Session, acls: Option<&Value>) -> Result<(), CliError> {
    let found = acls.and_then(Value::as_array);
    let rows = found
        .into_iter()
        .flatten()
        .map(|acl| vec![cell(&plain(acl.get("pattern"))), list(acl.get("permissions"))]);
    session.out.table(&["PATTERN", "PERMISSIONS"], rows)
}

impl AclCommand {
    pub(crate) fn client_args(&self) -> &ClientArgs {
        match self {
            Self::Set { client, .. }
            | Self::Create { client, .. }
            | Self::List { client, .. }
            | Self::Delete { client, .. } => client,
        }
    }
}
