//! Reserves the memory of a page that has keys and no values.
//!
//! Most such pages are small, and must not wait behind large answers. So the page is read first. If it is large and its memory
//! is in use, it is dropped, and read again after the wait.

use concord_core::key::Key;
use concord_node::room;
use futures::FutureExt as _;

use crate::error::Error;

/// What a record takes besides its key.
const RECORD_BYTES: usize = 128;

/// Returns the memory of records with these keys.
pub(super) fn bytes_of<'a>(keys: impl Iterator<Item = &'a Key>) -> usize {
    keys.map(|key| RECORD_BYTES + key.as_bytes().len()).sum()
}

pub(super) async fn reserved<T, F: Future<Output = Result<T, Error>>>(
    read: impl Fn() -> F,
    bytes_of: fn(&T) -> usize,
) -> Result<T, Error> {
    let bytes = {
        let page = read().await?;
        let bytes = bytes_of(&page);
        if let Some(entered) = room::enter(bytes).now_or_never() {
            return entered.map(|()| page);
        }
        bytes
    };
    room::enter(bytes).await?;
    read().await
}
