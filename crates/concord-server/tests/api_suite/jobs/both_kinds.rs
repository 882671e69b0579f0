//! One suite for Rust workers and HTTP workers.

use std::time::{Duration, Instant};

use concord_kv::Concord;
use concord_kv::jobs::{JobInfo, JobState};
use serde_json::{Value, json};

use super::{Worker, enqueue, start};
use crate::api_suite::patience::eventually;
use crate::workers::{Api, Runs, run_http_worker, run_rust_worker};

const TTL: Duration = Duration::from_secs(60);

struct Scene {
    db: Concord,
    api: Api,
    runs: Runs,
}

impl Scene {
    fn attempts(&self, id: &str) -> Vec<u64> {
        self.runs.0.lock().unwrap().get(id).cloned().unwrap_or_default()
    }

    async fn job(&self, id: &str) -> Option<JobInfo> {
        self.db.queue::<Value>("q").get(id).await.unwrap()
    }

    async fn completed(&self, id: &str) {
        let done = self.db.table::<i64>("done:");
        assert_eq!(
            eventually(id, async || done.get(id).await.unwrap()).await.value,
            1
        );
        assert!(self.job(id).await.is_none());
    }

    async fn error_of_dead(&self, id: &str) -> String {
        let dead = eventually(id, async || {
            self.job(id).await.filter(|job| job.state == JobState::Dead)
        });
        dead.await.error.unwrap()
    }
}

async fn on_both_kinds(before: impl AsyncFn(&Scene), test: impl AsyncFn(&Scene)) {
    let run = async |is_http: bool| {
        let (cluster, db, api) = start(1).await;
        let runs = Runs::default();
        let scene = Scene { db, api, runs };
        before(&scene).await;
        let worker = match is_http {
            true => tokio::spawn(run_http_worker(scene.api.clone(), TTL, scene.runs.clone())),
            false => tokio::spawn(run_rust_worker(scene.db.clone(), TTL, scene.runs.clone())),
        };
        test(&scene).await;
        assert!(!worker.is_finished());
        worker.abort();
        scene.db.shutdown().await.unwrap();
        cluster.stop().await;
    };
    tokio::join!(Box::pin(run(false)), Box::pin(run(true)));
}

async fn nothing(_: &Scene) {}

#[tokio::test]
async fn a_failure_counts_an_attempt_and_a_wait_does_not() {
    on_both_kinds(nothing, async |scene| {
        enqueue(&scene.api, json!({"id": "a", "value": ["wait", "fail", "wait"]})).await;
        scene.completed("a").await;
        assert_eq!(scene.attempts("a"), [1, 1, 2, 2]);
    })
    .await;
}

#[tokio::test]
async fn a_job_is_dead_after_its_attempts_or_when_it_gives_up() {
    on_both_kinds(nothing, async |scene| {
        let queue = scene.db.queue::<Value>("q");
        for (id, script, attempts) in [
            ("a", json!(["fail", "fail", "fail"]), 3),
            ("b", json!(["give_up"]), 1),
        ] {
            queue.enqueue(&script).id(id).await.unwrap();
            assert_eq!(scene.error_of_dead(id).await, "broken");
            assert_eq!(scene.attempts(id).len(), attempts);
            queue.retry_dead(id).await.unwrap();
            scene.completed(id).await;
        }
    })
    .await;
}

#[tokio::test]
async fn an_attempt_fails_at_its_time_limit() {
    on_both_kinds(nothing, async |scene| {
        let job = json!({"id": "a", "value": ["hang", "hang", "hang"], "time_limit": "50ms"});
        enqueue(&scene.api, job).await;
        assert_eq!(
            scene.error_of_dead("a").await,
            "the time limit of 50ms has passed"
        );
    })
    .await;
}

#[tokio::test]
async fn a_job_waits_for_its_time_until_it_is_replaced() {
    on_both_kinds(nothing, async |scene| {
        let began = Instant::now();
        enqueue(
            &scene.api,
            json!({"id": "late", "value": ["fail"], "after": "1h"}),
        )
        .await;
        enqueue(&scene.api, json!({"id": "soon", "value": [], "after": "200ms"})).await;
        scene.completed("soon").await;
        assert!(began.elapsed() >= Duration::from_millis(200) && scene.attempts("late").is_empty());
        enqueue(
            &scene.api,
            json!({"id": "late", "value": [], "at": 1, "replace": true}),
        )
        .await;
        scene.completed("late").await;
        assert_eq!(scene.attempts("late"), [1]);
    })
    .await;
}

#[tokio::test]
async fn a_schedule_ticks_and_its_jobs_wait_during_a_pause() {
    let plan = async |scene: &Scene| {
        let rule = json!({"cron": "* * * * * *", "zone": "Asia/Calcutta", "value": []});
        scene.api.write("PUT queues/q/schedules/s", rule).await.unwrap();
        scene.db.queue::<Value>("q").pause().await.unwrap();
    };
    on_both_kinds(plan, async |scene| {
        let queue = scene.db.queue::<Value>("q");
        let second = async || {
            queue
                .jobs(JobState::Waiting, None)
                .await
                .unwrap()
                .jobs
                .get(1)
                .cloned()
        };
        let second = eventually("two ticks", second).await;
        assert!(scene.runs.0.lock().unwrap().is_empty());
        queue.resume().await.unwrap();
        scene.completed(&second.id).await;
    })
    .await;
}

#[tokio::test]
async fn the_jobs_of_a_lost_worker_run_in_groups_of_half_their_number() {
    let crash = async |scene: &Scene| {
        for id in ["a", "b", "d", "e"] {
            enqueue(&scene.api, json!({"id": id, "value": ["hang"]})).await;
        }
        assert_eq!(Worker::start(&scene.api, 60).await.claim(4, 0).await.len(), 4);
        let worker = scene.db.scan().prefix("@queue:q#worker#").await.unwrap();
        scene
            .db
            .lease_revoke(worker.records[0].lease.unwrap())
            .await
            .unwrap();
    };
    on_both_kinds(crash, async |scene| {
        let started = async |count: usize| {
            let suspects = async || {
                let runs = scene.runs.0.lock().unwrap();
                let ids: Vec<String> = runs.keys().filter(|id| *id != "c").cloned().collect();
                (ids.len() >= count).then_some(ids)
            };
            eventually("the suspects", suspects).await
        };
        let first = started(2).await;
        assert_eq!(scene.attempts(&first[0]), [2]);
        enqueue(&scene.api, json!({"id": "c", "value": [], "after": "2s"})).await;
        scene.completed("c").await;
        assert_eq!(started(2).await.len(), 2);
        for id in &first {
            scene.db.queue::<Value>("q").cancel(id).await.unwrap();
        }
        started(4).await;
    })
    .await;
}

#[tokio::test]
async fn a_full_store_starts_a_worker_and_ends_its_jobs() {
    let fill = async |scene: &Scene| {
        let script = json!(["fail", "wait", null, "x".repeat(100)]);
        enqueue(&scene.api, json!({"id": "a", "value": script})).await;
        scene.db.set_store_limit(Some(1 << 20)).await.unwrap();
        let mut keys = 0;
        while scene
            .db
            .put(format!("k{keys}"), vec![0_u8; 50_000])
            .compress(false)
            .await
            .is_ok()
        {
            keys += 1;
        }
        let refused = scene.api.write("POST queues/q/jobs", json!({"value": 1})).await;
        assert_eq!(refused.unwrap_err(), "quota_exceeded");
    };
    on_both_kinds(fill, async |scene| scene.completed("a").await).await;
}
