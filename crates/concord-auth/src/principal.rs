//! Principals: the identity that a request runs as, with its rights.

use std::collections::BTreeSet;
use std::fmt;
use std::num::NonZeroU64;
use std::sync::Arc;

use concord_core::ids::{Revision, Timestamp};
use concord_core::{Command, Guard, LeaseId, Lifetime, Operation, PrincipalId, ReadView, Txn};

use crate::login::LoggedIn;
use crate::name::Name;
use crate::permission::{Permission, Permissions};
use crate::policy::{TenantId, principal_id};
use crate::rights::{Place, Rights};
use crate::token::TokenId;

/// The roles that always exist. Their permissions cannot be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum BuiltinRole {
    /// All permissions.
    Admin,
    /// `read`, `write` and `delete`.
    Editor,
    /// `read` only.
    Viewer,
    /// No permissions.
    None,
}

impl BuiltinRole {
    /// All built-in roles.
    pub const ALL: [Self; 4] = [Self::Admin, Self::Editor, Self::Viewer, Self::None];

    /// Returns the name of the role in every interface.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Admin => "admin",
            Self::Editor => "editor",
            Self::Viewer => "viewer",
            Self::None => "none",
        }
    }

    /// Returns the built-in role with this name, if there is one.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.name() == name)
    }

    /// Returns whether ACLs can narrow the role. `admin` always applies to the cluster, and `none` to nothing.
    #[must_use]
    pub const fn takes_acls(self) -> bool {
        matches!(self, Self::Editor | Self::Viewer)
    }

    /// Returns the permissions of the role.
    #[must_use]
    pub const fn permissions(self) -> Permissions {
        match self {
            Self::Admin => Permissions::ALL,
            Self::Editor => Permissions::of(&[Permission::Read, Permission::Write, Permission::Delete]),
            Self::Viewer => Permissions::of(&[Permission::Read]),
            Self::None => Permissions::NONE,
        }
    }
}

/// The identity that a request runs as, with its rights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    who: Who,
    expires_at: Option<Timestamp>,
    /// The policy revision that set the password with which the principal has logged in.
    password: Option<NonZeroU64>,
    rights: Arc<Rights>,
    shares_leases: bool,
    past_begins: Revision,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Who {
    Embedder,
    Anonymous,
    Role(BuiltinRole),
    Token {
        /// The id of the presented secret. For a token that was recognized by its name, the id of its current
        /// secret.
        secret: TokenId,
        id: TokenId,
        name: Option<Name>,
        /// The tenant of the token. If the token has the roles of several tenants, the first by id.
        tenant: Option<TenantId>,
    },
}

impl Principal {
    /// Returns the principal of the process that embeds the store. It has all rights, because it holds the
    /// data anyway.
    #[must_use]
    pub fn embedder() -> Self {
        Self::unscoped(Who::Embedder, Permissions::ALL)
    }

    /// Returns the principal of all callers of a node without authentication. It has all rights. The server
    /// is responsible for the default of listening on the loopback address only.
    #[must_use]
    pub fn anonymous() -> Self {
        Self::unscoped(Who::Anonymous, Permissions::ALL)
    }

    /// Returns a principal with one built-in role.
    #[must_use]
    pub fn with_role(role: BuiltinRole) -> Self {
        Self::unscoped(Who::Role(role), role.permissions())
    }

    pub(crate) fn token(token: Who, expires_at: Option<Timestamp>, rights: Rights) -> Self {
        Self {
            who: token,
            expires_at,
            password: None,
            rights: Arc::new(rights),
            shares_leases: false,
            past_begins: Revision::new(0),
        }
    }

    /// Returns the same principal, which expires at this time if it does not earlier.
    pub(crate) fn until(mut self, end: Timestamp) -> Self {
        self.expires_at = Some(self.expires_at.map_or(end, |own| own.min(end)));
        self
    }

    /// Returns the same principal, which reads nothing before this revision unless it may read every key.
    pub(crate) fn since(mut self, oldest: Revision) -> Self {
        if !self
            .rights
            .in_place(Place::Cluster)
            .covers(BuiltinRole::Viewer.permissions())
        {
            self.past_begins = oldest;
        }
        self
    }

    /// Returns the oldest revision that the principal may read. It is 0, unless its tenant's id may have had another owner.
    #[doc(hidden)]
    #[must_use]
    pub const fn past_begins(&self) -> Revision {
        self.past_begins
    }

