//! A day on which an operator recovers the cluster from an instance that is behind the archive (I28).

use std::sync::Arc;

use concord_kv::{Concord, Error};
use parking_lot::Mutex;

use super::{SECOND, Site};

impl Site<'_> {
    /// Runs a call of an operator on an instance.
    fn call<F>(&mut self, number: usize, call: impl FnOnce(Concord) -> F) -> Result<Result<(), Error>, String>
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        let outcome = Arc::new(Mutex::new(None));
        let (answer, call) = (
            Arc::clone(&outcome),
            call(self.handle(number).expect("it has started")),
        );
        self.world.spawn_at(number, async move {
            let result = call.await;
            *answer.lock() = Some(result);
        });
        self.until("liveness: a call ends", |_| outcome.lock().is_some())?;
        Ok(outcome.lock().take().expect("it has ended"))
    }

    /// One instance is away while the archive confirms a write. The others are then lost with their disks.
    pub(super) fn recover_from_a_stale_survivor(&mut self) -> Result<(), String> {
        self.start(0..3);
        self.settle(&[0, 1, 2])?;
        self.kill([2]);
        self.world.run_for(3 * SECOND)?;
        let confirm = async |db: Concord| db.archived(db.put("confirmed", "v").await?.revision).await;
        self.call(0, confirm)?.map_err(|error| error.to_string())?;
        self.kill(0..2);
        self.start_with_its_disk(2);
        // A new instance has no log, so it must ask the survivor.
        self.start([3]);
        self.world.run_for(3 * SECOND)?;
        let asked = 2 + self.world.random.index(2);
        let recover = async |db: Concord| {
            let survivor = db.recover_cluster().await?.survivor;
            db.recover_cluster().survivor(survivor).confirm().await.map(drop)
        };
        match self.call(asked, recover)? {
            Ok(()) => {}
            Err(refusal) if refusal.to_string().contains("concord backup continue") => {
                self.continue_from_the_archive()?;
            }
            Err(other) => return Err(format!("the recovery has failed for another reason: {other}")),
        }
        self.settle(&[2, 3])?;
        self.check_has(3, &["confirmed".to_owned()])
    }
}
