//! Counts what the handle collects for the request of a client. A program's own calls reserve nothing.

use crate::error::Error;

/// Counts a value that stays in memory until the current request has its answer.
#[cfg_attr(
    not(feature = "embedded"),
    expect(unused_variables, reason = "only a node serves requests")
)]
pub(crate) async fn keep(bytes: usize) -> Result<(), Error> {
    #[cfg(feature = "embedded")]
    if concord_node::room::is_scope() {
        // Boxed, because its future would enlarge every read of a transaction.
        Box::pin(concord_node::room::keep_for_answer(bytes)).await?;
    }
    Ok(())
}
