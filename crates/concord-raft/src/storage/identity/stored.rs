//! The content of the file `identity`. The layout is in `docs/internals/log-format.md`.
//!
//! Only a node that returns without its data, or has done so, writes version 2. Earlier releases refuse that file, which
//! is right: they would answer messages that are meant for the lost directory (I13).

use std::path::Path;

use concord_core::ids::NodeId;

use super::IDENTITY;
use crate::codec::{Decoder, Malformed};
use crate::generation;
use crate::limits;
use crate::ports::{Disk, PeerIdentity};
use crate::storage::small_file::{self, Kind};
use crate::storage_error::StorageError;

const KIND: Kind = Kind {
    magic: *b"CNCRDidn",
    version: 2,
    bytes_max: limits::SMALL_FILE_BYTES,
};

/// What a directory records about its owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stored {
    /// The identity, with the id of the directory as its store id. The files of the directory carry that id.
    pub(crate) identity: PeerIdentity,
    /// The only cluster that the node may join, while it belongs to none.
    pub(crate) returns_to: Option<u128>,
    pub(crate) rejoin_state: Option<RejoinState>,
}

/// The facts about a node that takes the place of its lost directory: see [`crate::lifecycle::repair`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RejoinState {
    /// Never 0.
    pub(crate) generation: u32,
    /// Whether the member was a voter.
    pub(crate) was_voter: bool,
    /// Whether this node has itself set the directory of the previous generation aside.
    pub(crate) has_predecessor: bool,
    /// Whether files of the previous generation must still be moved.
    pub(crate) has_old_files: bool,
    /// The addresses of the other members, until the node belongs to the cluster again.
    pub(crate) addresses: Vec<String>,
}

impl Stored {
    /// Returns the content for a node that has never lost its data.
    pub(crate) const fn first(identity: PeerIdentity) -> Self {
        Self {
            identity,
            returns_to: None,
            rejoin_state: None,
        }
    }

    /// Returns the identity that the node has among its peers.
    pub(crate) fn among_peers(&self) -> PeerIdentity {
        let generation = self
            .rejoin_state
            .as_ref()
            .map_or(0, |rejoin_state| rejoin_state.generation);
        PeerIdentity {
            store_id: generation::store_id(self.identity.store_id, generation),
            ..self.identity
        }
    }

    /// Reads the file, if it exists.
    pub(crate) fn read(disk: &dyn Disk, root: &Path) -> Result<Option<Self>, StorageError> {
        let path = root.join(IDENTITY);
        let body = small_file::read(disk, &path, KIND)?;
        let stored = body.map(|body| Self::decode(&body)).transpose();
        stored.map_err(|what| StorageError::corrupt(&path, 0, what))
    }

    /// Writes the file durably.
    pub(crate) fn write(&self, disk: &dyn Disk, root: &Path) -> Result<(), StorageError> {
        let version = if self.rejoin_state.is_some() { 2 } else { 1 };
        small_file::write(
            disk,
            &root.join(IDENTITY),
            Kind { version, ..KIND },
            &self.encode(),
        )
    }

    fn encode(&self) -> Vec<u8> {
        let identity = &self.identity;
        let mut body = Vec::with_capacity(41);
        body.extend_from_slice(&identity.node_id.get().to_le_bytes());
        body.extend_from_slice(&identity.store_id.to_le_bytes());
        body.push(u8::from(identity.cluster_id.is_some()));
        let cluster_id = identity.cluster_id.or(self.returns_to);
        body.extend_from_slice(&cluster_id.unwrap_or_default().to_le_bytes());
        if let Some(rejoin_state) = &self.rejoin_state {
            body.extend_from_slice(&rejoin_state.generation.to_le_bytes());
            let flags = [
                rejoin_state.was_voter,
                rejoin_state.has_predecessor,
                rejoin_state.has_old_files,
            ];
            body.extend(flags.map(u8::from));
            for address in &rejoin_state.addresses {
                let bytes = u16::try_from(address.len()).expect("the membership limits its addresses");
                body.extend_from_slice(&bytes.to_le_bytes());
                body.extend_from_slice(address.as_bytes());
            }
        }
        body
    }

    fn decode(body: &[u8]) -> Result<Self, Malformed> {
        let mut decoder = Decoder::new(body);
        let node_id = NodeId::new(decoder.u64()?);
        let store_id = decoder.u128()?;
        let (joined, cluster_id) = (decoder.flag()?, decoder.u128()?);
        if node_id.get() == 0 {
            return Err("its node id is 0");
        }
        let has_comeback = !decoder.rest().is_empty();
        Ok(Self {
            identity: PeerIdentity {
                node_id,
                store_id,
                cluster_id: joined.then_some(cluster_id),
            },
            returns_to: (!joined && cluster_id != 0).then_some(cluster_id),
            rejoin_state: has_comeback.then(|| decode_comeback(decoder)).transpose()?,
        })
    }
}

fn decode_comeback(mut decoder: Decoder<'_>) -> Result<RejoinState, Malformed> {
    let mut rejoin_state = RejoinState {
        generation: decoder.u32()?,
        was_voter: decoder.flag()?,
        has_predecessor: decoder.flag()?,
        has_old_files: decoder.flag()?,
        addresses: Vec::new(),
    };
    if !(1..=generation::GENERATION_MAX).contains(&rejoin_state.generation) {
        return Err("its generation is out of range");
    }
    while !decoder.rest().is_empty() {
        let bytes = usize::from(decoder.u16()?);
        let address = std::str::from_utf8(decoder.slice(bytes)?).map_err(|_| "an address is not UTF-8")?;
        rejoin_state.addresses.push(address.to_owned());
    }
    Ok(rejoin_state)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_committed_bytes_of_version_2_are_read_back() {
        let body = [
            &b"\x02\0\0\0\0\0\0\0"[..],
            b"\x09\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0",
            b"\0\x07\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0",
            b"\x03\0\0\0\x01\x01\0",
            b"\x03\0a:1\x03\0b:1",
        ]
        .concat();
        let stored = Stored::decode(&body).unwrap();
        assert_eq!((stored.identity.store_id, stored.returns_to), (9, Some(7)));
        assert_eq!(
            stored.among_peers().store_id,
            0xC04C_04D0_7E70_0000_0300_0000_0000_0009
        );
        assert_eq!(stored.rejoin_state.as_ref().unwrap().addresses, ["a:1", "b:1"]);
        assert_eq!(stored.encode(), body);
    }
}
