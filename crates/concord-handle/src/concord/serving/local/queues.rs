//! Answers the calls for the numbers of queues, each from one view. `figures` calculates them.

mod figures;

use concord_core::ids::Timestamp;
use concord_core::key::KeyRange;
use concord_core::options::ReadPlan;
use concord_node::room;
use tokio::time::Instant;

use self::figures::{Figures, range_of_prefix, range_of_queue};
use super::Local;
use super::scan::listing_view;
use crate::error::Error;
use crate::limits::PAGE_ROOM_BYTES;
use crate::queue_status::QueueStatus;

impl Local {
    pub(in crate::concord) async fn queue_statuses(
        &self,
        plan: ReadPlan,
        prefix: String,
        after: Option<String>,
        now: Timestamp,
    ) -> Result<Vec<QueueStatus>, Error> {
        let range = range_of_prefix(&prefix)?;
        let deadline = Instant::now() + plan.timeout;
        self.read_figures(plan, range, now, move |figures| {
            figures.page(&prefix, after.as_deref(), deadline)
        })
        .await
    }

    pub(in crate::concord) async fn queue_status(
        &self,
        plan: ReadPlan,
        queue: String,
        now: Timestamp,
    ) -> Result<QueueStatus, Error> {
        let range = range_of_queue(&queue)?;
        self.read_figures(plan, range, now, move |figures| figures.of_queue(&queue))
            .await
    }

    /// Runs `read` on a thread for searches, because schedules can be large, and hidden keys can be many.
    async fn read_figures<T: Send + 'static>(
        &self,
        plan: ReadPlan,
        range: KeyRange,
        now: Timestamp,
        read: impl FnOnce(Figures<'_>) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let deadline = Instant::now() + plan.timeout;
        let seen = listing_view(self, &range, &plan).await?;
        room::enter(PAGE_ROOM_BYTES).await?;
        let search = seen.search(deadline);
        let work = move || {
            read(Figures {
                view: seen.view(),
                filter: seen.filter(),
                now,
            })
        };
        self.running().searching(search, work).await?
    }
}
