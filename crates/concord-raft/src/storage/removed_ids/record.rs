//! The membership record: what a cluster replicates about its members beside Raft's membership (ADR 63).
//!
//! It has the set number of voters, and the members that may return. A member that is listed when it leaves the
//! membership is *forgotten*. Any other is *removed*, and its id goes into the list of removed ids. Only the leader writes the record.
//! Layout in `docs/internals/log-format.md`.

use concord_core::machine::Machine;

use crate::codec::{Decoder, Malformed};
use crate::limits;

const VERSION: u8 = 1;
/// People choose ids up to this one, and give them to new directories again. Random ids are almost always higher.
const CHOSEN_ID_MAX: u64 = 0xFFFF;

/// A member that may return after it has left the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Listed {
    pub(crate) id: u64,
    /// I13: another directory with this id must be of a later generation.
    pub(crate) store_id: u128,
    /// Whether the leader has taken its vote.
    pub(crate) had_vote: bool,
}

/// The record of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    cluster_id: u128,
    /// The set number of voters.
    pub(crate) wanted: Option<u8>,
    /// The setting of the nodes that the cluster has last adopted.
    pub(crate) adopted: Option<u8>,
    /// Oldest first.
    listed: Vec<Listed>,
}

impl Record {
    /// Returns the record in a view, or `None` if the machine keeps none. A cluster that was restored from the backup
    /// of another one begins with an empty record.
    pub(crate) fn of<M: Machine>(view: &M::View, cluster_id: u128) -> Option<Self> {
        let stored = Self::decode(M::membership_record(view)?).ok();
        let own = stored.filter(|record| record.cluster_id == cluster_id);
        Some(own.unwrap_or_else(|| Self {
            cluster_id,
            ..Self::default()
        }))
    }

    pub(crate) fn get(&self, id: u64) -> Option<&Listed> {
        self.listed.iter().find(|listed| listed.id == id)
    }

    /// Lists a member. In a full list, it displaces the oldest node that is no member.
    pub(crate) fn list(&mut self, mut member: Listed, is_member: impl Fn(u64) -> bool) {
        member.had_vote |= self.get(member.id).is_some_and(|listed| listed.had_vote);
        if self.get(member.id) == Some(&member) {
            return;
        }
        self.unlist(member.id);
        if self.listed.len() >= limits::MEMBERS_MAX {
            let ids = self.listed.iter().map(|listed| listed.id);
            if let Some(oldest) = ids.min_by_key(|id| (is_member(*id), *id <= CHOSEN_ID_MAX)) {
                self.unlist(oldest);
            }
        }
        self.listed.push(member);
    }

    pub(crate) fn unlist(&mut self, id: u64) {
        self.listed.retain(|listed| listed.id != id);
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        out.extend(self.cluster_id.to_le_bytes());
        out.extend([self.wanted.unwrap_or(0), self.adopted.unwrap_or(0)]);
        for listed in &self.listed {
            out.extend(listed.id.to_le_bytes());
            out.extend(listed.store_id.to_le_bytes());
            out.push(u8::from(listed.had_vote));
        }
        out
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut decoder = Decoder::new(bytes);
        if decoder.u8()? != VERSION {
            return Err("unknown version");
        }
        let cluster_id = decoder.u128()?;
        let [wanted, adopted] = decoder.array()?.map(|count| (count > 0).then_some(count));
        let mut listed = Vec::new();
        while !decoder.rest().is_empty() {
            let (id, store_id, had_vote) = (decoder.u64()?, decoder.u128()?, decoder.flag()?);
            listed.push(Listed {
                id,
                store_id,
                had_vote,
            });
        }
        Ok(Self {
            cluster_id,
            wanted,
            adopted,
            listed,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(id: u64) -> Listed {
        Listed {
            id,
            store_id: 9,
            had_vote: true,
        }
    }

    #[test]
    fn the_bytes_of_version_1_read_back() {
        let record = Record {
            cluster_id: 7,
            wanted: Some(5),
            adopted: None,
            listed: vec![listed(2)],
        };
        let bytes = [&[1, 7][..], &[0; 15], &[5, 0, 2], &[0; 7], &[9], &[0; 15], &[1]].concat();
        assert_eq!(record.encode(), bytes);
        assert_eq!(Record::decode(&bytes), Ok(record));
    }

    #[test]
    fn thousands_of_deploys_displace_neither_members_nor_chosen_ids() {
        let (mut record, first) = (Record::default(), 1 << 40);
        for id in [2].into_iter().chain(first..first + 2_000) {
            record.list(listed(id), |id| id == first);
        }
        assert_eq!(record.listed.len(), limits::MEMBERS_MAX);
        assert!(record.encode().len() <= concord_core::limits::MEMBERSHIP_RECORD_BYTES_MAX);
        let kept = [2, first, first + 1, first + 1_999].map(|id| record.get(id).is_some());
        assert_eq!(kept, [true, true, false, true]);
    }
}
