//! Estimates how likely two members fail together: by their zones, and without zones by their addresses.
//!
//! Kubernetes gives each machine one range of addresses, and clouds give each zone one. The sizes of these ranges differ.
//! So two members count as closer the more leading bits their addresses share.

use std::net::IpAddr;
use std::ops::Add;

use super::Member;
use crate::networks::{IPV4_NETWORK_BITS, IPV6_NETWORK_BITS, ip_of};

/// The closeness of two members, or the sum for several pairs. A change of the voters that lowers the sum over all pairs
/// cannot be undone by another such change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Closeness {
    /// Members without a zone count as one zone.
    in_one_zone: usize,
    /// Doubles with each common bit, so that one close pair counts more than two distant ones.
    by_address: u128,
}

impl Closeness {
    pub(super) fn of(one: &Member, other: &Member) -> Self {
        let have_no_zone = one.zone.is_empty() && other.zone.is_empty();
        let bits = match (ip_of(&one.address), ip_of(&other.address)) {
            (Some(IpAddr::V4(one)), Some(IpAddr::V4(other))) => {
                IPV4_NETWORK_BITS.min((one.to_bits() ^ other.to_bits()).leading_zeros())
            }
            (Some(IpAddr::V6(one)), Some(IpAddr::V6(other))) => {
                IPV6_NETWORK_BITS.min((one.to_bits() ^ other.to_bits()).leading_zeros())
            }
            _ => 0,
        };
        Self {
            in_one_zone: usize::from(one.zone == other.zone),
            by_address: if have_no_zone { 1 << bits } else { 0 },
        }
    }
}

impl Add for Closeness {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            in_one_zone: self.in_one_zone + other.in_one_zone,
            by_address: self.by_address + other.by_address,
        }
    }
}
