//! Put, delete, touch and increment. Each request is checked completely before it changes anything (I3).

use alloc::boxed::Box;
use alloc::string::ToString;

use super::Store;
use super::mutate::{Behind, Current, Mutation};
use crate::check::{check_lifetime, check_value_size};
use crate::command::{Condition, Lifetime, Put};
use crate::document;
use crate::expr::Scope;
use crate::ids::{LeaseId, Millis, Revision, Timestamp};
use crate::key::Key;
use crate::record::RecordRef;
use crate::record::cell::Header;
use crate::reply::{InvalidValueReason, Rejection, Reply};
use crate::value::{StoredRef, StoredValue, Value, ValueFormat};
use crate::view::ChangeKind;

impl Store {
    pub(super) fn put(&mut self, put: &Put<'_>) -> Result<Reply, Rejection> {
        let &Put { key, value, .. } = put;
        self.check_value(value)?;
        // A put also replaces the lifetime: without a TTL, the key no longer expires.
        let (mut expires_at, mut lease) = self.lifetime(put.lifetime)?;

        let current = self.current(key);
        let record = current.as_ref().map(|current| &current.record);
        if put.keeps_lifetime
            && let Some(record) = record
        {
            (expires_at, lease) = (record.expires_at(), record.lease());
        }
        if let Some(condition) = &put.condition {
            self.check_condition(condition, record)?;
        }
        self.check_attach(lease, record)?;
        let previous = record
            .filter(|_| put.return_previous)
            .map(RecordRef::to_stored_record);
        let header = self.next_header(record, value, (expires_at, lease));
        let behind = current.as_ref().map(Current::behind);
        let revision = self.write(key, header, value.bytes(), behind.as_ref())?;
        Ok(Reply::Written { revision, previous })
    }

    /// Returns the header of the version that follows `current` at the next revision.
    fn next_header(
        &self,
        current: Option<&RecordRef<'_>>,
        value: StoredRef<'_>,
        (expires_at, lease): Ends,
    ) -> Header {
        let revision = self.state.revision.next();
        Header {
            format: value.format(),
            is_packed: value.is_packed(),
            create_revision: current.map_or(revision, RecordRef::create_revision),
            mod_revision: revision,
            version: current.map_or(0, RecordRef::version).saturating_add(1),
            expires_at,
            lease,
        }
    }

    /// Checks quotas and unique indexes, and stores a record at a new revision.
    #[inline]
    fn write(
        &mut self,
        key: &[u8],
        header: Header,
        value: &[u8],
        behind: Option<&Behind>,
    ) -> Result<Revision, Rejection> {
        self.check_write(key, header, value, behind.map(Behind::value_bytes))?;
        let revision = self.open_revision();
        self.mutate(
            key,
            Mutation::Put {
                header,
                value,
                behind,
            },
        );
        Ok(revision)
    }

    pub(super) fn delete(
        &mut self,
        key: &Key,
        condition: Option<&Condition>,
        return_previous: bool,
    ) -> Result<Reply, Rejection> {
        let current = self.live(key);
        if let Some(condition) = condition {
            self.check_condition(condition, current.as_ref())?;
        }
        let Some(current) = current else {
            // A delete of an absent key succeeds and creates no revision.
            return Ok(Reply::Deleted {
                revision: self.state.revision,
                existed: false,
                previous: None,
            });
        };
        let previous = return_previous.then(|| current.to_stored_record());
        let revision = self.open_revision();
        self.mutate(
            key.as_bytes(),
            Mutation::Remove {
                kind: ChangeKind::Delete,
            },
        );
        Ok(Reply::Deleted {
            revision,
            existed: true,
            previous,
        })
    }

    pub(super) fn touch(&mut self, key: &Key, lifetime: Lifetime) -> Result<Reply, Rejection> {
        let wanted = self.wanted(lifetime)?;
        let found = self.current(key.as_bytes()).ok_or(Rejection::NotFound)?;
        let current = found.record;
        if (current.expires_at(), current.lease()) == wanted {
            // Nothing would change, so this creates no revision.
            return Ok(Reply::Touched {
                revision: self.state.revision,
                expires_at: wanted.0,
            });
        }
        let (expires_at, lease) = self.placed(wanted);
        if let Some(lease) = lease {
            self.check_room(lease, 0)?;
        }
        let value = current.stored().bytes().to_vec();
        let header = self.next_header(Some(&current), current.stored(), (expires_at, lease));
        let behind = Some(found.behind());
        let revision = self.write(key.as_bytes(), header, &value, behind.as_ref())?;
        Ok(Reply::Touched { revision, expires_at })
    }

