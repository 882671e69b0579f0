//! Versions of the state machine: what all replicas of a cluster support.
//!
//! ```text
//!   a program supports versions up to NEWEST        a cluster is at one version, kept in its state
//!   a request's first byte: the version it needs    needs > version of the state: rejected by every replica
//!   all members support a newer one ──> the leader proposes Raise ──> from that entry on, all apply by it
//! ```
//!
//! A program applies entries exactly like a program whose newest version is that of the state: with the same
//! bytes in replies, rejections and snapshots (I24). Members of different releases therefore apply every entry
//! alike. A node that does not support the version to which an entry raises the state stops there.
//!
//! A version is closed once it is released. A later change of apply or of the snapshot content needs a new
//! version, and the changed code checks for it by [`MachineVersion`].

use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use crate::codec::DecodeError;
use crate::codec::command::raise;
use crate::codec::reader::Reader;
use crate::codec::writer;

/// A version of the state machine. Each version includes everything that the earlier ones support.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MachineVersion(u8);

impl MachineVersion {
    /// The version of a state that was never raised.
    pub const BASE: Self = Self(1);
    /// The newest version that this program supports.
    pub const NEWEST: Self = Self(12);
    /// The first version whose state contains the version itself.
    pub(crate) const KEEPS_VERSION: Self = Self(2);
    /// The first version in which leases survive a stop of the cluster
    /// ([`Group::resumption`](crate::Group::resumption)), a late clock shortens no lifetime, a backup does not set
    /// the clock, and touches that cancel each other are not a change.
    pub(crate) const THIRD: Self = Self(3);
    /// The first version in which the size of the store has a limit.
    pub const FOURTH: Self = Self(4);
    /// The first version in which the leader keeps a set number of voters.
    pub const FIFTH: Self = Self(5);
    /// The first version with indexes of several fields, and with lookups in transactions.
    pub const SIXTH: Self = Self(6);
    /// The first version in which the index entries of a tenant have a bound.
    pub const SEVENTH: Self = Self(7);
    /// The first version in which large replies give way to small ones, and a tenant's quota has a reserve for workers.
    pub const EIGHTH: Self = Self(8);
    /// The first version in which a new token, role or tenant rejects no request that was authorized before.
    pub const NINTH: Self = Self(9);
    /// The first version in which a transaction can grant a lease, a timely renewal does not count against a rate, and voters
    /// report full disks.
    pub const TENTH: Self = Self(10);
    /// The first version in which a cluster records that it is protected, a new tenant takes no keys unasked, and arithmetic
    /// mixes integers and fractions.
    pub const ELEVENTH: Self = Self(11);
    /// The first version with indexes of all tenants, and in which a unique index without a prefix takes no key of a queue or
    /// a recipe for a duplicate.
    pub const TWELFTH: Self = Self(12);

    /// Wraps a number.
    #[must_use]
    pub const fn new(raw: u8) -> Self {
        Self(raw)
    }

    /// Returns the number.
    #[must_use]
    pub const fn get(self) -> u8 {
        self.0
    }
}

impl fmt::Display for MachineVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A release of Concord. It tells an operator what to install.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Release {
    /// The major version.
    pub major: u16,
    /// The minor version.
    pub minor: u16,
    /// The patch version.
    pub patch: u16,
}

impl Release {
    /// Creates a release from its three numbers.
    #[must_use]
    pub const fn new(major: u16, minor: u16, patch: u16) -> Self {
        Self { major, minor, patch }
    }

    fn encode(self, out: &mut Vec<u8>) {
        for number in [self.major, self.minor, self.patch] {
            writer::number(number.into(), out);
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut number =
            || u16::try_from(reader.number()?).map_err(|_| reader.error("malformed release number"));
        Ok(Self::new(number()?, number()?, number()?))
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { major, minor, patch } = self;
        write!(f, "{major}.{minor}.{patch}")
    }
}

/// The features of a machine version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Features {
    /// The version.
    pub version: MachineVersion,
    /// The first release that supports it.
    pub release: Release,
    /// A description of its new features.
    pub what: &'static str,
}