    /// Returns the same principal after a login with the password that this policy revision set.
    pub(crate) const fn logged_in(mut self, password: NonZeroU64) -> Self {
        self.password = Some(password);
        self
    }

    /// Returns a token principal with these rights.
    #[cfg(test)]
    pub(crate) fn holding(rights: Rights) -> Self {
        let id = TokenId::from_bytes([7; TokenId::BYTES]);
        let token = Who::Token {
            secret: id,
            id,
            name: None,
            tenant: None,
        };
        Self::token(token, None, rights)
    }

    fn unscoped(who: Who, permissions: Permissions) -> Self {
        Self {
            who,
            expires_at: None,
            password: None,
            rights: Arc::new(Rights::everywhere(permissions)),
            shares_leases: false,
            past_begins: Revision::new(0),
        }
    }

    /// Returns the permissions by key.
    #[must_use]
    pub fn rights(&self) -> &Rights {
        &self.rights
    }

    pub(crate) const fn shared_rights(&mut self) -> &mut Arc<Rights> {
        &mut self.rights
    }

    /// Returns the public id of the token, which is the same for all of its secrets. `None` if the principal
    /// is not a token.
    #[must_use]
    pub const fn token_id(&self) -> Option<TokenId> {
        match &self.who {
            Who::Token { id, .. } => Some(*id),
            Who::Embedder | Who::Anonymous | Who::Role(_) => None,
        }
    }

    /// Returns the login, if the principal has logged in with a password.
    #[must_use]
    pub fn login(&self) -> Option<LoggedIn> {
        let (user, password) = (self.token_id()?, self.password?);
        Some(LoggedIn { user, password })
    }

    /// Returns the id of the presented secret. `None` if the principal is not a token.
    #[must_use]
    pub const fn secret_id(&self) -> Option<TokenId> {
        match &self.who {
            Who::Token { secret, .. } => Some(*secret),
            Who::Embedder | Who::Anonymous | Who::Role(_) => None,
        }
    }

    /// Returns the id under which the store keeps leases and idempotency keys of this principal. All
    /// principals that are not tokens share [`PrincipalId::NOBODY`].
    #[must_use]
    pub fn id(&self) -> PrincipalId {
        match &self.who {
            Who::Token { id, .. } => principal_id(*id),
            Who::Embedder | Who::Anonymous | Who::Role(_) => PrincipalId::NOBODY,
        }
    }

    /// Returns the namespace of the principal's tenant, if it has one. Requests count against the quota of
    /// this namespace.
    #[must_use]
    pub fn tenant(&self) -> Option<&[u8]> {
        match &self.who {
            Who::Token { tenant, .. } => tenant.as_ref().map(TenantId::namespace),
            Who::Embedder | Who::Anonymous | Who::Role(_) => None,
        }
    }

    /// Returns whether the principal lacks `read`, `write` or `delete` at some key. A confined principal can
    /// use only its own leases.
    ///
    /// Lacking one of the three permissions is enough, because a lease involves all of them. Its answers
    /// contain keys, attaching a key is a write, and its end deletes all attached keys, whoever wrote them.
    /// Without this rule, a principal without `delete` could delete other callers' keys: it could revoke
    /// their lease, or stop renewing a lease that they attached keys to.
    ///
    /// The restriction affects nothing else. Reads are filtered by the `read` permission alone
    /// ([`Principal::sight`]), and each key is authorized separately. A lease belongs to the principal that
    /// created it, even if its rights change later, so locks and elections work as usual.
    #[must_use]
    pub fn is_confined(&self) -> bool {
        let needed = BuiltinRole::Editor.permissions();
        !self.rights.covers_everywhere(needed) && !self.rights.in_place(Place::Cluster).covers(needed)
    }

    /// Returns the guard to wrap the requests of a principal in, after they were authorized by the policy at this
    /// revision. `None` if no policy can take the rights of this principal. An anonymous principal loses them when
    /// the policy requires tokens ([`Policy::requires_tokens`](crate::Policy::requires_tokens)).
    #[must_use]
    pub fn guard(&self, policy_revision: u64) -> Option<Guard> {
        match &self.who {
            Who::Token { id, tenant, .. } => Some(Guard {
                policy_revision,
                expires_at: self.expires_at,
                principal: principal_id(*id),
                is_confined: self.is_confined(),
                tenant: tenant.as_ref().map(|tenant| tenant.namespace().to_vec().into()),
            }),
            Who::Anonymous => Some(Guard {
                policy_revision,
                expires_at: None,
                principal: PrincipalId::NOBODY,
                is_confined: false,
                tenant: None,
            }),
            Who::Embedder | Who::Role(_) => None,
        }
    }

