//! The arguments of `concord token`, `role`, `acl`, `whoami`, `can-i` and `explain-access`.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::{ClientArgs, any_duration, token_reference};

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Print a new secret for a root token, for `auth.root_token_file` or `CONCORD_ROOT_TOKEN`. Sends no
    /// request.
    Generate(ClientArgs),
    /// Create a token and print its secret. The secret cannot be shown again.
    Create(CreateTokenArgs),
    /// List tokens, without their secrets.
    List(ClientArgs),
    /// Show one token.
    Show(NamedTokenArgs),
    /// Revoke a token permanently.
    Revoke {
        #[command(flatten)]
        token: NamedTokenArgs,
        /// Revoke the token even if no token can administer the cluster afterwards.
        #[arg(long)]
        force: bool,
    },
    /// Give a token a new secret and print it. The secret cannot be shown again.
    Rotate {
        /// The id, name or secret of the token.
        #[arg(value_parser = token_reference)]
        token: String,
        /// How long the old secret stays valid.
        #[arg(long, value_parser = any_duration, value_name = "TIME")]
        grace: Option<Duration>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Grant a role to a token.
    Grant(TokenRoleArgs),
    /// Remove a role from a token.
    Take(TakeArgs),
}

#[derive(Debug, Args)]
pub(crate) struct TakeArgs {
    #[command(flatten)]
    pub(crate) from: TokenRoleArgs,
    /// Remove the role even if no token can administer the cluster afterwards.
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Debug, Args)]
pub(crate) struct CreateTokenArgs {
    /// The name of the token. It must be unique.
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// A role of the token. Can be repeated. Without roles and permissions the token allows nothing.
    #[arg(long = "role")]
    pub(crate) roles: Vec<String>,
    /// Permissions of the token itself, at every key: read, write, delete, admin or *, comma-separated.
    #[arg(long, value_delimiter = ',')]
    pub(crate) permissions: Vec<String>,
    /// How long the token is valid, for example 12h or 30d. Without it, the token is valid until it is
    /// revoked.
    #[arg(long, value_name = "TIME")]
    pub(crate) ttl: Option<String>,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct NamedTokenArgs {
    /// The id, name or secret of the token.
    #[arg(value_parser = token_reference)]
    pub(crate) token: String,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct TokenRoleArgs {
    /// The id, name or secret of the token.
    #[arg(value_parser = token_reference)]
    pub(crate) token: String,
    /// The name of the role.
    pub(crate) role: String,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RoleCommand {
    /// Create a role. Without --at it applies to every key until it has an ACL.
    Create {
        #[command(flatten)]
        role: RoleArgs,
        /// Apply the role only to keys that match this pattern. `*` matches any characters, everything else
        /// matches itself. Can be repeated.
        #[arg(long, value_name = "PATTERN")]
        at: Vec<String>,
    },
    /// Change the permissions of a role, for all tokens that have it.
    Update(RoleArgs),
    /// List roles.
    List(ClientArgs),
    /// Show a role with its ACLs.
    Show(NamedRoleArgs),
    /// Delete a role with its ACLs. All tokens that have it lose it.
    Delete(NamedRoleArgs),
    /// Grant a role to a token, as `token grant` does.
    Grant(TokenRoleArgs),
    /// Remove a role from a token, as `token take` does.
    Revoke(TakeArgs),
}

#[derive(Debug, Args)]
pub(crate) struct RoleArgs {
    /// The name of the role.
    pub(crate) role: String,
    #[command(flatten)]
    pub(crate) permissions: PermissionArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

/// Permissions, as the last argument or as an option.
#[derive(Debug, Args)]
pub(crate) struct PermissionArgs {
    /// Permissions: read, write, delete, admin or *, comma-separated.
    #[arg(
        value_name = "PERMISSIONS",
        value_delimiter = ',',
        required_unless_present = "permissions",
        conflicts_with = "permissions"
    )]
    listed: Vec<String>,
    /// The permissions as an option.
    #[arg(long, value_delimiter = ',')]
    permissions: Vec<String>,
}

impl PermissionArgs {
    pub(crate) fn names(&self) -> &[String] {
        if self.listed.is_empty() {
            &self.permissions
        } else {
            &self.listed
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct NamedRoleArgs {
    /// The name of the role.
    pub(crate) role: String,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AclCommand {
    /// Apply a role to keys that match a pattern. The first ACL narrows the role to its pattern.
    Set {
        /// The name of the role.
        role: String,
        /// The key pattern. `*` matches any characters, everything else matches itself.
        pattern: String,
        #[command(flatten)]
        permissions: PermissionArgs,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Do the same as `set`, with the pattern before the role.
    Create {
        /// The key pattern. `*` matches any characters, everything else matches itself.
        pattern: String,
        /// The name of the role.
        role: String,
        #[command(flatten)]
        permissions: PermissionArgs,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// List the ACLs of a role, or of all roles.
    List {
        /// The name of the role.
        role: Option<String>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Delete an ACL of a role. The last ACL of a role cannot be deleted.
    ///
    /// Role and pattern can have either order. If both could be the name of a role, `acl delete` takes the role
    /// first, and `cluster acl delete` the pattern.
    Delete {
        /// The name of the role, or the pattern of the ACL.
        #[arg(value_name = "ROLE|PATTERN")]
        first: String,
        /// The other of the two.
        #[arg(value_name = "PATTERN|ROLE")]
        second: String,
        #[command(flatten)]
        client: ClientArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CanIArgs {
    /// The action: read, write, delete or admin.
    pub(crate) action: String,
    /// The key.
    pub(crate) key: String,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ExplainAccessArgs {
    /// The id, name or secret of the token.
    #[arg(value_parser = token_reference)]
    pub(crate) token: String,
    /// The key.
    pub(crate) key: String,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}
