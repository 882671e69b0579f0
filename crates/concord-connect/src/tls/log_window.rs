//! Limits the log lines about misbehaving peers, so that they cannot fill a disk.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::tls::limits::{LOG_LINES_MAX, LOG_WINDOW, LOG_WINDOW_MAX};

/// Admits one line in each window and counts the others. The windows grow while lines are withheld.
#[derive(Debug, Default)]
pub struct LogWindow(Mutex<Window>);

#[derive(Clone, Copy, Debug, Default)]
struct Window {
    since: Option<Instant>,
    length: Duration,
    lines: u32,
    withheld: u64,
}

impl Window {
    /// Returns the current window.
    fn at(self, now: Instant) -> Self {
        match self.since {
            Some(since) if now.duration_since(since) < self.length => self,
            _ => Self {
                since: Some(now),
                length: match self.withheld {
                    0 => LOG_WINDOW,
                    _ => (self.length * 2).min(LOG_WINDOW_MAX),
                },
                lines: 0,
                withheld: self.withheld,
            },
        }
    }
}

impl LogWindow {
    /// Admits or withholds a line. If it is admitted, returns how many were withheld since the last one.
    pub fn admit(&self) -> Option<u64> {
        let mut window = self.0.lock();
        *window = window.at(Instant::now());
        if window.lines >= LOG_LINES_MAX {
            window.withheld += 1;
            return None;
        }
        window.lines += 1;
        Some(std::mem::take(&mut window.withheld))
    }
}
