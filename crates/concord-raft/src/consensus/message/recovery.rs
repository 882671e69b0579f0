//! Messages about a second cluster, and of a recovery on running nodes.

use concord_core::codec::DecodeError;

use super::Body;
use super::wire::{Reader, Writer};
use crate::limits::{ADDRESS_BYTES_MAX, CALLERS_MAX};
use crate::phase::next_start::{Choice, ChoiceAttempt};

/// Tells a member at which addresses the sender has found a cluster that outranks theirs. The member asks there itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Notice {
    pub(crate) addresses: Vec<String>,
}

/// A step of a recovery. The answer is the [`Profile`](super::profile::Profile) of the receiver after the step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecoveryRequest {
    /// The cluster of the receiver.
    pub(crate) cluster_id: u128,
    /// A random id that all steps of one recovery have.
    pub(crate) attempt: u128,
    pub(crate) step: RecoveryStep,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RecoveryStep {
    /// Accept no entry, give no vote, and take part in no other recovery.
    Freeze,
    /// The recovery has failed: continue as before.
    Cancel,
    /// Become the only member of the recovered cluster.
    Recover,
    /// Recover, and take the place of the other clusters too.
    Continue(Choice),
    /// Freeze for a choice, also with a quorum or during a hold, and record the attempt. A higher attempt replaces a lower one.
    RecordChoice(ChoiceAttempt),
}

impl Body for Notice {
    fn write(&self, out: &mut Writer) {
        out.list(&self.addresses, CALLERS_MAX, |out, address| out.text(address));
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let addresses = reader.list(CALLERS_MAX, |reader| reader.text(ADDRESS_BYTES_MAX))?;
        Ok(Self { addresses })
    }
}

impl Body for RecoveryRequest {
    fn write(&self, out: &mut Writer) {
        out.u128(self.cluster_id);
        out.u128(self.attempt);
        match &self.step {
            RecoveryStep::Freeze => out.u8(0),
            RecoveryStep::Cancel => out.u8(1),
            RecoveryStep::Recover => out.u8(2),
            RecoveryStep::Continue(choice) => {
                out.u8(4);
                choice.write(out);
            }
            RecoveryStep::RecordChoice(attempt) => {
                out.u8(5);
                attempt.write(out);
            }
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            cluster_id: reader.u128()?,
            attempt: reader.u128()?,
            step: match reader.u8()? {
                0 => RecoveryStep::Freeze,
                1 => RecoveryStep::Cancel,
                2 => RecoveryStep::Recover,
                // Step 3 was a freeze of release 0.7.0.
                4 => RecoveryStep::Continue(Choice::read(reader)?),
                5 => RecoveryStep::RecordChoice(ChoiceAttempt::read(reader)?),
                _ => return Err(reader.error("unknown step of a recovery")),
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Kind, decode, encode};
    use super::*;

    #[test]
    fn the_committed_bytes_are_read() {
        let request = RecoveryRequest {
            cluster_id: 7,
            attempt: 8,
            step: RecoveryStep::Recover,
        };
        let bytes = encode(Kind::Recovery, &request);
        assert_eq!(bytes, [&[1, 28, 7][..], &[0; 15], &[8], &[0; 15], &[2]].concat());
        assert_eq!(decode(&bytes), Ok(request));
        let notice = Notice {
            addresses: vec!["a:1".to_owned()],
        };
        let bytes = encode(Kind::Notice, &notice);
        assert_eq!(bytes, &b"\x01\x1b\x01\0\0\0\x03\0\0\0a:1"[..]);
        assert_eq!(decode(&bytes), Ok(notice));
        let choice = Choice {
            kept: 1,
            given_up: Vec::new(),
            issued: concord_core::ids::Revision::new(2),
        };
        let request = RecoveryRequest {
            cluster_id: 7,
            attempt: 8,
            step: RecoveryStep::Continue(choice),
        };
        let bytes = encode(Kind::Recovery, &request);
        assert_eq!(bytes.slice(34..), [&[4, 1][..], &[0; 19], &[2], &[0; 7]].concat());
        assert_eq!(decode(&bytes), Ok(request));
    }
}
