//! The layout of the file of stamps, and how an answer names its stamps.

use std::fmt;

use concord_core::ids::{Revision, Timestamp};

/// The file begins with its [`Head`]. The slots follow.
pub(super) const HEAD_BYTES: usize = 24;
/// The size of a slot. One without a stamp has zeros.
pub(super) const STAMP_BYTES: usize = 8;
/// An odd number with mixed bits. Multiplying by it changes the checksum for each change of one field.
const MIXER: u64 = 0x9e37_79b9_7f4a_7c15;

/// Tells the file that the owner writes from a copy of it, and from the same file behind another mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileIdentity {
    pub(super) device: u64,
    pub(super) inode: u64,
    /// A random number for the checksum of the head.
    pub(super) salt: u64,
}

/// Shows that a key has not changed, for as long as the file has `value` at `offset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) offset: u64,
    pub(super) value: u64,
    /// Counts from a moment before the client has sent its request.
    pub(super) lifetime_ms: u64,
}

/// The stamps of one answer, in the order of its keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Grant {
    pub(super) file: FileIdentity,
    pub(super) stamps: Vec<Option<Stamp>>,
}

concord_core::wire_structs! {
    FileIdentity { device, inode, salt }
    Stamp { offset, value, lifetime_ms }
    Grant { file, stamps }
}

/// The value of the HTTP header.
impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file.device, self.file.inode)?;
        self.stamps.iter().try_for_each(|stamp| match stamp {
            Some(stamp) => write!(f, " {}:{:016x}:{}", stamp.offset, stamp.value, stamp.lifetime_ms),
            None => f.write_str(" -"),
        })
    }
}

/// The revision and the clock of the published view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) revision: Revision,
    pub(super) now: Timestamp,
}

impl Head {
    pub(super) fn encode(self, salt: u64) -> [u8; HEAD_BYTES] {
        let numbers = [self.revision.get(), self.now.get(), self.checksum(salt)].map(u64::to_be_bytes);
        let mut bytes = [0; HEAD_BYTES];
        bytes.copy_from_slice(numbers.as_flattened());
        bytes
    }

    /// Returns `None` for a head that is cleared, damaged, half written, or of another owner.
    pub(super) fn decode(bytes: &[u8; HEAD_BYTES], salt: u64) -> Option<Self> {
        let numbers = <[[u8; 8]; 3]>::try_from(bytes.as_chunks().0).ok()?;
        let [revision, now, checksum] = numbers.map(u64::from_be_bytes);
        let head = Self {
            revision: Revision::new(revision),
            now: Timestamp::new(now),
        };
        (revision > 0 && head.checksum(salt) == checksum).then_some(head)
    }

    fn checksum(self, salt: u64) -> u64 {
        let mix = |sum: u64, number: u64| (sum ^ number).wrapping_mul(MIXER).rotate_left(32);
        mix(mix(salt, self.revision.get()), self.now.get())
    }
}

#[cfg(test)]
mod tests {
    use concord_core::wire::Wire as _;

    use super::*;

    #[test]
    fn the_bytes_and_the_header_of_a_grant_stay() {
        let file = FileIdentity {
            device: 1,
            inode: 2,
            salt: 3,
        };
        let stamp = Stamp {
            offset: 32,
            value: 10,
            lifetime_ms: 100,
        };
        let grant = Grant {
            file,
            stamps: vec![Some(stamp), None],
        };
        assert_eq!(grant.to_wire().as_ref(), [1, 2, 3, 2, 1, 32, 10, 100, 0]);
        assert_eq!(grant.to_string(), "1:2 32:000000000000000a:100 -");
    }

    #[test]
    fn the_bytes_of_a_head_stay_and_each_damage_is_found() {
        let head = Head {
            revision: Revision::new(5),
            now: Timestamp::new(6),
        };
        let bytes = head.encode(7);
        assert_eq!(
            bytes,
            [5, 6, 0x9e8e_2884_bdc9_1669].map(u64::to_be_bytes).as_flattened()
        );
        assert_eq!(Head::decode(&bytes, 7), Some(head));
        assert_eq!(Head::decode(&bytes, 8), None);
        assert_eq!(Head::decode(&[0; HEAD_BYTES], 0), None);
        for bit in 0..HEAD_BYTES * 8 {
            let mut damaged = bytes;
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Head::decode(&damaged, 7), None);
        }
    }
}
