//! Tests of schedules.

use std::time::SystemTime;

use super::*;

fn ticks(expression: &str, zone: &str, after: &str, count: usize) -> String {
    let schedule = Schedule::cron(expression, zone).unwrap();
    let start = SystemTime::try_from(after.parse::<jiff::Timestamp>().unwrap()).unwrap();
    let all = std::iter::successors(Some(start), |time| schedule.next_after(*time))
        .skip(1)
        .take(count);
    let shown = all.map(|time| jiff::Timestamp::try_from(time).unwrap().to_string()[8..16].to_owned());
    shown.collect::<Vec<_>>().join(" ")
}

#[test]
fn a_fixed_time_ticks_once_when_the_clocks_change() {
    // In 2026, Berlin skips 02:00 to 03:00 on 29 March, and repeats that hour on 25 October. The results are in UTC.
    let berlin = |expression, after, count| ticks(expression, "Europe/Berlin", after, count);
    assert_eq!(
        berlin("30 2 * * *", "2026-03-28T00:00:00Z", 3),
        "28T01:30 29T01:00 30T00:30"
    );
    assert_eq!(
        berlin("30 2 * * *", "2026-10-24T00:00:00Z", 3),
        "24T00:30 25T00:30 26T01:30"
    );
    assert_eq!(
        berlin("30 2,14 * * *", "2026-10-25T00:00:00Z", 2),
        "25T00:30 25T13:30"
    );
    // A worker can calculate the next tick in the second of the equal hours.
    assert_eq!(berlin("30 2 * * *", "2026-10-25T01:10:00Z", 1), "26T01:30");
    assert_eq!(
        berlin("30 * * * *", "2026-10-25T00:00:00Z", 3),
        "25T00:30 25T01:30 25T02:30"
    );
    assert_eq!(
        berlin("30 * * * *", "2026-03-29T00:00:00Z", 2),
        "29T00:30 29T01:30"
    );
    assert_eq!(
        ticks("0 0 9 * * MON", "UTC", "2026-01-05T09:00:00.5Z", 1),
        "12T09:00"
    );
}

#[test]
fn an_expression_means_what_it_means_in_crontab() {
    // 1 March 2026 is a Sunday.
    for (expression, expected) in [
        ("0 4 1-7 * */7", "01T04:00 05T04:00 03T04:00"),
        ("0 0 1 * */1", "01T00:00 01T00:00 01T00:00"),
        ("0 0 */2 * 1", "09T00:00 23T00:00 13T00:00"),
        ("0 0 3 * 1", "02T00:00 03T00:00 09T00:00"),
        ("0 0 0 */2 * MON", "09T00:00 23T00:00 13T00:00"),
        ("0 0 * * 7", "01T00:00 08T00:00 15T00:00"),
        ("10/20 0 1 * *", "01T00:10 01T00:30 01T00:50"),
        ("0 0 * * FRIL", "27T00:00 24T00:00 29T00:00"),
        ("0 0 L * *", "31T00:00 30T00:00 31T00:00"),
        ("*/90 * * * *", "01T00:00 01T01:00 01T02:00"),
        ("@weekly", "01T00:00 08T00:00 15T00:00"),
    ] {
        assert_eq!(
            ticks(expression, "UTC", "2026-02-28T23:59:00Z", 3),
            expected,
            "{expression}"
        );
    }
    // Release 0.6 does not read a step after a single value.
    assert_eq!(
        Schedule::cron("0/5 * * * *", "UTC").unwrap().to_string(),
        "0-59/5 * * * * in UTC"
    );
}

#[test]
fn a_wrong_schedule_fails_when_it_is_given() {
    for (schedule, reason) in [
        (Schedule::cron("61 * * * *", "UTC"), "invalid cron expression"),
        (Schedule::cron("* * *", "UTC"), "invalid cron expression"),
        (Schedule::cron("", "UTC"), "invalid cron expression"),
        (Schedule::cron("*/0 * * * é", "UTC"), "invalid cron expression"),
        (Schedule::cron("0 0 * * 6L", "UTC"), "name the day of the week"),
        (Schedule::cron("0 0 0 ? * 2#1", "UTC"), "name the day of the week"),
        (Schedule::cron("0 0 30 2 *", "UTC"), "matches no date"),
        (Schedule::cron(&"1,".repeat(200), "UTC"), "at most 200 bytes"),
        (Schedule::cron("0 3 * * *", "Europe/Bonn"), "unknown time zone"),
        (Schedule::cron("0 3 * * *", "Etc/Unknown"), "unknown time zone"),
        (Schedule::cron("0 3 * * *", ""), "unknown time zone"),
        (Schedule::every(Duration::ZERO), "at least 100 ms"),
    ] {
        let error = schedule.unwrap_err();
        assert!(
            error.code() == "invalid_request" && error.message().contains(reason),
            "{error}"
        );
    }
}

