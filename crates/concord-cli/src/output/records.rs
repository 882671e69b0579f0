//! Keys, values and pages of records as text.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use concord_core::Timestamp;
use concord_http::json::in_page;
use concord_kv::{Key, Record, Revision, Value};
use concord_remote::api::{ScanAnswer, ValueBody};

use super::{Out, cell, is_watched, plain};
use crate::error::CliError;
use crate::escape::shown;

/// Returns a key as text. A key that is not UTF-8 is written in Base64 and marked as such.
pub(crate) fn key_text(key: &Key) -> String {
    bytes_text(key.as_bytes())
}

/// Does the same for the bytes of a key.
pub(crate) fn bytes_text(key: &[u8]) -> String {
    str::from_utf8(key).map_or_else(|_| encoded(key), str::to_owned)
}

fn encoded(key: &[u8]) -> String {
    format!("base64:{}", BASE64_STANDARD.encode(key))
}

/// Formats a value for a table: text as it is, a document as JSON, and bytes in Base64.
pub(crate) fn value_cell(value: &Value) -> String {
    let json = serde_json::to_string(&ValueBody::new(value)).unwrap_or_default();
    // A tree of a large document could take more memory than there is.
    if json.starts_with(['[', '{']) {
        return cell(&json);
    }
    cell(&plain(serde_json::from_str(&json).ok().as_ref()))
}

/// Prints the pages of one list of records.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    keys_only: bool,
    /// Whether each key ends with a NUL instead of a line end.
    with_nul: bool,
    has_begun: bool,
}

impl Listing {
    pub(crate) const fn new(keys_only: bool, with_nul: bool) -> Self {
        Self {
            keys_only,
            with_nul,
            has_begun: false,
        }
    }

    /// Prints a page of a scan or a lookup in the output format, and returns `next_cursor`.
    pub(crate) fn page(
        &mut self,
        out: &mut Out,
        records: &[Record],
        next_cursor: Option<String>,
        revision: Revision,
        now: Timestamp,
    ) -> Result<Option<String>, CliError> {
        if !out.is_json() {
            return self.print(out, records).map(|()| next_cursor);
        }
        // With their remaining TTL, the records can be written again unchanged.
        let items = records
            .iter()
            .map(|record| in_page(record, self.keys_only, Some(now)));
        let page = ScanAnswer {
            items: Some(items.collect()),
            count: records.len() as u64,
            next_cursor,
            revision: revision.get(),
        };
        out.body(&page).map(|()| page.next_cursor)
    }

    /// Prints a page as text. Only the first page of a table has a header.
    pub(crate) fn print(&mut self, out: &mut Out, records: &[Record]) -> Result<(), CliError> {
        if self.keys_only {
            return self.print_keys(out, records);
        }
        let rows = records.iter().map(|record| {
            vec![
                cell(&key_text(&record.key)),
                record.mod_revision.to_string(),
                value_cell(&record.value),
            ]
        });
        match std::mem::replace(&mut self.has_begun, true) {
            false => out.table(&["KEY", "REVISION", "VALUE"], rows),
            true => out.table(&[], rows),
        }
    }

    /// A key that contains the separator of the list is written in Base64, because it would look like two keys.
    fn print_keys(&self, out: &mut Out, records: &[Record]) -> Result<(), CliError> {
        let mut is_split = false;
        for Record { key, .. } in records {
            let text = key_text(key);
            is_split |= !self.with_nul && text.contains('\n');
            let listed = |end| {
                if text.contains(end) {
                    encoded(key.as_bytes())
                } else {
                    text.clone()
                }
            };
            match (self.with_nul, is_watched()) {
                (true, _) => out.bytes(format!("{}\0", listed('\0')).as_bytes())?,
                (false, true) => out.line(shown(&text))?,
                (false, false) => out.line(listed('\n'))?,
            }
        }
        if is_split {
            out.hint("some keys contain line ends: use --null with `xargs -0`, or --output json")?;
        }
        Ok(())
    }
}