/// All versions that this program supports, oldest first. `codec/command.rs` states which request codes each
/// version added.
pub const SUPPORTED: &[Features] = &[
    Features {
        version: MachineVersion::BASE,
        release: Release::new(0, 1, 0),
        what: "initial features",
    },
    Features {
        version: MachineVersion::KEEPS_VERSION,
        release: Release::new(0, 1, 0),
        what: "the state includes the machine version of the cluster",
    },
    Features {
        version: MachineVersion::THIRD,
        release: Release::new(0, 2, 0),
        what: "leases survive a stop of the whole cluster, and a restore does not set the cluster's clock",
    },
    Features {
        version: MachineVersion::FOURTH,
        release: Release::new(0, 3, 0),
        what: "the size of the store has a limit, a restore keeps the current leases, tenants have a quota of leases, \
               remote handles repeat writes safely, a put can keep a lifetime, expressions read JSON text, \
               and clients of etcd can have longer keys and transactions",
    },
    Features {
        version: MachineVersion::FIFTH,
        release: Release::new(0, 4, 0),
        what: "the leader keeps a set number of voters, and members compare their state",
    },
    Features {
        version: MachineVersion::SIXTH,
        release: Release::new(0, 5, 0),
        what: "indexes of several fields and in lower case, lookups in transactions, and a reserve for locks in a full store",
    },
    Features {
        version: MachineVersion::SEVENTH,
        release: Release::new(0, 6, 0),
        what: "the index entries of a tenant have a bound, and a full store accepts the reindex of a ready index",
    },
    Features {
        version: MachineVersion::EIGHTH,
        release: Release::new(0, 8, 0),
        what: "large replies do not displace small ones under write ids, and a tenant with a full quota can start workers",
    },
    Features {
        version: MachineVersion::NINTH,
        release: Release::new(0, 9, 0),
        what: "a new token, role or tenant does not delay other writes",
    },
    Features {
        version: MachineVersion::TENTH,
        release: Release::new(0, 10, 0),
        what: "a lock over HTTP gets its lease in the same write, timely renewals do not count against the rate of a tenant, \
               the leases of a deleted tenant count for no other, and full disks count by a majority",
    },
    Features {
        version: MachineVersion::ELEVENTH,
        release: Release::new(0, 12, 0),
        what: "a protected cluster stays protected, a new tenant takes existing keys only if it adopts them, and arithmetic \
               mixes integers and fractions",
    },
    Features {
        version: MachineVersion::TWELFTH,
        release: Release::new(0, 13, 0),
        what: "one index covers a table of all tenants, and a unique index without a prefix takes no key of a queue or a recipe \
               for a duplicate",
    },
];

/// The machine version of a cluster: part of the state and of the request that raises it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterVersion {
    /// The version.
    pub version: MachineVersion,
    /// The first release that supports it, for nodes that do not.
    pub release: Release,
}

impl ClusterVersion {
    /// The version of a state that was never raised.
    pub const BASE: Self = Self {
        version: MachineVersion::BASE,
        release: Release::new(0, 1, 0),
    };

    /// Returns a version that this program supports, with its release; `None` for any other version.
    #[must_use]
    pub fn known(version: MachineVersion) -> Option<Self> {
        let features = SUPPORTED.iter().find(|features| features.version == version)?;
        Some(Self {
            version,
            release: features.release,
        })
    }

    /// Encodes the request that raises a cluster to this version.
    #[must_use]
    pub fn raise(self) -> Bytes {
        raise::encode(self)
    }

    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        writer::number(self.version.get().into(), out);
        self.release.encode(out);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let version = u8::try_from(reader.number()?).map_err(|_| reader.error("malformed version"))?;
        if version == 0 {
            return Err(reader.error("malformed version"));
        }
        Ok(Self {
            version: MachineVersion(version),
            release: Release::decode(reader)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_version_up_to_the_newest_has_its_features() {
        assert_eq!(SUPPORTED.first().unwrap().version, MachineVersion::BASE);
        assert_eq!(SUPPORTED.last().unwrap().version, MachineVersion::NEWEST);
        for pair in SUPPORTED.windows(2) {
            assert_eq!(pair[1].version.get(), pair[0].version.get() + 1);
            assert!(pair[0].release <= pair[1].release);
        }
        assert_eq!(
            ClusterVersion::known(MachineVersion::BASE),
            Some(ClusterVersion::BASE)
        );
        assert_eq!(ClusterVersion::known(MachineVersion::new(200)), None);
    }
}
