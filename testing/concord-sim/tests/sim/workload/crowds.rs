//! Hundreds of callers that write at the same moment. A leader then divides its requests among entries, and apply answers
//! before it has reached the last of them.

use std::sync::atomic::Ordering;

use concord_checks::random::Random;
use concord_core::{Command, Key, Lifetime, Value};
use concord_kv::Concord;
use concord_raft::Role;
use tokio::time::sleep;

use super::{Client, replica};

/// The size of a crowd. A leader divides 512 requests or more.
const CALLERS: std::ops::Range<u64> = 520..800;
/// The length of a value. With it, half of a crowd exceeds the 32 KiB after which apply answers.
const VALUE_BYTES: usize = 130;
/// The chance in percent that a crowd comes to a node that does not lead.
const AT_FOLLOWER_PERCENT: u64 = 15;

impl Client {
    /// Sends crowds to a node at random times, until the run has had all of its crowds.
    pub(super) async fn run_crowds(self, mut random: Random) {
        loop {
            sleep(random.millis(500..4_000)).await;
            if replica(&self.local).status().role != Role::Leader && !random.chance(AT_FOLLOWER_PERCENT) {
                continue;
            }
            if self.are_stopped() || self.crowds_sent.fetch_add(1, Ordering::Relaxed) >= self.workload.crowds
            {
                return;
            }
            self.trace.mark("crowd of writers");
            let parts_before = parts(&self.local);
            let puts = (0..random.within(CALLERS)).map(|caller| self.send(self.put_of(caller)));
            futures::future::join_all(puts).await;
            if parts(&self.local) >= parts_before + 2 {
                self.trace.mark("crowd divided among entries");
            }
        }
    }

    fn put_of(&self, caller: u64) -> Command {
        let value = self.new_value();
        Command::Put {
            key: Key::new(format!("crowd:{}", caller % 2)).expect("a short key"),
            value: Value::text(format!("{value:0VALUE_BYTES$}")).into(),
            lifetime: Lifetime::Forever,
            condition: None,
            return_previous: false,
        }
    }
}

/// Returns how many entries of a node had 257 to 512 requests, which is a part of a crowd.
fn parts(db: &Concord) -> u64 {
    let counts = replica(db).stats().requests_an_entry.counts();
    let bucket = counts.buckets().find(|(bound, _)| *bound == Some(512));
    bucket.map_or(0, |(_, entries)| entries)
}
