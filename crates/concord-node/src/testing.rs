//! The surroundings of a node that a test controls.

mod disk;
mod network;
mod time;

use std::sync::Arc;

pub use self::disk::TestDisk;
pub use self::network::{Link, Network};
pub use self::time::TestClock;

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
