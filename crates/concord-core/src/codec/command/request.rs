//! The byte form of a [`Request`]: each part of the envelope is a head in front of the rest.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{
    CommandError, EDIT_POLICY, FIFTH, FOURTH, GUARDED, IDEMPOTENT, KEEP_LIFETIME, RESTORE_ABORT,
    RESTORE_BEGIN, SCOPED, TENTH, VERSION, WRITE_ID, decode_flags, policy, trace,
};
use crate::codec::reader::{EXPRESSIONS_TOO_LARGE, Reader};
use crate::codec::writer;
use crate::command::Command;
use crate::error::Error;
use crate::idempotency::IdempotencyKey;
use crate::ids::LogIndex;
use crate::limits::TXN_EXPRESSION_BYTES_MAX;
use crate::policy::Guard;
use crate::reply::Rejection;
use crate::request::{Idempotency, Request, WriteId, can_keep_lifetime};
use crate::settings::Scope;
use crate::txn::extension::Extension;
use crate::version::MachineVersion;

impl Request {
    /// Encodes the request for the log.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        const HEAD_BYTES: usize = 64;
        let heads = usize::from(self.guard.is_some()) + usize::from(self.idempotency.is_some());
        let mut out = Vec::with_capacity(heads * HEAD_BYTES + self.command.bytes_expected());
        if let Some(context) = self.trace {
            trace::encode_head(context, &mut out);
        }
        if let Some(guard) = &self.guard {
            policy::encode_guard(guard, &mut out);
        }
        match &self.idempotency {
            None => {}
            Some(Idempotency::Key(key)) => encode_key(key, &mut out),
            Some(Idempotency::Id(id)) => {
                out.extend_from_slice(&[FOURTH, WRITE_ID]);
                writer::number(id.position.get(), &mut out);
                out.extend_from_slice(&id.random);
            }
        }
        if let Some(scope) = &self.scope {
            scope.encode(&mut out);
        }
        // The extension of a transaction stands before the head that keeps lifetimes.
        if let Some(extension) = self.command.extension() {
            extension.encode(&mut out);
        }
        if self.keeps_lifetime {
            out.extend_from_slice(&[version_that_keeps(&self.command), KEEP_LIFETIME]);
        }
        self.command.encode_without_extension(&mut out);
        Bytes::from(out)
    }

    /// Decodes a request. Its keys and values are slices of `bytes`.
    ///
    /// # Errors
    ///
    /// Those of [`Command::decode`].
    pub fn decode(bytes: &Bytes) -> Result<Self, CommandError> {
        Self::decode_within(bytes, usize::MAX)
    }

    /// Decodes the request of a client.
    ///
    /// # Errors
    ///
    /// Those of [`Command::decode`], and `batch_too_large` if its expressions exceed [`TXN_EXPRESSION_BYTES_MAX`].
    pub fn decode_of_client(bytes: &Bytes) -> Result<Self, Error> {
        Self::decode_within(bytes, TXN_EXPRESSION_BYTES_MAX).map_err(|error| {
            let mut cause = &error;
            while let CommandError::InPart { cause: inner, .. } = cause {
                cause = inner;
            }
            if matches!(cause, CommandError::Malformed(malformed) if malformed.what == EXPRESSIONS_TOO_LARGE)
            {
                return Error::expressions_too_large();
            }
            Rejection::from(error).into()
        })
    }

    fn decode_within(bytes: &Bytes, expression_bytes_max: usize) -> Result<Self, CommandError> {
        let (trace, rest) = trace::take_off(bytes)?.unzip();
        let bytes = rest.as_ref().unwrap_or(bytes);
        let (guard, rest) = Guard::take_off(bytes)?.unzip();
        let inner = Self::decode_inner_within(
            rest.as_ref().unwrap_or(bytes),
            MachineVersion::NEWEST,
            expression_bytes_max,
        )?;
        Ok(Self {
            trace,
            guard,
            ..inner
        })
    }

    /// Decodes the bytes after the guard like a program whose newest machine version is `machine` (I24).
    pub(crate) fn decode_inner(bytes: &Bytes, machine: MachineVersion) -> Result<Self, CommandError> {
        Self::decode_inner_within(bytes, machine, usize::MAX)
    }

    fn decode_inner_within(
        bytes: &Bytes,
        machine: MachineVersion,
        expression_bytes_max: usize,
    ) -> Result<Self, CommandError> {
        let is_fourth = machine >= MachineVersion::FOURTH;
        let mut reader = Reader::new(bytes);
        let (idempotency, rest) = match reader.array() {
            Ok([VERSION, IDEMPOTENT]) => {
                let key = decode_key(&mut reader, bytes)?;
                (Some(Idempotency::Key(key)), named(&mut reader)?)
            }
            Ok([FOURTH, WRITE_ID]) if is_fourth => {
                let (position, random) = (LogIndex::new(reader.number()?), reader.array()?);
                (
                    Some(Idempotency::Id(WriteId { position, random })),
                    named(&mut reader)?,
                )
            }
            Ok(_) | Err(_) => (None, bytes.as_ref()),
        };
        let (scope, rest) = match rest {
            [TENTH, SCOPED, body @ ..] if machine >= MachineVersion::TENTH => {
                let mut reader = Reader::new(body);
                (Some(Box::new(Scope::decode(&mut reader)?)), reader.rest())
            }
            _ => (None, rest),
        };
        let (extension, rest) = match Extension::take_off(rest, bytes, machine)? {
            Some((extension, rest)) => (Some(extension), rest),
            None => (None, rest),
        };
        let (keeps_since, rest) = match rest {
            [version @ (FOURTH | FIFTH), KEEP_LIFETIME, command @ ..] if *version <= machine.get() => {
                (Some(*version), command)
            }
            _ => (None, rest),
        };
        let mut command = Command::decode_within(&bytes.slice_ref(rest), machine, expression_bytes_max)?;
        if keeps_since
            .is_some_and(|version| !can_keep_lifetime(&command) || version != version_that_keeps(&command))
        {
            return Err(reader.error("this request cannot keep a lifetime").into());
        }
        if let Some(extension) = extension {
            command.set_extension(extension, &reader)?;
        }
        if scope.is_some() && !matches!(command, Command::Configure(_)) {
            return Err(reader.error("only a change of settings has a scope").into());
        }
        Ok(Self {
            trace: None,
            guard: None,
            idempotency,
            scope,
            keeps_lifetime: keeps_since.is_some(),
            is_wide: false,
            command,
        })
    }
}

