//! Authorization: the only module that can create an [`Authorized`] request.

use std::fmt;

use concord_core::reply::RequestPart;
use concord_core::{KeyRange, LeaseId, ReadView};

use crate::action::{Action, ReadAction, Request};
use crate::permission::{Permission, Permissions};
use crate::principal::Principal;
use crate::rights::Place;

/// The actions for which a principal that shares leases needs no permission. Its guard limits which leases it can use.
const ABOUT_LEASES: [Action; 4] = [
    Action::LeaseGrant,
    Action::LeaseKeepAlive,
    Action::LeaseRevoke,
    Action::Read(ReadAction::Lease),
];

/// A request with the proof that its principal may perform it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authorized<T> {
    request: T,
}

impl<T> Authorized<T> {
    /// Returns the request and drops the proof.
    #[must_use]
    pub fn into_request(self) -> T {
        self.request
    }
}

/// The error for a request that its principal may not perform. Nothing was written. The error does not reveal
/// whether the key exists.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{principal} may not {}: it needs {missing}", .action.phrase())]
pub struct Denied {
    /// The principal of the request.
    pub principal: Principal,
    /// The rejected action.
    pub action: Action,
    /// All permissions that the request needs.
    pub needs: Permissions,
    /// The first part of the request that is not allowed.
    pub missing: Box<Missing>,
}

/// A part of a request that is not allowed. It contains only what the request itself contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Missing {
    /// The permissions that this part needs.
    pub needs: Permissions,
    /// Where this part needs them.
    pub spot: Spot,
    /// The path to this part in the request, the outermost list first. Empty if it is the whole request.
    pub part: Vec<(RequestPart, usize)>,
}

/// For example `write (item 333)`. Omits the key, because errors are logged.
impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.needs)?;
        match &self.spot {
            Spot::Range(range) if range.start().is_empty() && range.end().is_none() => {
                f.write_str(" at every key")?;
            }
            Spot::Range(_) => f.write_str(" at every key of its range")?,
            // `admin` applies to the cluster, not to keys.
            Spot::Everywhere if self.needs == Permissions::of(&[Permission::Admin]) => {}
            Spot::Everywhere => f.write_str(" at every key")?,
            Spot::Key(_) | Spot::Anywhere => {}
        }
        if self.part.is_empty() {
            return Ok(());
        }
        let part = self.part.iter().map(|(part, place)| format!("{part} {place}"));
        write!(f, " ({})", part.collect::<Vec<_>>().join(", "))
    }
}

/// A [`Place`] that owns its data, so that it can outlive its request.
#[derive(Clone, PartialEq, Eq)]
pub enum Spot {
    /// At this key.
    Key(Vec<u8>),
    /// At every key of this range.
    Range(KeyRange),
    /// At one key at least.
    Anywhere,
    /// At every key and in the cluster. See [`Place::Cluster`].
    Everywhere,
}

impl Spot {
    /// Returns the borrowed form.
    #[must_use]
    pub fn place(&self) -> Place<'_> {
        match self {
            Self::Key(key) => Place::Key(key),
            Self::Range(range) => Place::Range(range),
            Self::Anywhere => Place::Anywhere,
            Self::Everywhere => Place::Cluster,
        }
    }
}

impl From<Place<'_>> for Spot {
    fn from(place: Place<'_>) -> Self {
        match place {
            Place::Key(key) => Self::Key(key.to_vec()),
            Place::Range(range) => Self::Range(range.clone()),
            Place::Anywhere => Self::Anywhere,
            Place::Cluster => Self::Everywhere,
        }
    }
}

/// Omits the key, because errors are logged.
impl fmt::Debug for Spot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Key(_) => "Key",
            Self::Range(_) => "Range",
            Self::Anywhere => "Anywhere",
            Self::Everywhere => "Everywhere",
        })
    }
}

/// Authorizes a request. The default is to deny: the principal must have each permission at every place where
/// the request needs it.
///
/// # Errors
///
/// If the principal lacks a permission.
pub fn authorize<T: Request>(principal: &Principal, request: T) -> Result<Authorized<T>, Denied> {
    authorize_or_return(principal, request).map_err(|(denied, _)| denied)
}

/// Authorizes a request like [`authorize`], but returns a denied request to the caller, so that it can try
/// again.
///
/// # Errors
///
/// If the principal lacks a permission.
pub fn authorize_or_return<T: Request>(
    principal: &Principal,
    request: T,
) -> Result<Authorized<T>, (Denied, T)> {
    let rights = principal.rights();
    let (mut asked, mut missing) = (0, None);
    // A principal with all permissions needs no check by place.
    if !rights.covers_everywhere(Permissions::ALL) {
        request.demands(&mut |place, needed| {
            if missing.is_none() && !rights.in_place(place).covers(needed) {
                missing = Some((asked, needed, Spot::from(place)));
            }
            asked += 1;
        });
        if request
            .needs_part_of()
            .is_some_and(|range| !rights.reads_part_of(range))
        {
            missing = Some((0, request.needs(), Spot::Anywhere));
        }
    }
    let is_free = || principal.shares_leases() && ABOUT_LEASES.contains(&request.action());
    let Some((asked, needs, spot)) = missing.filter(|_| !is_free()) else {
        return Ok(Authorized { request });
    };
    let part = request.part(asked);
    let denied = Denied {
        principal: principal.clone(),
        action: request.action(),
        needs: request.needs(),
        missing: Box::new(Missing { needs, spot, part }),
    };
    Err((denied, request))
}

impl Principal {
    /// Returns why a principal that shares leases may not revoke this one: that would delete a key which it may not write.
    #[must_use]
    pub fn denied_revocation(&self, lease: LeaseId, view: &ReadView) -> Option<Denied> {
        let needs = Permissions::of(&[Permission::Write]);
        let may_write = |key| self.rights().in_place(Place::Key(key)).covers(needs);
        (self.shares_leases() && !view.lease_keys(lease, None).all(may_write)).then(|| Denied {
            principal: self.clone(),
            action: Action::LeaseRevoke,
            needs,
            // The principal must not learn the name of the key.
            missing: Box::new(Missing {
                needs,
                spot: Spot::Everywhere,
                part: Vec::new(),
            }),
        })
    }
}

#[cfg(test)]
mod tests;