    /// Returns the same principal with the rules of etcd for leases, unless it belongs to a tenant. It needs no
    /// permission for its own leases, and can use those of others: see [`Principal::guard_for`].
    #[must_use]
    pub fn sharing_leases(mut self) -> Self {
        self.shares_leases = self.tenant().is_none();
        self
    }

    /// Returns whether the rules of [`Principal::sharing_leases`] apply.
    #[must_use]
    pub const fn shares_leases(&self) -> bool {
        self.shares_leases
    }

    /// Returns the guard for a command that was authorized by the policy of this view.
    ///
    /// A principal that shares leases can renew the lease of another one and attach keys to it, if it may write all
    /// keys of that lease. It can never revoke it: the owner can attach a key between this view and apply.
    #[must_use]
    pub fn guard_for(&self, command: &Command, view: &ReadView) -> Option<Guard> {
        let mut guard = self.guard(view.policy_revision())?;
        if guard.is_confined && self.shares_leases {
            let writes = Permissions::of(&[Permission::Write]);
            let may_write = |key| self.rights.in_place(Place::Key(key)).covers(writes);
            let may_use = |id: &LeaseId| {
                view.lease(*id)
                    .is_some_and(|lease| lease.owner == guard.principal)
                    || view.lease_keys(*id, None).all(may_write)
            };
            let used = used_leases(command);
            guard.is_confined = used.is_empty() || !used.iter().all(may_use);
        }
        Some(guard)
    }

    /// Returns the kind of the principal as one word.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match &self.who {
            Who::Embedder => "embedder",
            Who::Anonymous => "anonymous",
            Who::Role(_) => "role",
            Who::Token { .. } => "token",
        }
    }

    /// Returns the name of the role or of the token. `None` if there is no name.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        match &self.who {
            Who::Role(role) => Some(role.name()),
            Who::Token { name, .. } => name.as_ref().map(Name::as_str),
            Who::Embedder | Who::Anonymous => None,
        }
    }

    /// Returns the rights by which reads must be filtered. `None` if the principal may read every key.
    #[must_use]
    pub fn sight(&self) -> Option<&Rights> {
        let reads = Permissions::of(&[Permission::Read]);
        (!self.rights.covers_everywhere(reads)).then_some(&*self.rights)
    }

    /// Returns when the principal expires: as soon as the replicated clock reaches this time.
    #[must_use]
    pub const fn expires_at(&self) -> Option<Timestamp> {
        self.expires_at
    }
}

/// Returns the leases that a renewal, a put or a transaction uses. Empty for all other commands.
fn used_leases(command: &Command) -> BTreeSet<LeaseId> {
    let mut lifetimes = Vec::new();
    if let Command::LeaseKeepAlive { lease } = command {
        lifetimes.push(Lifetime::Lease(*lease));
    } else if let Command::Put { lifetime, .. } = command {
        lifetimes.push(*lifetime);
    } else if let Command::Txn(txn) = command {
        add_lifetimes(txn, &mut lifetimes);
    }
    let leases = lifetimes.into_iter().filter_map(|lifetime| match lifetime {
        Lifetime::Lease(lease) => Some(lease),
        Lifetime::Forever | Lifetime::Ttl(_) => None,
    });
    leases.collect()
}

fn add_lifetimes(txn: &Txn, all: &mut Vec<Lifetime>) {
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            Operation::Put { item, .. } => all.push(item.lifetime),
            Operation::Touch(item) => all.push(item.lifetime),
            Operation::Txn(nested) => add_lifetimes(nested, all),
            Operation::Get { .. } | Operation::Delete { .. } => {}
        }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.who {
            Who::Embedder => f.write_str("embedder"),
            Who::Anonymous => f.write_str("anonymous"),
            Who::Role(role) => f.write_str(role.name()),
            Who::Token { name: Some(name), .. } => write!(f, "token {name}"),
            Who::Token { id, name: None, .. } => write!(f, "token {id}"),
        }
    }
}
