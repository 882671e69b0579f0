//! Reads and changes the tokens and roles of the node's cluster.

use std::time::Duration;

use bytes::Bytes;
use concord_auth::policy::{Explanation, Lifetime, NewToken, PAGE_MAX, RoleInfo};
use concord_auth::token::{ENTROPY_BYTES, Secret, TokenId};
use concord_auth::{BuiltinRole, Edit, Name, Pattern, Permission, Permissions, Policy, PolicyError, Read};
use concord_core::ids::{Revision, Timestamp};
use concord_core::key::Key;
use concord_core::options::{ReadConsistency, ReadPlan};
use concord_core::view::ReadView;
use concord_core::{MachineVersion, PolicyChange};
use concord_node::authorizer::{later, present};
use concord_node::service::AuthorizedView;

use super::Local;
use super::once::Outcome;
use crate::access::{Insists, IssuedToken, Narrowed, TokenDetails, Whoami};
use crate::concord::access::TokenRequest;
use crate::error::{Error, ErrorKind};

impl Local {
    pub(in crate::concord) async fn tokens(
        &self,
        after: Option<TokenId>,
    ) -> Result<Vec<TokenDetails>, Error> {
        let seen = self.policy_view().await?;
        let policy = policy(&seen);
        let tokens = policy.tokens_with_secrets(after, PAGE_MAX)?.into_iter();
        let details = tokens.map(|(token, old_secrets)| TokenDetails {
            has_password: policy.has_password(token.id),
            token,
            old_secrets,
        });
        Ok(details.collect())
    }

    pub(in crate::concord) async fn token(&self, token: &str) -> Result<TokenDetails, Error> {
        let seen = self.policy_view().await?;
        let policy = policy(&seen);
        let token = policy.find_token(token)?;
        Ok(TokenDetails {
            old_secrets: policy.old_secrets(token.id)?,
            has_password: policy.has_password(token.id),
            token,
        })
    }

    pub(in crate::concord) async fn revoke_token(
        &self,
        token: &str,
        insists: Insists,
    ) -> Result<Revision, Error> {
        let revoke =
            |policy: &Policy<&ReadView>, _| Ok((policy.revoke_token(policy.find_token(token)?.id)?, ()));
        self.change_as(insists, revoke)
            .await
            .map(|((), revision)| revision)
    }

    pub(in crate::concord) async fn rotate_token(
        &self,
        token: &str,
        grace: Duration,
    ) -> Result<IssuedToken, Error> {
        let secret = Secret::from_entropy(&self.service().random::<ENTROPY_BYTES>());
        let hash = secret.hash();
        let rotated = self.change_with(|policy, now| {
            let old = policy.find_token(token)?;
            let issued = IssuedToken {
                secret: secret.clone(),
                id: old.id,
                expires_at: old.expires_at,
                has_password: policy.has_password(old.id),
                is_enforced: self.caller().is_restricted() || self.service().requires_tokens(),
            };
            Ok((policy.rotate_token(old.id, hash, now, later(now, grace))?, issued))
        });
        Ok(rotated.await?.0)
    }

    pub(in crate::concord) async fn grant_role(&self, token: &str, role: &str) -> Result<Revision, Error> {
        let role = name_of(role)?;
        self.change_policy(|policy, _| Ok((policy.grant_role(policy.find_token(token)?.id, &role)?, ())))
            .await
    }

    pub(in crate::concord) async fn take_role(
        &self,
        token: &str,
        role: &str,
        insists: Insists,
    ) -> Result<Revision, Error> {
        let role = name_of(role)?;
        let take =
            |policy: &Policy<&ReadView>, _| Ok((policy.take_role(policy.find_token(token)?.id, &role)?, ()));
        self.change_as(insists, take).await.map(|((), revision)| revision)
    }

    pub(in crate::concord) async fn create_role(
        &self,
        role: &str,
        permissions: Permissions,
        patterns: &[Bytes],
    ) -> Result<Revision, Error> {
        let role = name_of(role)?;
        let patterns = patterns.iter().map(pattern_of).collect::<Result<Vec<_>, _>>()?;
        self.change_policy(|policy, _| Ok((policy.create_role_at(&role, permissions, &patterns)?, ())))
            .await
    }

