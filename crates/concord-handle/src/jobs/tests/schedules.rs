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
fn a_wrong_schedule_fails_when_it_is_given() {
    for (schedule, reason) in [
        (Schedule::cron("61 * * * *", "UTC"), "invalid cron expression"),
        (Schedule::cron("* * *", "UTC"), "invalid cron expression"),
        (Schedule::cron("", "UTC"), "invalid cron expression"),
        (Schedule::cron("*/0 * * * é", "UTC"), "invalid cron expression"),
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