    pub(super) fn increment(
        &mut self,
        key: &Key,
        delta: i64,
        ttl: Option<Millis>,
    ) -> Result<Reply, Rejection> {
        let new_lifetime = match ttl {
            Some(ttl) => Some(self.lifetime(Lifetime::Ttl(ttl))?),
            None => None,
        };
        let current = self.current(key.as_bytes());
        let record = current.as_ref().map(|current| &current.record);
        let (sum, value) = sum(record, delta)?;
        self.check_value(value.as_ref())?;

        // Without a TTL the lifetime stays as it is: an increment does not extend it.
        let kept = record.map_or((None, None), |record| (record.expires_at(), record.lease()));
        let header = self.next_header(record, value.as_ref(), new_lifetime.unwrap_or(kept));
        let behind = current.as_ref().map(Current::behind);
        let revision = self.write(key.as_bytes(), header, value.bytes(), behind.as_ref())?;
        Ok(Reply::Incremented { revision, value: sum })
    }

    /// Removes an existing key at the open revision.
    pub(super) fn remove_key(&mut self, key: &[u8], kind: ChangeKind) {
        self.mutate(key, Mutation::Remove { kind });
    }

    /// Checks that a key can be attached to a lease.
    fn check_attach(&self, lease: Option<LeaseId>, current: Option<&RecordRef<'_>>) -> Result<(), Rejection> {
        match lease {
            Some(new) if current.and_then(RecordRef::lease) != Some(new) => self.check_room(new, 0),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the record of a key.
    pub(super) fn live<'a>(&'a self, key: &'a Key) -> Option<RecordRef<'a>> {
        self.current(key.as_bytes()).map(|current| current.record)
    }

    /// Checks a condition against the stored record.
    fn check_condition(
        &self,
        condition: &Condition,
        current: Option<&RecordRef<'_>>,
    ) -> Result<(), Rejection> {
        let holds = match (condition, current) {
            (Condition::Absent, current) => current.is_none(),
            (_, None) => false,
            (Condition::Present, Some(_)) => true,
            // A corrupt value equals no other value.
            (Condition::ValueIs(value), Some(current)) => current.stored().is(value) == Ok(true),
            (Condition::ModRevisionIs(revision), Some(current)) => *revision == current.mod_revision(),
            (Condition::VersionIs(version), Some(current)) => *version == current.version(),
            (Condition::Predicate(expression), Some(current)) => {
                expression.holds(&Scope::of(current, self.state.now).in_version(self.state.version.version))
            }
        };
        if holds {
            Ok(())
        } else {
            Err(Rejection::ConditionFailed {
                current: current.map(|current| Box::new(current.to_stored_record())),
            })
        }
    }

    pub(super) fn check_value(&self, value: StoredRef<'_>) -> Result<(), Rejection> {
        check_value_size(value, self.state.settings.value_bytes_max)
    }

    /// Returns the deadline or lease for a lifetime that starts now.
    pub(super) fn lifetime(&self, lifetime: Lifetime) -> Result<Ends, Rejection> {
        Ok(self.placed(self.wanted(lifetime)?))
    }

    /// Returns the requested deadline or lease.
    pub(super) fn wanted(&self, lifetime: Lifetime) -> Result<Ends, Rejection> {
        match lifetime {
            Lifetime::Forever => Ok((None, None)),
            Lifetime::Ttl(ttl) => {
                check_lifetime(lifetime)?;
                Ok((Some(self.present().plus(ttl)), None))
            }
            Lifetime::Lease(lease) => self.usable_lease(lease).map(|_| (None, Some(lease))),
        }
    }

    /// Moves the requested deadline to the next one with room.
    pub(super) fn placed(&self, (wanted, lease): Ends) -> Ends {
        (wanted.map(|wanted| self.expiry.place(wanted)), lease)
    }
}

/// When a key ends: at a deadline or with a lease.
pub(super) type Ends = (Option<Timestamp>, Option<LeaseId>);

/// Adds to the number in a record. Returns the sum, also as a value in the format of the record.
pub(super) fn sum(record: Option<&RecordRef<'_>>, delta: i64) -> Result<(i64, StoredValue), Rejection> {
    let (format, number) = match record {
        Some(record) => (record.format(), stored_number(record)?),
        None => (ValueFormat::Document, 0),
    };
    let overflow = Rejection::InvalidValue {
        reason: InvalidValueReason::Overflow,
    };
    let sum = number.checked_add(delta).ok_or(overflow)?;
    let value = match format {
        ValueFormat::Text => Value::text(sum.to_string()),
        ValueFormat::Document | ValueFormat::Binary => Value::integer(sum),
    };
    Ok((sum, value.into()))
}

/// Returns the number in a record, or a rejection if its value is not a number.
pub(crate) fn stored_number(record: &RecordRef<'_>) -> Result<i64, Rejection> {
    let content = record.value().ok();
    let number = content.and_then(|content| match record.format() {
        ValueFormat::Text => core::str::from_utf8(&content).ok()?.parse().ok(),
        ValueFormat::Document => document::decode_integer(&content),
        ValueFormat::Binary => None,
    });
    number.ok_or(Rejection::InvalidValue {
        reason: InvalidValueReason::NotAnInteger,
    })
}
