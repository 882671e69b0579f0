//! One layer of Concord: for the whole database, use `concord-kv`. Authenticates and authorizes requests.
//!
//! This crate is pure: no clock, no I/O, no state of its own. It names every [`Action`], defines the
//! permissions that each action needs, and is the only crate that can create an [`Authorized`] request. Code
//! that takes an [`Authorized`] request therefore cannot be called with a request that was not authorized.
//!
//! Rights come from a [`Policy`]: tokens, of which Concord stores only a hash, roles, and ACLs that narrow a
//! role to the keys that match a pattern. The store replicates the policy as opaque records. This crate reads
//! these records and returns the changes to write ([`Edit`]).
//!
//! On a node without authentication every caller is [`Principal::anonymous`], which has all rights. The
//! process that embeds the store is [`Principal::embedder`].
//!
//! ```text
//!   secret ──> Policy::authenticate ──> Principal
//!   request ──> authorize(principal, request) ──> Authorized<Request> ──> service
//!                        └──> Denied
//! ```
//!
//! A policy in a map, with a token that may read some keys:
//!
//! ```
//! use std::collections::BTreeMap;
//!
//! use bytes::Bytes;
//! use concord_auth::policy::{Lifetime, NewToken};
//! use concord_auth::{Edit, Name, Pattern, Permission, Permissions, Policy, Read, Secret, authorize};
//! use concord_core::Timestamp;
//!
//! fn store(edits: Vec<Edit>, records: &mut BTreeMap<Bytes, Bytes>) {
//!     for Edit { key, record } in edits {
//!         match record {
//!             Some(record) => records.insert(key, record),
//!             None => records.remove(&key),
//!         };
//!     }
//! }
//!
//! let (mut records, now) = (BTreeMap::new(), Timestamp::new(0));
//! let (role, read) = (Name::new("support")?, Permissions::of(&[Permission::Read]));
//! store(Policy::new(&records, 0).create_role_at(&role, read, &[Pattern::new("orders/*")?])?, &mut records);
//!
//! // A real secret needs random bytes.
//! let secret = Secret::from_entropy(&[7; 32].into());
//! let token = NewToken {
//!     hash: secret.hash(),
//!     name: None,
//!     lifetime: Lifetime { now, expires_at: None },
//!     permissions: Permissions::NONE,
//!     roles: vec![role],
//! };
//! store(Policy::new(&records, 1).create_token(&token)?, &mut records);
//!
//! let caller = Policy::new(&records, 2).authenticate(&secret, now)?;
//! assert!(authorize(&caller, Read::Get(b"orders/1")).is_ok());
//! assert!(authorize(&caller, Read::Get(b"salaries/1")).is_err());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod action;
mod authorize;
mod conversions;
#[doc(hidden)]
pub mod etcd_name;
mod hidden;
mod login;
mod name;
mod password;
mod pattern;
mod permission;
pub mod policy;
mod principal;
mod rights;
mod seal;
mod shared;
mod tenant_hint;
pub mod token;
mod wire;

pub use action::{Action, AdminAction, Read, ReadAction, Request};
pub use authorize::{Authorized, Denied, Missing, Spot, authorize, authorize_or_return};
pub use hidden::HiddenText;
pub use login::{LoggedIn, LoginToken, ShownLogin};
pub use name::{InvalidDisplayName, InvalidName, NAME_BYTES_MAX, Name, TENANT_ROLE_PREFIX};
pub use password::{
    BCRYPT_COST_DEFAULT, BCRYPT_COSTS, InvalidPassword, PASSWORD_BYTES_MAX, PasswordHash, SALT_BYTES,
};
pub use pattern::{InvalidPattern, InvalidRange, Pattern};
pub use permission::{Permission, Permissions};
pub use policy::{Edit, Policy, PolicyError, Records};
pub use principal::{BuiltinRole, Principal};
pub use rights::{Place, Rights};
pub use seal::SealKey;
pub use shared::SharedRights;
pub use token::{Secret, TokenHash, TokenId, Unauthorized, without_secrets};
