//! Records in responses, from the results of reads.

use concord_core::ids::{LeaseId, Timestamp};
use concord_core::record::Record;
use concord_remote::api::{KeyBody, RecordBody, ValueBody};

use concord_kv::read::Entry;

/// Creates a body from the result of a read of one key.
#[inline]
pub(crate) fn of_entry<'a>(key: KeyBody<'a>, entry: &'a Entry) -> RecordBody<'a> {
    RecordBody {
        key: key.key,
        key_base64: key.key_base64,
        value: Some(ValueBody::Stored {
            format: entry.format(),
            bytes: entry.bytes(),
        }),
        format: Some(entry.format().into()),
        create_revision: entry.create_revision().get(),
        mod_revision: entry.mod_revision().get(),
        version: entry.version(),
        lease: entry.lease().map(LeaseId::get),
        remaining: None,
    }
}

/// Creates a body for a page: without the value if `keys_only` is set, and with the remaining time to live at `ttl_at`.
pub fn in_page(record: &Record, keys_only: bool, ttl_at: Option<Timestamp>) -> RecordBody<'_> {
    let body = if keys_only {
        RecordBody::without_value(record)
    } else {
        RecordBody::new(record)
    };
    match ttl_at {
        Some(now) => body.with_ttl(record.expires_at, now),
        None => body,
    }
}

/// Returns the bytes of the key and the value of each record.
pub(crate) fn sizes(records: &[Record]) -> impl Iterator<Item = usize> {
    records
        .iter()
        .map(|record| record.key.as_bytes().len() + record.bytes().len())
}
