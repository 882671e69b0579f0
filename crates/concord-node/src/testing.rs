//! The surroundings of a node that a test controls.

mod disk;
mod network;
mod time;

use std::sync::Arc;

use concord_raft::ports::{Clock, Disk, Transport};

pub use self::disk::TestDisk;
pub use self::network::{Link, Network};
pub use self::time::TestClock;
use crate::surroundings::Surroundings;

/// The clock, the connections and the disk of a node, which the test controls.
#[derive(Clone, Debug)]
pub struct World {
    /// The clock.
    pub clock: Arc<TestClock>,
    /// The connections.
    pub link: Link,
    /// The disk.
    pub disk: TestDisk,
}

impl Surroundings for World {
    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(self.disk.clone())
    }

    fn clock(&self) -> Arc<dyn Clock> {
        Arc::<TestClock>::clone(&self.clock)
    }

    fn transport(&self, own: Arc<dyn Transport>) -> Arc<dyn Transport> {
        self.link.around(own)
    }
}
