//! The cases for the states of instances. Those of `fleet-mixed` serve, fail and are drained in turn.

use concord_handle::recipes::InstanceState;

use super::{Items, Store, check};

const MIXED: &str = "fleet-mixed";
const STATES: [InstanceState; 3] = [
    InstanceState::Serving,
    InstanceState::Failing,
    InstanceState::Drained,
];

impl Store {
    pub(super) async fn states(&self) -> Items {
        let found = self.db.registry().states(MIXED).await?;
        let expected = self.ids.iter().zip(STATES.into_iter().cycle());
        check(
            found.iter().map(|one| (&one.instance, one.state)).eq(expected),
            found.len(),
        )
    }

    pub(super) async fn count_instances(&self) -> Items {
        let found = self.db.registry().summaries(MIXED).await?;
        let size = self.ids.len();
        let counts = found
            .iter()
            .map(|one| [Some(one.serving), one.failing, one.drained]);
        check(
            counts.eq([[size.div_ceil(3), (size + 1) / 3, size / 3].map(Some)]),
            size,
        )
    }

    pub(super) async fn count_services(&self) -> Items {
        let found = self.db.registry().summaries("fleet-0").await?;
        let counts = found
            .iter()
            .map(|one| (one.service.strip_prefix("fleet-"), one.serving));
        check(
            counts.eq(self.ids.iter().map(|id| (Some(id.as_str()), 1))),
            found.len(),
        )
    }

    pub(super) async fn drain(&self) -> Items {
        let registry = self.db.registry();
        let registration = registry.register(MIXED, "new", "10.0.0.1:80").await?;
        registry.drain(MIXED, "new").await?;
        let is_listed = self.db.exists("service:fleet-mixed#new").await?.data;
        registration.deregister().await?;
        let had_mark = registry.undrain(MIXED, "new").await?;
        check(had_mark && !is_listed, 1)
    }
}
