//! Whether this node may answer clients at all.
//!
//! Two things close the gate. A directory that has never caught up has no state that a reader may see: it is empty,
//! replays the past, or has entries of another program that were never committed. And the life cycle holds a sole voter
//! that belongs in another cluster.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use tokio::sync::watch;

use crate::mutants::mutant;

const NEW: u8 = 1;
const HELD: u8 = 2;

/// The gate between clients and the state of a node.
#[derive(Debug)]
pub(crate) struct ServingGate {
    /// Every read loads it.
    closed_by: AtomicU8,
    held: watch::Sender<Option<String>>,
    may_rejoin: AtomicBool,
}

impl ServingGate {
    pub(crate) fn new(may_rejoin: bool) -> Self {
        let closed_by = if mutant!("new-directory-answers-reads") {
            0
        } else {
            NEW
        };
        Self {
            closed_by: AtomicU8::new(closed_by),
            held: watch::Sender::new(None),
            may_rejoin: AtomicBool::new(may_rejoin),
        }
    }

    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.closed_by.load(Ordering::Acquire) == 0
    }

    /// Returns whether the directory has never caught up.
    pub(crate) fn is_new(&self) -> bool {
        self.closed_by.load(Ordering::Acquire) & NEW != 0
    }

    /// Records that the directory had caught up before this start.
    pub(crate) fn had_caught_up(&self) {
        self.closed_by.fetch_and(!NEW, Ordering::AcqRel);
    }

    /// Records that a leader has confirmed the state of this node.
    pub(crate) fn caught_up(&self) {
        self.may_rejoin.store(false, Ordering::Release);
        self.had_caught_up();
    }

    /// Returns whether the node joins again if it learns of its removal. A node that has worked since its start does not:
    /// the removal is meant to stop it.
    pub(crate) fn may_rejoin(&self) -> bool {
        self.may_rejoin.load(Ordering::Acquire)
    }

    /// Keeps clients away for a reason, or with `None` no longer.
    pub(crate) fn hold(&self, reason: Option<String>) {
        self.held.send_if_modified(|held| {
            match reason {
                Some(_) => self.closed_by.fetch_or(HELD, Ordering::AcqRel),
                None => self.closed_by.fetch_and(!HELD, Ordering::AcqRel),
            };
            std::mem::replace(held, reason) != *held
        });
    }

    /// Returns why the life cycle keeps clients away, if it does.
    #[inline]
    pub(crate) fn held(&self) -> Option<String> {
        if self.is_open() {
            return None;
        }
        self.held.borrow().clone()
    }

    /// Waits until the life cycle keeps clients away.
    pub(crate) async fn until_held(&self) {
        // This value owns the sender, so the wait cannot fail.
        drop(self.held.subscribe().wait_for(Option::is_some).await);
    }
}
