//! Conditional writes: they are applied only if the stored record meets a condition.

mod bindings;

use concord_core::command::Condition;
use concord_core::expr::TimeCheck;
use concord_core::ids::Revision;
use concord_core::key::Key;
use concord_core::txn::Keys;
use serde::Serialize;

pub(super) use self::bindings::{Bindings, Predicate};
use super::convert::IntoValue;
use super::text_times::TimedSteps;
use super::write::{Delete, Put, Write};
use crate::error::Error;

/// The condition of a write, as its builder collects it.
#[derive(Debug)]
pub struct Only {
    condition: Result<Option<Condition>, Error>,
    /// Boxed, because few writes have one.
    predicate: Option<Box<Predicate>>,
}

impl Only {
    pub(super) const ALWAYS: Self = Self {
        condition: Ok(None),
        predicate: None,
    };

    fn add(&mut self, condition: Result<Condition, Error>) {
        let given = std::mem::replace(&mut self.condition, Ok(None));
        self.condition = match (given, condition) {
            (Err(error), _) | (Ok(_), Err(error)) => Err(error),
            (Ok(None), Ok(condition)) => Ok(Some(condition)),
            (Ok(Some(_)), Ok(_)) => Err(second_condition()),
        };
    }

    pub(super) fn time_check(&self) -> Option<Box<TimeCheck>> {
        self.predicate.as_ref()?.time_check().map(Box::new)
    }

    /// Returns the query for a condition that a time in text can make true. A false one needs none: its error has the record.
    #[inline]
    pub(super) fn checking_queries(&self, key: &Result<Key, Error>) -> Vec<TimedSteps> {
        let (Some(predicate), Ok(key)) = (&self.predicate, key) else {
            return Vec::new();
        };
        if !predicate
            .time_check()
            .is_some_and(|check| check.can_hold_for_text())
        {
            return Vec::new();
        }
        Vec::from_iter(predicate.checking_query(&Keys::One(key.clone())))
    }

    pub(super) fn into_condition(mut self) -> Result<Option<Condition>, Error> {
        if let Some(parsed) = self
            .predicate
            .take()
            .and_then(|predicate| predicate.parse().transpose())
        {
            self.add(parsed.map(Condition::Predicate));
        }
        self.condition
    }
}

fn second_condition() -> Error {
    Error::invalid_request("a write can have only one condition: use a transaction for more")
}

/// A kind of write that can have a condition.
pub trait Conditional {
    /// Returns the place where the builder keeps the condition.
    fn only(&mut self) -> &mut Only;
}

impl Conditional for Put {
    fn only(&mut self) -> &mut Only {
        &mut self.only
    }
}

impl Conditional for Delete {
    fn only(&mut self) -> &mut Only {
        &mut self.only
    }
}

/// Conditions of a write. Concord checks them when it applies the write, against the state that the write changes.
///
/// If the condition is false, the write fails with `condition_failed`, and [`Error::current_record`] returns the
/// record that was checked. An expired key counts as absent. A write has at most one condition: a second one is
/// `invalid_request`.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir()?;
/// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
/// let made = db.put("config", "one").if_absent().await?;
/// db.put("config", "two").if_mod_revision(made.revision).await?;
///
/// let refused = db.put("config", "three").if_mod_revision(made.revision).await.unwrap_err();
/// assert_eq!(refused.code(), "condition_failed");
/// assert_eq!(refused.current_record().and_then(|record| record.value.as_text()), Some("two"));
/// # db.shutdown().await?;
/// # Ok(())
/// # }
/// ```
impl<K: Conditional> Write<'_, K> {
    /// Writes only if the key does not exist.
    pub fn if_absent(self) -> Self {
        self.only_if(Ok(Condition::Absent))
    }

    /// Writes only if the key exists.
    pub fn if_present(self) -> Self {
        self.only_if(Ok(Condition::Present))
    }

    /// Writes only if the key holds this value, in the same format and with the same bytes.
    pub fn if_value(self, value: impl IntoValue) -> Self {
        self.only_if(value.into_value().map(Condition::ValueIs))
    }

    /// Writes only if the last write of the key was at this revision.
    pub fn if_mod_revision(self, revision: Revision) -> Self {
        self.only_if(Ok(Condition::ModRevisionIs(revision)))
    }

    /// Writes only if the key has been written this many times since its creation.
    pub fn if_version(self, version: u64) -> Self {
        self.only_if(Ok(Condition::VersionIs(version)))
    }

    /// Writes only if this expression is true for the stored record, such as `value.age >= 30 && value.role ==
    /// "admin"`. If the key does not exist or the expression fails, it counts as false.
    pub fn if_true(mut self, expression: &str) -> Self {
        let predicate = self.kind.only().predicate.get_or_insert_default();
        match predicate.text.replace(expression.to_owned()) {
            Some(_) => self.only_if(Err(second_condition())),
            None => self,
        }
    }

    /// Binds a name in the expression of [`Write::if_true`] to a value. The value is data, whatever it contains: see
    /// [`Query::bind`](crate::query::Query::bind).
    pub fn bind(mut self, name: &str, value: impl Serialize) -> Self {
        self.kind
            .only()
            .predicate
            .get_or_insert_default()
            .bindings
            .bind(name, &value);
        self
    }

    /// Sets a condition that an interface has parsed.
    #[doc(hidden)]
    pub fn only_if(mut self, condition: Result<Condition, Error>) -> Self {
        self.kind.only().add(condition);
        self
    }
}