    pub(in crate::concord) async fn update_role(
        &self,
        role: &str,
        permissions: Permissions,
    ) -> Result<Revision, Error> {
        let role = name_of(role)?;
        self.change_policy(|policy, _| Ok((policy.update_role(&role, permissions)?, ())))
            .await
    }

    pub(in crate::concord) async fn delete_role(&self, role: &str) -> Result<Revision, Error> {
        let role = name_of(role)?;
        self.change_policy(|policy, _| Ok((policy.delete_role(&role)?, ())))
            .await
    }

    pub(in crate::concord) async fn role(&self, role: &str) -> Result<RoleInfo, Error> {
        let role = name_of(role)?;
        let seen = self.policy_view().await?;
        Ok(policy(&seen).role(&role)?)
    }

    pub(in crate::concord) async fn roles(&self, after: Option<&str>) -> Result<Vec<RoleInfo>, Error> {
        let after = after.map(name_of).transpose()?;
        let seen = self.policy_view().await?;
        let policy = policy(&seen);
        let mut roles = Vec::new();
        if after.is_none() {
            for role in BuiltinRole::ALL {
                roles.push(policy.role(&name_of(role.name())?)?);
            }
        }
        roles.extend(policy.roles(after.as_ref(), PAGE_MAX)?);
        Ok(roles)
    }

    pub(in crate::concord) async fn set_acl(
        &self,
        role: &str,
        pattern: impl AsRef<[u8]>,
        permissions: Permissions,
    ) -> Result<Narrowed, Error> {
        let (role, pattern) = (name_of(role)?, pattern_of(pattern)?);
        if BuiltinRole::named(role.as_str()).is_some_and(BuiltinRole::takes_acls) {
            self.wait_for_fourth("would ignore the ACLs of a built-in role")
                .await?;
        }
        let set = self.change_with(|policy, now| {
            let edits = policy.set_acl(&role, &pattern, permissions)?;
            Ok((edits, policy.tokens_narrowed(&role, &pattern, permissions, now)?))
        });
        let (tokens, revision) = set.await?;
        Ok(Narrowed { revision, tokens })
    }

    pub(in crate::concord) async fn delete_acl(
        &self,
        role: &str,
        pattern: impl AsRef<[u8]>,
    ) -> Result<Revision, Error> {
        let (role, pattern) = (name_of(role)?, pattern_of(pattern)?);
        self.change_policy(|policy, _| Ok((policy.delete_acl(&role, &pattern)?, ())))
            .await
    }

    pub(in crate::concord) async fn whoami(&self) -> Result<Whoami, Error> {
        let seen = self.view((), |()| Read::Whoami, &self.read_plan()).await?;
        let principal = seen.principal();
        let id = principal.token_id();
        Ok(Whoami {
            principal: principal.to_string(),
            token: id.map(|id| policy(&seen).token(id)).transpose()?,
            old_secrets: id
                .map(|id| policy(&seen).old_secrets(id))
                .transpose()?
                .unwrap_or_default(),
            has_password: id.is_some_and(|id| policy(&seen).has_password(id)),
            tenant: principal
                .tenant()
                .map(|id| String::from_utf8_lossy(id).into_owned()),
            everywhere: principal.rights().at_every_key(),
        })
    }

    pub(in crate::concord) async fn can_i(
        &self,
        permission: Permission,
        key: impl AsRef<[u8]>,
    ) -> Result<bool, Error> {
        let seen = self.view((), |()| Read::Whoami, &self.read_plan()).await?;
        let rights = seen.principal().rights();
        let found = match permission {
            Permission::Admin => rights.at_every_key(),
            Permission::Read | Permission::Write | Permission::Delete => rights.at(key.as_ref()),
        };
        Ok(found.covers(Permissions::of(&[permission])))
    }

    pub(in crate::concord) async fn check_hold(&self, key: &Key, needs: Permissions) -> Result<(), Error> {
        if !self.caller().is_restricted() {
            return Ok(());
        }
        let plan = ReadPlan {
            consistency: ReadConsistency::Eventual,
            min_revision: None,
            max_staleness: None,
            timeout: self.request_timeout(),
        };
        let subject = (key.clone(), needs);
        let authorized = self.service().view(
            self.caller(),
            subject,
            |(key, needs)| Read::Hold(key.as_bytes(), *needs),
            &plan,
        );
        authorized.await.map(drop)
    }

