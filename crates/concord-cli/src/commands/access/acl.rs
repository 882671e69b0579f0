//! `concord acl`: narrows roles to some keys.

use concord_auth::Name;
use concord_core::plural::counted;
use concord_http::json::{AclBody, RoleBody, permissions};
use concord_kv::Concord;
use serde_json::json;

use super::{all_roles, changed};
use crate::args::{AclCommand, ClientArgs};
use crate::error::CliError;
use crate::output::{Out, cell, note};
use crate::session::Session;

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
    Session { db, out, .. }: &mut Session,
    command: &AclCommand,
    order: AclOrder,
) -> Result<(), CliError> {
    match command {
        AclCommand::Set {
            role,
            pattern,
            permissions: given,
            ..
        }
        | AclCommand::Create {
            pattern,
            role,
            permissions: given,
            ..
        } => {
            let count = db
                .narrow_role(role, pattern, permissions(given.names())?)
                .await?
                .tokens;
            let effect = format!("the ACL narrows {} with the role {role}", counted(count, "token"));
            if out.is_json() || matches!(command, AclCommand::Create { .. }) {
                out.answer(
                    &json!({ "changed": true, "tokens_narrowed": count }),
                    format!("created: {effect}"),
                )?;
            } else {
                // Scripts compare the output of `set`.
                out.line("set")?;
                out.flush()?;
                note(&effect);
            }
            // The ACL is set, so a failed read only omits the note.
            if let Ok(role) = db.role(role).await {
                note_unallowed(&RoleBody::new(&role), given.names());
            }
            Ok(())
        }
        AclCommand::List { role: None, .. } => list_all(db, out).await,
        AclCommand::List { role: Some(role), .. } => print(out, &RoleBody::new(&db.role(role).await?).acls),
        AclCommand::Delete { first, second, .. } => {
            let (role, pattern) = order.of(first, second);
            changed(out, db.delete_acl(role, pattern).await, "deleted")
        }
    }
}

/// Prints a note if the ACL contains permissions that the role lacks, because these have no effect.
fn note_unallowed(role: &RoleBody, permissions: &[String]) {
    let given = permissions.iter().map(String::as_str);
    let missing: Vec<_> = given
        .filter(|name| *name != "*" && !role.permissions.contains(name))
        .collect();
    if !missing.is_empty() {
        let advice = match role.builtin {
            true => "create a role that allows it",
            false => "use `concord role update`",
        };
        let (role, missing) = (&role.role, missing.join(","));
        note(&format!(
            "role {role} does not allow {missing}, and an ACL cannot add it: {advice}"
        ));
    }
}

async fn list_all(db: &Concord, out: &mut Out) -> Result<(), CliError> {
    let roles = all_roles(db).await?;
    let all = roles
        .iter()
        .flat_map(|role| role.acls.iter().map(|acl| (&role.role, acl)));
    if out.is_json() {
        let all = all.map(
            |(role, acl)| json!({ "role": role, "pattern": acl.pattern, "permissions": acl.permissions }),
        );
        return out.json(&all.collect());
    }
    let rows = all.map(|(role, acl)| vec![cell(&acl.pattern), role.clone(), acl.permissions.join(",")]);
    out.table(&["PATTERN", "ROLE", "PERMISSIONS"], rows)
}

/// Prints the ACLs of one role.
pub(super) fn print(out: &mut Out, acls: &[AclBody]) -> Result<(), CliError> {
    if out.is_json() {
        return out.body(&acls);
    }
    let rows = acls
        .iter()
        .map(|acl| vec![cell(&acl.pattern), acl.permissions.join(",")]);
    out.table(&["PATTERN", "PERMISSIONS"], rows)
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
