//! Records for how long a watch is open, because it reads keys without further requests.
//!
//! After the line of its opening, a watch has one at the start of each new file, and one at its end. So a single file shows
//! which watches were open at a time, also after a crash (`watches`).

use std::sync::{Arc, Weak};

use super::body::Event;
use super::status::Shared;
use super::writer::now_micros;

/// A watch that has lines in the audit log. Dropping it records its end. It does not keep the log open.
#[doc(hidden)]
#[derive(Debug)]
pub struct OpenWatch {
    shared: Weak<Shared>,
    id: u64,
    end: (Event, Vec<u8>),
}

impl OpenWatch {
    /// Lets each new file repeat the line `open`, until the line `end` is written.
    pub(super) fn new(shared: &Arc<Shared>, open: (Event, Vec<u8>), end: (Event, Vec<u8>)) -> Self {
        let mut watches = shared.watches.lock();
        let id = watches.last_key_value().map_or(0, |(id, _)| id + 1);
        watches.insert(id, open);
        Self {
            shared: Arc::downgrade(shared),
            id,
            end,
        }
    }
}

impl Drop for OpenWatch {
    fn drop(&mut self) {
        let Some(shared) = self.shared.upgrade() else {
            return;
        };
        shared.watches.lock().remove(&self.id);
        // The line that closes the log ends all watches.
        if shared.queue.is_closed() {
            return;
        }
        let (event, bytes) = &self.end;
        if !shared.queue.push(event.at(now_micros()), bytes, None) && !shared.queue.is_closed() {
            shared.lost_one("lines arrive faster than they can be written");
        }
    }
}