    pub(in crate::concord) async fn explain_access(
        &self,
        token: &str,
        key: impl AsRef<[u8]>,
    ) -> Result<Explanation, Error> {
        let seen = self.policy_view().await?;
        let policy = policy(&seen);
        let id = policy.find_token(token)?.id;
        Ok(policy.explain(id, key.as_ref(), present(seen.view()))?)
    }

    pub(in crate::concord) async fn create_token(&self, request: TokenRequest) -> Result<IssuedToken, Error> {
        if request.ttl.is_some_and(|ttl| ttl < Duration::from_millis(1)) {
            return Err(Error::new(
                ErrorKind::InvalidTtl,
                "the ttl of a token must be 1 ms or more",
            ));
        }
        let secret = Secret::from_entropy(&self.service().random::<ENTROPY_BYTES>());
        let hash = secret.hash();
        let name = request.name.as_deref().map(name_of).transpose()?;
        let roles = request.roles.iter().map(|role| name_of(role));
        let roles = roles.collect::<Result<Vec<_>, _>>()?;
        let made = self.change_with(|policy, now| {
            let expires_at = request.ttl.map(|ttl| later(now, ttl));
            let token = NewToken {
                hash,
                name: name.clone(),
                lifetime: Lifetime { now, expires_at },
                permissions: request.permissions,
                roles: roles.clone(),
            };
            let issued = IssuedToken {
                secret: secret.clone(),
                id: hash.id(),
                expires_at,
                has_password: false,
                is_enforced: self.caller().is_restricted() || self.service().requires_tokens(),
            };
            Ok((policy.create_token(&token)?, issued))
        });
        Ok(made.await?.0)
    }

    /// Waits until all members know the records of machine version 4. A caller that may not change the policy does not
    /// wait: its change is rejected.
    pub(super) async fn wait_for_fourth(&self, otherwise: &str) -> Result<(), Error> {
        let (service, timeout) = (self.service(), self.request_timeout());
        if service.has_version(MachineVersion::FOURTH) {
            return Ok(());
        }
        self.policy_view().await?;
        service
            .wait_for_version(MachineVersion::FOURTH, otherwise, timeout)
            .await
    }

    pub(super) async fn policy_view(&self) -> Result<AuthorizedView, Error> {
        self.view((), |()| Read::Policy, &self.read_plan()).await
    }

    pub(super) async fn change_policy(
        &self,
        change: impl Fn(&Policy<&ReadView>, Timestamp) -> Change<()>,
    ) -> Result<Revision, Error> {
        let ((), revision) = self.change_with(change).await?;
        Ok(revision)
    }

    pub(super) async fn change_with<T: Outcome>(
        &self,
        change: impl Fn(&Policy<&ReadView>, Timestamp) -> Change<T>,
    ) -> Result<(T, Revision), Error> {
        self.change_as(Insists::No, change).await
    }

    pub(super) async fn change_as<T: Outcome>(
        &self,
        insists: Insists,
        change: impl Fn(&Policy<&ReadView>, Timestamp) -> Change<T>,
    ) -> Result<(T, Revision), Error> {
        // A caller that needs no token can always create another administrator.
        let may_lock_out = insists == Insists::Yes || !self.caller().is_restricted();
        let change = |policy: &Policy<&ReadView>, now| {
            let (edits, outcome) = change(policy, now)?;
            if !may_lock_out && policy.loses_administrators(&edits, now)? {
                return Err(last_administrator());
            }
            Ok((PolicyChange::new(policy.revision(), edits), outcome))
        };
        self.change_once(change).await
    }
}

type Change<T> = Result<(Vec<Edit>, T), PolicyError>;

pub(super) fn policy(seen: &AuthorizedView) -> Policy<&ReadView> {
    Policy::of(seen.view())
}

fn last_administrator() -> PolicyError {
    PolicyError::Protected {
        name: "the last administrator".to_owned(),
        reason: "no other token can administer the cluster; create another administrator first, or use force \
                 to revoke the token or its role",
    }
}

pub(super) fn name_of(text: &str) -> Result<Name, Error> {
    Ok(Name::new(text)?)
}

fn pattern_of(pattern: impl AsRef<[u8]>) -> Result<Pattern, Error> {
    Ok(Pattern::new(pattern.as_ref().to_vec())?)
}
