//! Tests of job format 1 against release 0.6.0, which introduced it. Two releases share their queues during a deploy.

use concord_core::ValueFormat;
use concord_value::ToDoc as _;

use super::*;
use crate::Value;

/// Never change this file: it has the keys and the bytes that release 0.6.0 has stored.
const STORED: &str = include_str!("format-1.txt");

/// The state of a job as release 0.6.0 reads it. It kills a job whose state it cannot read.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "only the names and types of the fields matter")]
struct ReleasedState {
    format: u32,
    due: u64,
    attempts: u32,
    crashes: u32,
    error: String,
    failed_at: Option<u64>,
    limit_ms: Option<u64>,
}

#[derive(serde::Deserialize)]
#[expect(dead_code, reason = "only the names and types of the fields matter")]
struct ReleasedSchedule {
    format: u32,
    rule: serde_json::Value,
    next: u64,
    last: u64,
    job: u32,
}

#[tokio::test]
async fn what_release_0_6_has_stored_is_found_by_id_and_runs() {
    let cluster = cluster(1).await;
    let db = cluster.node(0);
    // The records are from this time.
    let stored_at = 0x01a2_cd1b_2d00 - i64::try_from(db.read_clock().await.unwrap().get()).unwrap();
    db.node()
        .unwrap()
        .test_clock()
        .get()
        .unwrap()
        .0
        .step_wall_clock(stored_at);
    for (key, hex) in STORED.lines().filter_map(|line| line.split_once(' ')) {
        let bytes = const_hex::decode(hex).unwrap();
        db.put(key, Value::new(ValueFormat::Document, bytes).unwrap())
            .await
            .unwrap();
    }
    let queue = db.queue::<u32>("q");
    for (id, expected) in [
        ("dead", (JobState::Dead, 1, Some("no route"))),
        ("failed", (JobState::Waiting, 1, Some("busy"))),
        ("running", (JobState::Running, 1, None)),
        ("delayed", (JobState::Waiting, 0, None)),
    ] {
        let job = queue.get(id).await.unwrap().unwrap();
        assert_eq!((job.state, job.attempts, job.error.as_deref()), expected);
    }
    let rules = queue
        .schedules()
        .await
        .unwrap()
        .into_iter()
        .map(|one| one.schedule.unwrap().to_string());
    assert_eq!(Vec::from_iter(rules), ["0 3 * * 5L in Europe/Berlin", "every 1d"]);
    assert_eq!(queue.cancel("delayed").await.unwrap(), JobState::Waiting);
    queue.retry_dead("dead").await.unwrap();

    cluster.advance(HOUR * 24 * 40).await.unwrap();
    let mut puppet = Puppet::start(
        worker(&queue)
            .backoff(Duration::ZERO, Duration::ZERO)
            .risk_quorum(),
    );
    let mut ran = BTreeSet::new();
    while ran.len() < 5 {
        let job = puppet.next().await.0;
        ran.insert((job.value, job.attempt));
    }
    assert_eq!(ran, [(1, 1), (2, 2), (3, 2), (5, 1), (6, 1)].into());
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn states_and_schedules_are_stored_in_format_1() {
    let db = open().await;
    let queue = db.queue::<u32>("q");
    let mut written = db.watch().prefix("@queue:q#").await.unwrap();
    let every = Schedule::every(Duration::from_millis(100))
        .unwrap()
        .skip_overlaps();
    queue.ensure_schedule("a", every, &1).await.unwrap();
    let mut puppet = Puppet::start(worker(&queue).backoff(Duration::ZERO, Duration::ZERO));
    let errors: [JobError; 3] = [
        "busy".into(),
        Snooze::new(Duration::from_millis(1)).into(),
        GiveUp::new("no").into(),
    ];
    for error in errors {
        puppet.next().await.1.send(Err(error)).unwrap();
    }
    let mut parts = BTreeSet::new();
    while !parts.contains("dead") {
        for record in written
            .next()
            .await
            .unwrap()
            .unwrap()
            .events
            .into_iter()
            .filter_map(|event| event.record)
        {
            let fields: Vec<&str> = record.key.as_str().unwrap().split('#').collect();
            parts.insert(fields[1].to_owned());
            match fields[1] {
                "job" | "worker" => {}
                "schedule" => assert_eq!(record.parse::<ReleasedSchedule>().unwrap().format, 1),
                "dead" => assert_eq!(record.parse::<ReleasedState>().unwrap().format, 1),
                _ => {
                    assert!(fields[2].len() == 16 && u64::from_str_radix(fields[2], 16).is_ok());
                    assert_eq!(record.parse::<ReleasedState>().unwrap().format, 1);
                }
            }
        }
    }
    assert_eq!(
        Vec::from_iter(parts),
        ["dead", "job", "running", "schedule", "waiting", "worker"]
    );
    db.shutdown().await.unwrap();
}
