//! The keys and values. They are calculated from their numbers, so every answer can be checked without a second copy.

use std::ops::Range;

use bytes::Bytes;

use super::messages::KeyValue;
use crate::random::Random;

/// The prefix of all keys of objects, and the first key after them.
const PREFIX: &str = "/registry/objects/";
pub(super) const END: &[u8] = b"/registry/objects0";
const KEY_BYTES: u64 = 32;
/// The random bytes of which each value is a part. They are more than a store compresses at once.
const POOL_BYTES: u64 = 16 << 20;
/// The distance between the values of two neighbours in the pool. It is odd, and longer than a value.
const STRIDE_BYTES: u64 = (10 << 10) + 1;
/// A prime that is larger than every number of objects. Its multiples visit each number once.
const SCATTER: u128 = 1_000_000_000_039;
/// Of each 17 objects of Kubernetes, 6 are Events. The others are ConfigMaps.
const EVENTS: (u64, u64) = (6, 17);
/// The API server takes a new lease after so many Events.
const EVENTS_A_LEASE: u64 = 1_000;
const EVENT_BYTES: u64 = 600;
/// 2 KB of data, and the metadata.
const CONFIG_MAP_BYTES: u64 = 2_300;

/// The sizes of the values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// From 2 to 10 KiB, evenly.
    Large,
    /// ConfigMaps, and Events with a lease.
    Kubernetes,
}

/// The objects of one store. The order of their numbers is that of their keys. No value can be compressed.
#[derive(Clone, Debug)]
pub(super) struct Objects {
    pub(super) count: u64,
    shape: Shape,
    pool: Bytes,
}

impl Objects {
    pub(super) fn new(shape: Shape, count: u64) -> Self {
        let mut random = Random::new(1);
        let mut pool = Vec::new();
        for _ in 0..(POOL_BYTES + STRIDE_BYTES).min(count * STRIDE_BYTES).div_ceil(8) {
            pool.extend_from_slice(&random.next_bits().to_le_bytes());
        }
        let pool = pool.into();
        Self { count, shape, pool }
    }

    /// Returns large objects of about this size together.
    pub(super) fn of_mib(mib: u64) -> Self {
        Self::new(Shape::Large, (mib << 20) / (KEY_BYTES + (6 << 10)))
    }

    /// Returns the numbers of the objects at these places in the order of writing, which is not that of the keys.
    pub(super) fn scattered(&self, places: Range<u64>) -> impl Iterator<Item = u64> + use<> {
        let count = u128::from(self.count);
        places.map(move |place| u64::try_from(u128::from(place) * SCATTER % count).unwrap_or_default())
    }

    pub(super) fn key(number: u64) -> Bytes {
        format!("{PREFIX}{number:014}").into()
    }

    /// Returns a number that the objects with the same lease share. `None`: the object has no lease.
    pub(super) fn lease_group(&self, number: u64) -> Option<u64> {
        let is_event = self.shape == Shape::Kubernetes && number % EVENTS.1 < EVENTS.0;
        is_event.then_some(number * EVENTS.0 / EVENTS.1 / EVENTS_A_LEASE)
    }

    fn value_bytes(&self, number: u64) -> u64 {
        match self.shape {
            Shape::Large => (2 << 10) + Random::new(number).next_bits() % ((8 << 10) + 1),
            Shape::Kubernetes if self.lease_group(number).is_some() => EVENT_BYTES,
            Shape::Kubernetes => CONFIG_MAP_BYTES,
        }
    }

    pub(super) fn value(&self, number: u64) -> Bytes {
        let start = number * STRIDE_BYTES % POOL_BYTES;
        let offset = |bytes| usize::try_from(bytes).expect("the pool has a few MiB");
        self.pool
            .slice(offset(start)..offset(start + self.value_bytes(number)))
    }

    /// Returns the size of all keys and values.
    pub(super) fn bytes(&self) -> u64 {
        let each = (0..self.count).map(|number| KEY_BYTES + self.value_bytes(number));
        each.sum()
    }

    /// Checks that a store has returned exactly these objects.
    pub(super) fn check(&self, numbers: Range<u64>, found: &[KeyValue]) -> Result<(), String> {
        let expected = numbers.end - numbers.start;
        if found.len() as u64 != expected {
            return Err(format!(
                "wrong answer: {} objects instead of {expected}",
                found.len()
            ));
        }
        let differs = |(number, found): &(u64, &KeyValue)| {
            found.key != Self::key(*number) || found.value != self.value(*number)
        };
        match numbers.zip(found).find(differs) {
            Some((number, _)) => Err(format!("wrong answer: object {number} differs")),
            None => Ok(()),
        }
    }
}
