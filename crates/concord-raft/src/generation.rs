//! What a store id states: how often its member has returned without its data, and whether it is a read replica.
//!
//! ```text
//!   generation 0       the random id of the directory, 128 bits
//!   later generations  a mark, 48 bits │ the generation, 24 bits │ the last 56 bits of the id of the directory
//!   a replica          the same with another mark, from generation 0 on
//! ```
//!
//! The membership has the store id of each member. So every node can tell that a member has returned, and which of two
//! directories with one node id is the later one.

/// The first bits of the store id of every later generation. A random id begins with them in one of 2^48 cases.
const MARK: u128 = 0xC04C_04D0_7E70;
/// The same for a replica.
const REPLICA_MARK: u128 = 0xC04C_04D0_4EAD;
const RANDOM_BITS: u32 = 56;
const GENERATION_BITS: u32 = 24;
/// The last generation.
pub(crate) const GENERATION_MAX: u32 = (1 << GENERATION_BITS) - 1;

/// Returns the store id that a directory has in a generation.
pub(crate) fn store_id(directory_id: u128, generation: u32) -> u128 {
    if generation == 0 {
        return directory_id;
    }
    let mark = if is_replica(directory_id) {
        REPLICA_MARK
    } else {
        MARK
    };
    marked(mark, generation, directory_id)
}

/// Returns the id that a new directory has instead of a random one if it belongs to a replica.
pub(crate) fn of_replica(directory_id: u128) -> u128 {
    marked(REPLICA_MARK, 0, directory_id)
}

/// Returns whether a store id, or the id of a directory, belongs to a replica.
pub(crate) const fn is_replica(store_id: u128) -> bool {
    store_id >> (RANDOM_BITS + GENERATION_BITS) == REPLICA_MARK
}

fn marked(mark: u128, generation: u32, directory_id: u128) -> u128 {
    let head = mark << GENERATION_BITS | u128::from(generation.min(GENERATION_MAX));
    head << RANDOM_BITS | directory_id & ((1 << RANDOM_BITS) - 1)
}

/// Returns the generation of a store id.
pub(crate) fn of(store_id: u128) -> u32 {
    let head = store_id >> RANDOM_BITS;
    if head >> GENERATION_BITS != MARK && !is_replica(store_id) {
        return 0;
    }
    u32::try_from(head & u128::from(GENERATION_MAX)).unwrap_or(GENERATION_MAX)
}

/// Returns whether a store id belongs to this directory, in any generation.
pub(crate) fn is_of_directory(id: u128, directory_id: u128) -> bool {
    store_id(directory_id, of(id)) == id
}

/// Returns the generation that follows the one of a store id.
pub(crate) fn after(store_id: u128) -> u32 {
    (of(store_id) + 1).min(GENERATION_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_id_states_its_generation() {
        for directory_id in [0, 7, u128::MAX, 0x1234 << 100 | 99, of_replica(7)] {
            for generation in [0, 1, 2, 70_000, GENERATION_MAX] {
                assert_eq!(of(store_id(directory_id, generation)), generation);
                assert_eq!(
                    is_replica(store_id(directory_id, generation)),
                    directory_id == of_replica(7)
                );
                assert!(is_of_directory(store_id(directory_id, generation), directory_id));
                assert!(!is_of_directory(
                    store_id(directory_id ^ 1, generation),
                    directory_id
                ));
            }
            assert_eq!(store_id(directory_id, 0), directory_id);
            assert_eq!(after(store_id(directory_id, 4)), 5);
        }
        assert_ne!(store_id(1, 3), store_id(2, 3));
        assert_eq!(
            store_id(of_replica(9), 3),
            0xC04C_04D0_4EAD_0000_0300_0000_0000_0009
        );
    }
}
