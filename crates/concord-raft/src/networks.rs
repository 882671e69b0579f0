//! The network that a peer address is in.

use std::net::{IpAddr, SocketAddr};

/// The leading bits that the addresses of one network have in common.
pub(crate) const IPV4_NETWORK_BITS: u32 = 24;
pub(crate) const IPV6_NETWORK_BITS: u32 = 64;

pub(crate) fn ip_of(address: &str) -> Option<IpAddr> {
    address
        .parse()
        .ok()
        .map(|address: SocketAddr| address.ip().to_canonical())
}

/// Returns the network of a peer address, such as `10.0.1.0/24`. `None` for a name, and for a loopback address.
pub(crate) fn network_of(address: &str) -> Option<String> {
    Some(match ip_of(address).filter(|ip| !ip.is_loopback())? {
        IpAddr::V4(ip) => {
            let network = ip & std::net::Ipv4Addr::from_bits(u32::MAX << (u32::BITS - IPV4_NETWORK_BITS));
            format!("{network}/{IPV4_NETWORK_BITS}")
        }
        IpAddr::V6(ip) => {
            let network = ip & std::net::Ipv6Addr::from_bits(u128::MAX << (u128::BITS - IPV6_NETWORK_BITS));
            format!("{network}/{IPV6_NETWORK_BITS}")
        }
    })
}
