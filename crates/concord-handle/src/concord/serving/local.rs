//! What the node in this process does for each call, of its own handle or of a remote one.

mod access;
pub(in crate::concord) mod consumer;
mod cut_off;
mod index;
pub(in crate::concord) mod jobs;
mod key_pages;
mod keys;
mod lease;
mod lookup_rows;
mod once;
mod past;
mod polls;
mod progress;
mod query;
mod queues;
mod restored;
pub(super) mod scan;
pub(in crate::concord) mod serve;
mod tenant_rows;
pub(in crate::concord) mod tenants;
mod undo;
pub(in crate::concord) mod users;
mod watch;

use std::ops::Deref;

use concord_node::LocalNode;

use crate::answer::Answer;
use crate::concord::Operation;
use crate::error::Error;

/// A node with the methods that answer calls.
#[derive(Clone, Debug)]
pub(in crate::concord) struct Local(pub(in crate::concord) LocalNode);

/// A read of a view.
type Reading<'a, T> = Operation<'a, Result<Answer<T>, Error>>;

impl Deref for Local {
    type Target = LocalNode;

    fn deref(&self) -> &LocalNode {
        &self.0
    }
}
