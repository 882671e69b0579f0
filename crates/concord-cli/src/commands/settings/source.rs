//! Reads the keys of several prefixes at one revision, with one transaction. `setting` checks and converts them.
//!
//! A node refuses that transaction unless the token may read every key of every prefix, so no hidden key looks absent.

use std::collections::BTreeMap;

use concord_core::key::KeyRange;
use concord_core::txn::Keys;
use concord_kv::limits::MIRROR_RECORD_BYTES;
use concord_kv::{Concord, Error, ErrorKind, Key, Revision, Value};

use crate::args::Prefix;
use crate::commands::data::prefix::check_closed;
use crate::commands::data::rate::Retry;
use crate::error::CliError;

/// The most bytes of all keys and values, with [`MIRROR_RECORD_BYTES`] for each key.
pub(super) const SETTINGS_BYTES_MAX: usize = 16 << 20;

/// The keys that a command delivers.
pub(super) enum Source {
    /// In the order of the command line.
    Prefixes(Vec<Prefix>),
    Key(Key),
}

/// These keys at one revision.
pub(super) struct Snapshot {
    pub(super) revision: Revision,
    pub(super) cluster_id: Option<u128>,
    /// One for each prefix, or one for the key.
    pub(super) layers: Vec<Layer>,
}

/// The keys of one prefix.
pub(super) struct Layer {
    pub(super) prefix: Prefix,
    pub(super) records: BTreeMap<Key, Value>,
}

impl Snapshot {
    pub(super) fn is_too_large(&self) -> bool {
        let records = self.layers.iter().flat_map(|layer| &layer.records);
        records
            .map(|(key, value)| bytes_of(key, Some(value)))
            .sum::<usize>()
            > SETTINGS_BYTES_MAX
    }
}

/// Returns what a key counts against [`SETTINGS_BYTES_MAX`].
pub(super) fn bytes_of(key: &Key, value: Option<&Value>) -> usize {
    key.as_bytes().len() + value.map_or(0, |value| value.bytes().len()) + MIRROR_RECORD_BYTES
}

impl Source {
    /// Rejects a prefix that would probably cover the settings of other programs.
    pub(super) fn of_prefixes(prefixes: &[Prefix]) -> Result<Self, CliError> {
        for prefix in prefixes {
            if prefix.text.is_empty() {
                let message = "an empty --prefix would deliver every key: give the prefix of the settings";
                return Err(CliError::Usage(message.to_owned()));
            }
            check_closed(&prefix.text).map_err(CliError::Usage)?;
        }
        Ok(Self::Prefixes(prefixes.to_vec()))
    }

    pub(super) fn of_key(key: &str) -> Result<Self, CliError> {
        Ok(Self::Key(Key::copy_of(key.as_bytes()).map_err(Error::from)?))
    }

    /// Reads the present state. It waits for the rate of a tenant for up to the timeout.
    pub(super) async fn read(&self, db: &Concord) -> Result<Snapshot, CliError> {
        let read = Retry::per_request(db)
            .send(|| db.read_together(self.keys()))
            .await;
        let answer = read.map_err(|error| self.explained(error))?;
        let layer = |(step, prefix)| {
            let records = answer.records(step).iter();
            let records = records.map(|record| (record.key.clone(), record.value.clone()));
            let records = records.collect();
            Layer { prefix, records }
        };
        let snapshot = Snapshot {
            revision: answer.revision,
            cluster_id: db.known_cluster_id(),
            layers: self.prefixes().into_iter().enumerate().map(layer).collect(),
        };
        if snapshot.is_too_large() {
            return Err(too_large());
        }
        Ok(snapshot)
    }

    fn keys(&self) -> Vec<Keys> {
        let range = |prefix: &Prefix| Keys::Range(KeyRange::prefix(prefix.text.clone()));
        match self {
            Self::Prefixes(prefixes) => prefixes.iter().map(range).collect(),
            Self::Key(key) => vec![Keys::One(key.clone())],
        }
    }

    fn prefixes(&self) -> Vec<Prefix> {
        match self {
            Self::Prefixes(prefixes) => prefixes.clone(),
            Self::Key(_) => vec![Prefix {
                text: String::new(),
                is_required: true,
            }],
        }
    }

    /// Converts an error of a transaction into one about the settings.
    fn explained(&self, error: Error) -> CliError {
        let step = error
            .number("success")
            .and_then(|step| usize::try_from(step).ok());
        if error.kind() == ErrorKind::BatchTooLarge && step.is_some() {
            return too_large();
        }
        // A node of 0.12.0 sends the transaction through its log, and does not know that it writes nothing.
        if error.kind() == ErrorKind::OutcomeUnknown {
            return CliError::request("timeout", "the cluster has not finished the read of the settings");
        }
        if error.kind() == ErrorKind::Forbidden
            && let Self::Prefixes(prefixes) = self
            && let Some(prefix) = step.and_then(|step| prefixes.get(step))
        {
            let message = format!(
                "the token may not read every key with the prefix `{}`: use a narrower prefix or another token",
                prefix.text
            );
            return CliError::request("forbidden", message);
        }
        error.into()
    }
}

fn too_large() -> CliError {
    let message = format!(
        "the settings take more than {} MiB: use narrower prefixes, or smaller values",
        SETTINGS_BYTES_MAX >> 20
    );
    CliError::request("value_too_large", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(texts: [&str; 2]) -> Result<Source, CliError> {
        Source::of_prefixes(&texts.map(|text| Prefix {
            text: text.to_owned(),
            is_required: true,
        }))
    }

    #[test]
    fn a_prefix_ends_with_a_separator() {
        let check = |prefix: &str| source(["a/", prefix]).is_ok();
        assert_eq!(["web/", "APP_", "acme:"].map(check), [true; 3]);
        assert_eq!(["", "web", "v2", "café"].map(check), [false; 4]);
    }

    #[test]
    fn an_unknown_outcome_of_the_read_is_an_outage() {
        let unknown = Error::new(ErrorKind::OutcomeUnknown, "the write may have been applied");
        let error = source(["a/", "b/"]).unwrap().explained(unknown);
        assert_eq!(
            crate::error::Exit::of(error.code()),
            crate::error::Exit::Unavailable
        );
    }
}
