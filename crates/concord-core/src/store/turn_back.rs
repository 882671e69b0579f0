//! Turns back a clock that was ahead: the clock of a backup from a cluster whose time was wrong.
//!
//! ```text
//!   leases        keep their remaining time        sessions     forgotten: their nodes are gone
//!   keys          keep their deadlines             all else     as if it had happened just now
//! ```
//!
//! This never happens within a log, where the clock does not run backwards (I2), but only in a state to which
//! no replica has applied an entry. Afterwards the state contains no time in the future: a restore would
//! reject a snapshot with such a time.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::Store;
use crate::idempotency::Remembered;
use crate::ids::Timestamp;
use crate::namespace::NamespaceCell;
use crate::state::change;
use crate::subscription::SubscriptionCell;
use crate::tree::Tree;

impl Store {
    pub(super) fn take_clock_back(&mut self, to: Timestamp) {
        self.shorten_leases(self.state.now.since(to));
        self.state.now = to;
        self.state.marks = Arc::default();
        self.date_changes_upto(to);
        self.forget_restore();
        self.forget_all_sessions();
        self.forget_all_writes();
        for (name, cell) in changed(&self.state.idempotency, |cell| {
            let remembered = Remembered::stored(cell);
            (remembered.at > to).then(|| Remembered { at: to, ..remembered }.encode())
        }) {
            self.forget_name(&name);
            self.idempotency.insert(to, &name, &cell);
            self.state.idempotency.set(&name, &cell);
        }
        let subscriptions = changed(&self.state.subscriptions, |cell| {
            let cell = SubscriptionCell::stored(cell);
            let (created_at, acked_at) = (cell.created_at.min(to), cell.acked_at.min(to));
            let moved = SubscriptionCell {
                created_at,
                acked_at,
                ..cell
            };
            (moved != cell).then(|| moved.encode())
        });
        write(&mut self.state.subscriptions, subscriptions);
        // A token bucket that was last filled in the future would stay empty until then.
        let namespaces = changed(&self.state.namespaces, |cell| {
            let cell = NamespaceCell::stored(cell);
            let filled = cell.filled_upto(to);
            (filled != cell).then(|| filled.encode())
        });
        write(&mut self.state.namespaces, namespaces);
    }

    /// Moves the times of revisions to `to` if they are later, so that new revisions are not older than these.
    fn date_changes_upto(&mut self, to: Timestamp) {
        for (place, cell) in core::mem::take(&mut self.state.changes).iter() {
            let mut entry = change::stored(cell);
            entry.at = entry.at.map(|at| at.min(to));
            let len = self.state.changes.push(place, |out| change::encode(entry, out));
            self.shrink_history((change::key(place).len() + cell.len()).saturating_sub(len));
        }
    }
}

type Cells = Vec<(Vec<u8>, Vec<u8>)>;

/// Returns the cells of a tree that `change` replaces, with their new content.
fn changed(tree: &Tree, change: impl Fn(&[u8]) -> Option<Vec<u8>>) -> Cells {
    let cells = tree.iter();
    let cells = cells.filter_map(|(key, cell)| Some((key.to_vec(), change(cell.as_bytes())?)));
    cells.collect()
}

fn write(tree: &mut Tree, cells: Cells) {
    for (key, cell) in cells {
        tree.set(&key, &cell);
    }
}
