//! The rule of a schedule, and its ticks.

use concord_core::ids::Timestamp;
use serde::{Deserialize, Serialize};

use crate::error::Error;

const INTERVAL_MS_MIN: u64 = 100;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Rule {
    EveryMs(u64),
    Cron { expression: String, zone: String },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tick {
    pub(super) at: Timestamp,
    /// For a fixed time of day: the local time, as if it were UTC. Workers with other rules for the zone agree on it.
    pub(super) local: Option<Timestamp>,
}

impl Rule {
    /// Returns the first tick after a time.
    pub(super) fn after(&self, time: Timestamp) -> Result<Tick, Error> {
        let next = match self {
            Self::EveryMs(every @ INTERVAL_MS_MIN..) => Ok(Tick {
                at: Timestamp::new((time.get() - time.get() % every).saturating_add(*every)),
                local: None,
            }),
            Self::EveryMs(_) => Err(format!(
                "the interval of a schedule must be at least {INTERVAL_MS_MIN} ms"
            )),
            #[cfg(feature = "cron")]
            Self::Cron { expression, zone } => super::cron::after(expression, zone, time),
            #[cfg(not(feature = "cron"))]
            Self::Cron { .. } => Err("this program was built without the feature `cron`".to_owned()),
        };
        next.map_err(Error::invalid_request)
    }
}