/// Returns the first machine version in which this kind of command can keep lifetimes.
const fn version_that_keeps(command: &Command) -> u8 {
    if matches!(command, Command::Txn(_)) {
        FIFTH
    } else {
        FOURTH
    }
}

fn encode_key(key: &IdempotencyKey, out: &mut Vec<u8>) {
    out.extend_from_slice(&[VERSION, IDEMPOTENT, 0]);
    writer::bytes(key.as_bytes(), out);
}

fn decode_key(reader: &mut Reader<'_>, whole: &Bytes) -> Result<IdempotencyKey, CommandError> {
    decode_flags(reader, 0)?;
    Ok(IdempotencyKey::new(reader.shared(whole)?)?)
}

/// Returns the request after an idempotency key or a write id.
fn named<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], CommandError> {
    let request = reader.rest();
    // A guard is always outermost. A policy change states its expected revision, and its rejection must not
    // be remembered. The steps of a restore have ids and numbers of their own.
    if let Some(&(IDEMPOTENT | GUARDED | EDIT_POLICY | RESTORE_BEGIN..=RESTORE_ABORT)) = request.get(1) {
        return Err(reader.error("request without an idempotency key").into());
    }
    Ok(request)
}

/// Rejects a guard or an idempotency key that stands where the command belongs. `reader` is after its kind.
///
/// The rejection is a replicated reply, so it must never change (I24). An error in the head or in the rest comes first,
/// and otherwise the request is malformed.
#[cold]
pub(super) fn reject_misplaced_head(
    reader: &mut Reader<'_>,
    whole: &Bytes,
    machine: MachineVersion,
) -> Result<Command, CommandError> {
    let rest = match Guard::take_off(whole)? {
        Some((_, rest)) => rest,
        None => {
            decode_key(reader, whole)?;
            whole.slice_ref(named(reader)?)
        }
    };
    Command::decode_within(&rest, machine, reader.expression_bytes_left())?;
    Err(reader
        .error("guard or idempotency key instead of a command")
        .into())
}