#[tokio::test]
async fn each_tick_gives_one_job_and_missed_ticks_give_one_together() {
    let cluster = cluster(1).await;
    let (db, day) = (cluster.node(0), HOUR * 24);
    let (queue, daily) = (db.queue::<u32>("q"), Schedule::every(day).unwrap());
    let noon = daily.next_after(db.now()).unwrap() + day / 2;
    cluster
        .advance(noon.duration_since(db.now()).unwrap())
        .await
        .unwrap();
    let first = queue.ensure_schedule("s", daily.clone(), &1).await.unwrap();
    let stored = db.revision();
    assert_eq!(
        queue.ensure_schedule("s", daily, &1).await.unwrap(),
        noon + day / 2
    );
    assert_eq!(db.revision(), stored);

    // A deploy after three days without workers changes the rule and the job, and keeps the missed tick.
    cluster.advance(day * 3).await.unwrap();
    let midnight = Schedule::cron("0 0 * * *", "UTC").unwrap();
    assert_eq!(
        queue.ensure_schedule("s", midnight.clone(), &2).await.unwrap(),
        first
    );
    let (sender, mut ticks) = mpsc::unbounded_channel();
    for _ in 0..3 {
        let sender = sender.clone();
        tokio::spawn(worker(&queue).run(async move |job| Ok(sender.send((job.due, job.value))?)));
    }
    assert_eq!(ticks.recv().await.unwrap(), (first, 2));
    for days in 3..6 {
        assert_eq!(
            queue.ensure_schedule("s", midnight.clone(), &2).await.unwrap(),
            first + day * days
        );
        cluster.advance(day).await.unwrap();
        assert_eq!(ticks.recv().await.unwrap(), (first + day * days, 2));
    }
    assert!(queue.delete_schedule("s").await.unwrap());
    queue.enqueue(&3).after(day).await.unwrap();
    cluster.advance(day).await.unwrap();
    assert_eq!(ticks.recv().await.unwrap().1, 3);
    until(&queue, [0, 0, 0]).await;
    assert!(ticks.is_empty());
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_schedule_that_cannot_tick_blocks_nothing() {
    let cluster = cluster(1).await;
    let db = cluster.node(0);
    let queue = db.queue::<u32>("q");
    db.put("@queue:q#schedule#bad", "by hand").await.unwrap();
    queue
        .ensure_schedule("s", Schedule::every(HOUR).unwrap(), &1)
        .await
        .unwrap();
    queue.enqueue(&0).await.unwrap();
    db.put("ballast", vec![7_u8; 4 << 20])
        .compress(false)
        .await
        .unwrap();
    db.set_store_limit(Some(2 << 20)).await.unwrap();
    cluster.advance(HOUR).await.unwrap();
    let mut puppet = Puppet::start(worker(&queue));
    assert_eq!(puppet.next().await.0.value, 0);
    db.delete("ballast").await.unwrap();
    cluster.advance(Duration::from_secs(30)).await.unwrap();
    assert_eq!(puppet.next().await.0.value, 1);
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_schedule_skips_ticks_until_its_last_job_has_ended() {
    let cluster = cluster(1).await;
    let db = cluster.node(0);
    let (queue, day) = (db.queue::<u32>("q"), HOUR * 24);
    let first = queue.ensure_schedule("s", Schedule::every(day).unwrap().skip_overlaps(), &1);
    let first = first.await.unwrap();
    cluster
        .advance(first.duration_since(db.now()).unwrap_or_default() + HOUR)
        .await
        .unwrap();
    assert_eq!(queue.status().await.unwrap().overdue_schedules, 1);
    let mut ticked = db.watch().prefix("@queue:q#schedule#").await.unwrap();
    let mut puppet = Puppet::start(worker(&queue).backoff(day * 9, day * 9));
    let (job, order) = puppet.next().await;
    ticked.next().await.unwrap().unwrap();
    let mut tick = async |counts| {
        until(&queue, counts).await;
        cluster.advance(day).await.unwrap();
        ticked.next().await.unwrap().unwrap();
    };
    tick([0, 1, 0]).await;
    order.send(Err("later".into())).unwrap();
    tick([1, 0, 0]).await;
    queue.cancel(&job.id).await.unwrap();
    tick([0, 0, 0]).await;
    let (job, order) = puppet.next().await;
    assert_eq!(job.due, first + day * 3);
    order.send(Err(GiveUp::new("no").into())).unwrap();
    tick([0, 0, 1]).await;
    assert_eq!(puppet.next().await.0.due, first + day * 4);
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_thousand_due_schedules_starve_no_job() {
    let db = open().await;
    let queue = db.queue::<u32>("q");
    let row = serde_json::json!({"format": 1, "rule": {"every_ms": 100}, "next": u64::from(u32::MAX), "last": 0, "job": 1});
    let fill = db.transaction(async |tx| {
        let rows = db.table::<serde_json::Value>("@queue:q#schedule#");
        (0..1_000).try_for_each(|name| tx.put(&rows, name.to_string(), &row))
    });
    fill.await.unwrap();
    queue.enqueue(&0).at(SystemTime::UNIX_EPOCH).await.unwrap();
    let mut written = db.watch().prefix("@queue:q#").await.unwrap();
    let _puppet = Puppet::start(worker(&queue).concurrency(1));
    let mut ticks = 0;
    loop {
        let events = written.next().await.unwrap().unwrap().events;
        let parts = events
            .iter()
            .map(|event| event.key.as_str().unwrap().split('#').nth(1).unwrap());
        let parts = Vec::from_iter(parts);
        ticks += parts
            .iter()
            .take_while(|part| **part != "running")
            .filter(|part| **part == "schedule")
            .count();
        if parts.contains(&"running") {
            break;
        }
    }
    assert!((1..=64).contains(&ticks), "{ticks} ticks before the first claim");
    db.shutdown().await.unwrap();
}
