//! Decides which large replies stay under their write ids, from machine version 8 on (I33).
//!
//! A reply belongs to a class of sizes: the number of bits in the length of its cell. If the large replies exceed their
//! share, the oldest one of the class with the most bytes goes. So a flood of replies displaces only those of its own size.
//! The id itself stays, so its write never applies again.
//!
//! | key in `write_ids` | cell |
//! | --- | --- |
//! | 254, class | the bytes of its replies and of their entries here (8 bytes); absent for 0 |
//! | 255, class, the key of an id | empty |

use alloc::vec::Vec;

use super::TIME_BYTES;
use crate::codec::DecodeError;
use crate::codec::reader::Reader;
use crate::limits::WRITE_ID_SMALL_REPLY_BYTES;
use crate::store::mutate::bytes;
use crate::tree::Tree;

const TOTAL: u8 = 254;
const ENTRY: u8 = 255;
/// No key of an id reaches this one, because each begins with a position of the log.
pub(super) const START: &[u8] = &[TOTAL];

/// Stores an id with a large reply, and then drops large replies until they have at most `bytes_max`.
pub(super) fn remember(ids: &mut Tree, name: &[u8], cell: &[u8], bytes_max: u64) {
    let (entry, size) = entry_of(name, cell.len());
    if size > bytes_max {
        ids.set(name, cell.get(..TIME_BYTES).unwrap_or_default());
        return;
    }
    ids.set(name, cell);
    ids.set(&entry, &[]);
    change_total(ids, class_of(cell.len()), |total| total.saturating_add(size));
    while bytes(ids.bytes()) > bytes_max && drop_reply(ids, bytes_max) {}
}

/// Removes the entry of an id whose cell is about to be removed or shortened. Returns whether it had one.
pub(super) fn forget(ids: &mut Tree, name: &[u8], cell_bytes: usize) -> bool {
    if cell_bytes <= TIME_BYTES + WRITE_ID_SMALL_REPLY_BYTES {
        return false;
    }
    let (entry, size) = entry_of(name, cell_bytes);
    // A reply from before version 8 has no entry.
    let had_entry = ids.remove(&entry).is_some();
    if had_entry {
        change_total(ids, class_of(cell_bytes), |total| total.saturating_sub(size));
    }
    had_entry
}

/// Drops one reply if all of them exceed `bytes_max`. Returns whether it did.
fn drop_reply(ids: &mut Tree, bytes_max: u64) -> bool {
    let (mut sum, mut fullest) = (0_u64, (0, 0));
    for (key, total) in ids.prefix(START) {
        let total = number(&total);
        sum = sum.saturating_add(total);
        fullest = fullest.max((total, key.last().copied().unwrap_or_default()));
    }
    if sum <= bytes_max {
        return false;
    }
    let oldest = ids.prefix(&[ENTRY, fullest.1]).next();
    let name = oldest.and_then(|(entry, _)| Some(entry.get(2..)?.to_vec()));
    let found = name.and_then(|name| {
        let cell = ids.get(&name)?;
        let time: [u8; TIME_BYTES] = *cell.first_chunk()?;
        Some((cell.len(), time, name))
    });
    let Some((cell_bytes, time, name)) = found else {
        return false;
    };
    ids.set(&name, &time);
    forget(ids, &name, cell_bytes)
}

fn class_of(cell_bytes: usize) -> u8 {
    u8::try_from(usize::BITS - cell_bytes.leading_zeros()).unwrap_or(u8::MAX)
}

/// Returns the key of the entry for a reply, and the bytes that both take.
fn entry_of(name: &[u8], cell_bytes: usize) -> (Vec<u8>, u64) {
    let entry = [&[ENTRY, class_of(cell_bytes)], name].concat();
    let size = bytes(entry.len().saturating_add(cell_bytes));
    (entry, size)
}

fn change_total(ids: &mut Tree, class: u8, change: impl FnOnce(u64) -> u64) {
    let key = [TOTAL, class];
    match change(ids.get(&key).map_or(0, |total| number(&total))) {
        0 => drop(ids.remove(&key)),
        total => _ = ids.set(&key, &total.to_be_bytes()),
    }
}

fn number(cell: &[u8]) -> u64 {
    cell.first_chunk().map_or(0, |number| u64::from_be_bytes(*number))
}

/// Checks an item of a snapshot whose key is not below [`START`].
pub(super) fn check(key: &[u8], cell: &[u8]) -> Result<(), DecodeError> {
    match (key, cell.len()) {
        ([TOTAL, _], 8) | ([ENTRY, _, _, ..], 0) => Ok(()),
        _ => Err(Reader::new(key).error("malformed entry for a large reply")),
    }
}
