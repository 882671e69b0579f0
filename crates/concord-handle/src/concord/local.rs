//! What the node in this process does for each call, of its own handle or of a remote one.

mod access;
pub(super) mod consumer;
mod cut_off;
mod index;
pub(super) mod jobs;
mod key_pages;
mod keys;
mod lease;
mod lookup_rows;
mod once;
mod past;
mod query;
mod restored;
mod scan;
pub(super) mod serve;
pub(super) mod tenants;
mod undo;
pub(super) mod users;
mod watch;

use std::ops::Deref;

use concord_node::LocalNode;

use super::Operation;
use crate::answer::Answer;
use crate::error::Error;

/// A node with the methods that answer calls.
#[derive(Clone, Debug)]
pub(super) struct Local(pub(super) LocalNode);

/// A read of a view.
type Reading<'a, T> = Operation<'a, Result<Answer<T>, Error>>;

impl Deref for Local {
    type Target = LocalNode;

    fn deref(&self) -> &LocalNode {
        &self.0
    }
}
