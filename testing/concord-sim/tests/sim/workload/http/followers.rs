//! Clients that wait for changes over HTTP: polls, observers, and callers of an empty rate limiter.

use axum::http::Method;
use concord_checks::elections::ELECTION;
use concord_checks::history::{Acquired, Sighting};
use concord_checks::interfaces::End;
use concord_checks::random::Random;
use futures::StreamExt as _;
use serde_json::{Value as Json, json};
use tokio::time::{sleep, timeout};

use super::{Call, Http, TIMEOUT};
use crate::surroundings::real_ms;

/// An observer opens a new stream after this many events.
const EVENTS_MAX: usize = 8;

impl Http {
    /// Sends such requests until all clients are stopped.
    pub(super) async fn run_follower(self, mut random: Random) {
        let observer = random.bits();
        let work = async {
            loop {
                sleep(random.millis(1..200)).await;
                match random.within(0..5) {
                    0 => self.observe("elections/one/observe", observer).await,
                    1 => self.observe("services/web/observe", observer).await,
                    2 => {
                        let rate = json!({"rate": 1, "per": "1h"});
                        self.send(&Call::new(Method::POST, "limiters/l/acquire", rate))
                            .await;
                    }
                    _ => {
                        let after = self.client.local.revision();
                        let wait = random.pick(&["200ms", "20s"]);
                        let path = format!("watch?prefix=service:&after={after}&wait={wait}");
                        self.send(&Call::new(Method::GET, path, None)).await;
                    }
                }
            }
        };
        self.client.until_stopped(work).await;
    }

    async fn observe(&self, path: &str, observer: u64) {
        let (node, call) = (self.link.from, Call::new(Method::GET, path, None));
        let mut events = self.open(node, &call);
        for _ in 0..EVENTS_MAX {
            let began_ms = real_ms();
            let Ok(Some(event)) = timeout(TIMEOUT, events.next()).await else {
                return self.record_wait(node, &call, began_ms, End::Silence);
            };
            let event = String::from_utf8_lossy(&event);
            // A refusal of the whole request is no event.
            let data = event
                .split_once("data: ")
                .filter(|(name, _)| !name.contains("error"));
            let Some((_, data)) = data else {
                return self.record_wait(node, &call, began_ms, End::Outage);
            };
            self.record_wait(node, &call, began_ms, End::Answer);
            let data: Json = serde_json::from_str(data).expect("the data of an event is JSON");
            if let (Some(key), Some(token)) =
                (data["leader"]["key"].as_str(), data["leader"]["token"].as_u64())
            {
                let leader = Acquired {
                    lock: ELECTION.into(),
                    key: key.into(),
                    token,
                };
                self.client.history.sight(Sighting { observer, leader });
            }
        }
    }
}
