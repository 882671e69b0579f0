//! Evaluates compares on a view, and translates them to tests of the store.
//!
//! A result on a view may be outdated when the transaction is applied. [`Condition::check`] therefore also returns guards:
//! compares that hold only as long as the result is right.

use concord_core::txn::Test;
use concord_core::view::Direction;
use concord_core::{Compare, Key, Keys, LeaseId, Operator, ReadView, RecordRef, Revision, Value};

use super::tree::{Condition, Given, Number};
use crate::kv::select::Budget;
use crate::kv::value::bytes_of;

impl Condition {
    /// Returns the compare for the store that is equal to this one: `None` if this one always holds. Compares of values
    /// have no equal, because the store distinguishes their formats. The result for them never holds.
    pub(super) fn translate(&self) -> Option<Compare> {
        let test = match self.given {
            Given::Number(number, given) => number.test(self.operator, given),
            Given::Value { .. } => Some(NEVER),
        };
        test.map(|test| Compare {
            keys: self.keys.clone(),
            test,
        })
    }

    /// Returns whether the compare holds in a view. Appends guards for this result. The result is void if the budget is
    /// spent.
    pub(super) fn check(&self, view: &ReadView, budget: &mut Budget, guards: &mut Vec<Compare>) -> bool {
        let range = match &self.keys {
            Keys::One(key) => return self.check_one(key, view.get(key.as_bytes()).as_ref(), guards),
            Keys::Range(range) => range,
        };
        let mut first = None;
        for record in view.records(range, Direction::Ascending) {
            budget.spend(match self.given {
                Given::Number(..) => 0,
                Given::Value { .. } => record.value_len(),
            });
            if budget.is_spent() {
                return false;
            }
            if !self.holds(Some(&record)) {
                // The others do not matter as long as this record exists and fails.
                if let Ok(key) = Key::long_copy_of(record.key()) {
                    self.check_one(&key, Some(&record), guards);
                    guards.push(exists(Keys::One(key), true));
                }
                return false;
            }
            first.get_or_insert(record);
        }
        let holds = first.is_some() || self.holds(None);
        let first = first.and_then(|record| Key::long_copy_of(record.key()).ok());
        match (first, &self.given) {
            (None, _) if !holds => guards.push(exists(self.keys.clone(), false)),
            (_, Given::Number(..)) => guards.extend(self.translate()),
            (None, Given::Value { .. }) => {}
            (Some(first), Given::Value { .. }) => {
                // No record was written since, and there is one.
                let test = Test::ModRevision(Operator::Less, view.revision().next());
                let keys = self.keys.clone();
                guards.extend([Compare { keys, test }, exists(Keys::One(first), true)]);
            }
        }
        holds
    }

    fn check_one(&self, key: &Key, record: Option<&RecordRef<'_>>, guards: &mut Vec<Compare>) -> bool {
        let holds = self.holds(record);
        let mut guard = |test| {
            let keys = Keys::One(key.clone());
            guards.push(Compare { keys, test });
        };
        match (&self.given, record) {
            (Given::Number(number, given), _) if holds => {
                number.test(self.operator, *given).into_iter().for_each(guard);
            }
            (Given::Number(number, given), _) => {
                let (operator, given) = opposite(self.operator, *given);
                number.test(operator, given).into_iter().for_each(guard);
            }
            (Given::Value { .. }, None) => guard(Test::Exists(false)),
            (Given::Value { forms, .. }, Some(record)) => match self.operator {
                Operator::Equal | Operator::NotEqual => match forms.iter().find(|form| is(record, form)) {
                    Some(form) => guard(Test::Value(Operator::Equal, form.clone())),
                    None => forms
                        .iter()
                        .for_each(|form| guard(Test::Value(Operator::NotEqual, form.clone()))),
                },
                Operator::Less | Operator::Greater => {
                    guard(Test::ModRevision(Operator::Equal, record.mod_revision()));
                }
            },
        }
        holds
    }

    /// Returns whether the compare holds for a record.
    fn holds(&self, record: Option<&RecordRef<'_>>) -> bool {
        let order = match (&self.given, record) {
            (Given::Number(number, given), record) => {
                let found = record.map_or(0, |record| number.of(record));
                i128::from(found).cmp(given)
            }
            (Given::Value { .. }, None) => return false,
            (Given::Value { bytes, forms }, Some(record)) => match self.operator {
                Operator::Equal => return forms.iter().any(|form| is(record, form)),
                Operator::NotEqual => return !forms.iter().any(|form| is(record, form)),
                Operator::Less | Operator::Greater => match record.to_value() {
                    Ok(value) => bytes_of(value).cmp(bytes),
                    Err(_) => return false,
                },
            },
        };
        match self.operator {
            Operator::Equal => order.is_eq(),
            Operator::NotEqual => order.is_ne(),
            Operator::Less => order.is_lt(),
            Operator::Greater => order.is_gt(),
        }
    }
}

/// Returns whether a record has this value. A corrupt value equals no other.
fn is(record: &RecordRef<'_>, value: &Value) -> bool {
    record.stored().is(value) == Ok(true)
}

/// A test that no record passes, not even an absent one.
const NEVER: Test = Test::Version(Operator::Less, 0);

impl Number {
    fn of(self, record: &RecordRef<'_>) -> u64 {
        match self {
            Self::Version => record.version(),
            Self::CreateRevision => record.create_revision().get(),
            Self::ModRevision => record.mod_revision().get(),
            Self::Lease => record.lease().map_or(0, LeaseId::get),
        }
    }

    /// Returns the test of this number; `None` if every record passes it. No number of a record is negative.
    fn test(self, operator: Operator, given: i128) -> Option<Test> {
        let Ok(given) = u64::try_from(given) else {
            return match operator {
                Operator::Equal | Operator::Less => Some(NEVER),
                Operator::NotEqual | Operator::Greater => None,
            };
        };
        Some(match self {
            Self::Version => Test::Version(operator, given),
            Self::CreateRevision => Test::CreateRevision(operator, Revision::new(given)),
            Self::ModRevision => Test::ModRevision(operator, Revision::new(given)),
            Self::Lease => Test::Lease(operator, LeaseId::new(given)),
        })
    }
}

/// Returns the compare that holds for exactly the other numbers.
const fn opposite(operator: Operator, given: i128) -> (Operator, i128) {
    match operator {
        Operator::Equal => (Operator::NotEqual, given),
        Operator::NotEqual => (Operator::Equal, given),
        Operator::Less => (Operator::Greater, given.saturating_sub(1)),
        Operator::Greater => (Operator::Less, given.saturating_add(1)),
    }
}

const fn exists(keys: Keys, exists: bool) -> Compare {
    Compare {
        keys,
        test: Test::Exists(exists),
    }
}
