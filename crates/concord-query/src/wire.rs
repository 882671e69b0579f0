//! The encoding of cursors, plans and changes for a remote handle.

use bytes::Bytes;
use concord_core::wire::{DecodeError, Input, Wire};
use concord_core::{wire_as, wire_enums, wire_structs};

use crate::query::{Explanation, Output, QueryCursor, QueryResult, Reads, Stop};
use crate::watch::{Filter, Position, WatchBatch, WatchEvent};
use crate::{Cursor, IndexCursor};

wire_as! {
    Cursor as String: ToString::to_string, |text| text.parse().ok();
    IndexCursor as String: ToString::to_string, |text| text.parse().ok();
    QueryCursor as String: ToString::to_string, |text| text.parse().ok();
    Filter as Bytes: Filter::to_bytes, |bytes| Filter::from_bytes(&bytes).ok();
    Position as (concord_core::Revision, Option<u32>): |position| (position.revision(), position.order()),
        |(revision, order)| Some(match order {
            Some(order) => Position::within(revision, order),
            None => Position::behind(revision),
        });
}

wire_structs! {
    QueryResult { revision, now, records, count, cursor, stopped, scanned }
    Explanation { reads, by_index, filters, is_in_order, records, is_more }
    WatchEvent { kind, key, revision, record, previous }
}

/// The orders are not a part of these bytes. The call that asks for them sends them behind the batch.
impl Wire for WatchBatch {
    fn write(&self, out: &mut Vec<u8>) {
        self.revision.write(out);
        self.events.write(out);
        self.position.write(out);
    }

    fn read(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            revision: Wire::read(input)?,
            events: Wire::read(input)?,
            position: Wire::read(input)?,
            orders: Vec::new(),
        })
    }
}

wire_enums! {
    Output { 0 Pairs, 1 Keys, 2 Count }
    Stop { 0 MaxScanned, 1 Deadline }
    Reads { 0 Nothing, 1 FullScan, 2 KeyRange(range), 3 Index(name) }
}
