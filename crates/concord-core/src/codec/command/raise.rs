//! The request that raises the machine version of the state. Only leaders create it; no interface accepts it.

use alloc::vec::Vec;

use bytes::Bytes;

use super::{GUARDED, IDEMPOTENT, RAISE_VERSION, TRACED, VERSION, trace};
use crate::codec::DecodeError;
use crate::codec::reader::Reader;
use crate::policy::Guard;
use crate::version::{ClusterVersion, MachineVersion};

/// The version that the request needs, and its kind. A machine of an older version also decodes it, to know
/// where to stop.
const HEAD: [u8; 2] = [MachineVersion::KEEPS_VERSION.get(), RAISE_VERSION];

pub(crate) fn encode(to: ClusterVersion) -> Bytes {
    let mut out = Vec::with_capacity(8);
    out.extend_from_slice(&HEAD);
    to.encode(&mut out);
    Bytes::from(out)
}

/// Returns the version to which a request raises the cluster, if it is such a request.
pub(crate) fn decode(request: &Bytes) -> Result<Option<ClusterVersion>, DecodeError> {
    if !request.starts_with(&HEAD) {
        return Ok(None);
    }
    let mut reader = Reader::new(request);
    reader.take(HEAD.len())?;
    let to = ClusterVersion::decode(&mut reader)?;
    reader.end()?;
    Ok(Some(to))
}

/// Returns the machine version that an encoded request needs: that of the request inside its trace context,
/// guard and idempotency key. A malformed request needs none, and is rejected when it is applied.
pub(crate) fn needs(request: &Bytes) -> MachineVersion {
    if !is_wrapped(request) {
        return plain(request);
    }
    unwrapped(request).map_or(MachineVersion::BASE, |request| plain(&request))
}

/// Returns the request inside a trace context, a guard and an idempotency key. `None` if the request has none of them, or
/// if they are malformed.
pub(super) fn unwrapped(request: &Bytes) -> Option<Bytes> {
    if !is_wrapped(request) {
        return None;
    }
    let mut request = inner(request)?;
    for _ in 1..WRAPPERS_MAX {
        if is_wrapped(&request) {
            request = inner(&request)?;
        }
    }
    (!is_wrapped(&request)).then_some(request)
}

/// A trace context, a guard and an idempotency key. None of them occurs twice.
const WRAPPERS_MAX: usize = 3;

fn is_wrapped(request: &[u8]) -> bool {
    matches!(request, [VERSION, TRACED | GUARDED | IDEMPOTENT, ..])
}

fn plain(request: &[u8]) -> MachineVersion {
    match request {
        // Every machine that keeps its version decodes this request, to know where to stop.
        [version, kind, ..] if [*version, *kind] == HEAD => MachineVersion::BASE,
        [version, ..] => {
            let inner = super::effort::after_write_id(request).and_then(<[u8]>::first);
            MachineVersion::new(*inner.map_or(version, |inner| inner.max(version)))
        }
        [] => MachineVersion::BASE,
    }
}

fn inner(request: &Bytes) -> Option<Bytes> {
    match request.get(1) {
        Some(&TRACED) => request
            .get(trace::HEAD_BYTES..)
            .map(|rest| request.slice_ref(rest)),
        Some(&IDEMPOTENT) => {
            let mut reader = Reader::new(request);
            reader.take(3).ok()?;
            reader.bytes().ok()?;
            Some(request.slice_ref(reader.rest()))
        }
        _ => Guard::take_off(request).ok()?.map(|(_, inner)| inner),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::idempotency::IdempotencyKey;
    use crate::ids::Revision;
    use crate::policy::PrincipalId;
    use crate::request::{Idempotency, Request};
    use crate::trace::TraceContext;
    use crate::{Command, Key};

    #[test]
    fn it_reads_back_and_nothing_shorter_does() {
        let to = ClusterVersion::known(MachineVersion::NEWEST).unwrap();
        let bytes = to.raise();
        assert_eq!(decode(&bytes), Ok(Some(to)));
        for cut in 2..bytes.len() {
            assert!(decode(&bytes.slice(..cut)).is_err(), "{cut}");
        }
        assert_eq!(decode(&Bytes::from_static(&[1, 5, 1])), Ok(None));
    }

    #[test]
    fn what_a_request_needs_is_seen_through_what_it_is_wrapped_in() {
        let plain = Command::Compact {
            revision: Revision::new(7),
        };
        assert_eq!(needs(&plain.to_bytes()), MachineVersion::BASE);
        let delete = Command::Delete {
            key: Key::copy_of(b"k").unwrap(),
            condition: None,
            return_previous: false,
        };
        let delete_len = delete.to_bytes().len();
        let guard = Guard {
            policy_revision: 300,
            expires_at: None,
            principal: PrincipalId::new(b"somebody").unwrap(),
            is_confined: true,
            tenant: Some(Bytes::from_static(b"tenant:")),
        };
        let key = IdempotencyKey::new(Bytes::from_static(b"name")).unwrap();
        let request = Request {
            trace: TraceContext::new(7, 9),
            guard: Some(guard),
            idempotency: Some(Idempotency::Key(key)),
            ..delete.into()
        };
        let mut traced = request.to_bytes().to_vec();
        assert_eq!(needs(&Bytes::from(traced.clone())), MachineVersion::BASE);
        // The innermost request, of a future version.
        let at = traced.len() - delete_len;
        traced[at] = 9;
        assert_eq!(needs(&Bytes::from(traced)), MachineVersion::new(9));
    }
}
