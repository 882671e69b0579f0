//! Checks which build of mimalloc the linker has taken.

use std::collections::BTreeSet;

/// Each page begins at a multiple of this size.
const SLICE_BYTES: usize = 64 << 10;

#[global_allocator]
static ALLOCATOR: crate::MiMalloc = crate::MiMalloc;

#[test]
fn each_large_block_has_a_page_of_its_own() {
    let blocks = vec![vec![1_u8; 100 << 10]; 16];
    let offsets: BTreeSet<_> = blocks
        .iter()
        .map(|block| block.as_ptr().addr() % SLICE_BYTES)
        .collect();
    // In a shared page, the blocks would follow each other at steps of 112 KiB.
    assert_eq!(offsets.len(), 1, "{offsets:?}");
}
