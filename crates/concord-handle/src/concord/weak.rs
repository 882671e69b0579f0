//! A reference to a handle for background work that must end when the program drops the handle.

use super::remote::WeakRemote;
use super::{Concord, by_backend};

/// A handle with its token, which does not keep its node running.
#[derive(Debug)]
pub(super) enum WeakConcord {
    #[cfg(feature = "embedded")]
    Local(concord_node::WeakNode, concord_node::authorizer::Caller),
    Remote(WeakRemote),
}

impl WeakConcord {
    pub(super) fn of(concord: &Concord) -> Self {
        by_backend! { concord,
            local => Self::Local(local.downgrade(), local.caller().clone()),
            remote => Self::Remote(remote.downgrade()),
        }
    }

    /// Returns the handle, unless all its clones were dropped.
    pub(super) fn upgrade(&self) -> Option<Concord> {
        match self {
            #[cfg(feature = "embedded")]
            Self::Local(node, caller) => Some(node.upgrade()?.on_behalf_of(caller.clone()).into()),
            Self::Remote(remote) => remote.upgrade(),
        }
    }
}
