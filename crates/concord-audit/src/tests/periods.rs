//! A search skips the files before its period, and loses no line by that.

use std::collections::BTreeSet;
use std::fs;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use tempfile::tempdir;

use super::*;
use crate::body::{Answered, Body, OK};
use crate::chain::{Hash, Seal};
use crate::line::{Chain, FORMAT, Kind, Summary};
use crate::time::Stamp;
use crate::writer::now_micros;
use crate::{Filter, LogFiles, retention};

const SECOND: u64 = 1_000_000;
const HOUR: u64 = 3_600 * SECOND;
const DAY: u64 = 24 * HOUR;
const MIDNIGHT: u64 = 20_000 * DAY;

const ORDERED: bool = true;
const UNORDERED: bool = false;

/// Writes one file for each list of times. Its header has the first time.
///
/// Each file has one damaged line. Every filter selects it, so it shows that the file was read.
fn write_log(dir: &Path, is_ordered: bool, times: &[&[u64]]) {
    let mut chain = Chain {
        log: "ab".to_owned(),
        node: 7,
        seal: Seal::Plain,
        seq: 0,
        head: Hash::NONE,
        stamp: Stamp::new(),
        latest: 0,
    };
    for (number, times) in (1..).zip(times) {
        let mut text = Vec::new();
        let previous = chain.head;
        chain.append(&mut text, Kind::Header, times[0], |line| {
            line.number("format", FORMAT);
            line.text("log", "ab");
            line.number("file", number);
            if is_ordered {
                line.flag("ordered", true);
            }
            line.text("seal", Seal::Plain.name());
            line.text("previous", previous.as_str());
        });
        text.extend_from_slice(format!("file {number}\n").as_bytes());
        for time in *times {
            chain.append(&mut text, Kind::Event, *time, |_| {});
        }
        fs::write(files::path_of(dir, number), text).unwrap();
    }
}

/// Returns the lines from a time on, which an export and the pages in both directions must agree on.
fn lines_from(dir: &Path, from: u64) -> Vec<String> {
    let log = LogFiles::new(dir, &[]);
    let filter = Filter {
        from: Some(from),
        ..Filter::default()
    };
    let mut bytes = Vec::new();
    let take = |chunk: Vec<u8>| {
        bytes.extend(chunk);
        true
    };
    log.export(&filter, take).unwrap();
    let text = String::from_utf8(bytes).unwrap();
    let exported: Vec<String> = text.lines().map(str::to_owned).collect();
    for oldest_first in [true, false] {
        let mut page = log.search(&filter, oldest_first, 3, None).unwrap().0;
        let mut found = page.lines;
        while page.next.is_some() {
            page = log.search(&filter, oldest_first, 3, page.next).unwrap().0;
            found.extend(page.lines);
        }
        if !oldest_first {
            found.reverse();
        }
        assert_eq!(found, exported);
    }
    exported
}

fn files_read(dir: &Path, from: u64) -> Vec<u64> {
    let found = lines_from(dir, from);
    let numbers = found.iter().filter_map(|line| line.strip_prefix("file "));
    numbers.map(|number| number.parse().unwrap()).collect()
}

#[test]
fn a_search_reads_no_file_that_ends_before_its_period() {
    let dir = tempdir().unwrap();
    let at = |hours: u64| MIDNIGHT + hours * HOUR;
    // The clock steps back after the third file.
    let times: [&[u64]; 5] = [
        &[at(0), at(1)],
        &[at(2), at(3)],
        &[at(4), at(9)],
        &[at(5), at(6)],
        &[at(7), at(8)],
    ];
    write_log(dir.path(), ORDERED, &times);
    assert_eq!(files_read(dir.path(), at(8) - 60 * SECOND), [3, 5]);
    assert_eq!(files_read(dir.path(), at(3)), [2, 3, 4, 5]);
    assert!(files_read(dir.path(), at(10)).is_empty());
}

#[test]
fn a_search_skips_the_start_of_a_long_file_only_if_it_is_ordered() {
    // Every other line is nine seconds late, as the writer allows.
    let time = |number: u64| MIDNIGHT + HOUR + number * SECOND - number % 2 * 9 * SECOND;
    let times: Vec<u64> = (0..1_000).map(time).collect();
    for is_ordered in [ORDERED, UNORDERED] {
        let dir = tempdir().unwrap();
        write_log(dir.path(), is_ordered, &[&times]);
        for from in [time(900), time(941), time(998)] {
            let found = lines_from(dir.path(), from);
            let expected = times.iter().filter(|time| **time >= from).count();
            let has_read_the_start = found.iter().any(|line| line == "file 1");
            assert_eq!(has_read_the_start, !is_ordered);
            assert_eq!(found.len(), expected + usize::from(has_read_the_start));
        }
    }
}

#[test]
fn a_file_of_an_earlier_release_is_read_until_its_day_ends() {
    let dir = tempdir().unwrap();
    // The clock steps back within the second file.
    let times: [&[u64]; 2] = [
        &[MIDNIGHT - HOUR],
        &[MIDNIGHT + HOUR, MIDNIGHT + 9 * HOUR, MIDNIGHT - DAY],
    ];
    write_log(dir.path(), UNORDERED, &times);
    assert_eq!(files_read(dir.path(), MIDNIGHT + 8 * HOUR), [2]);
    assert!(files_read(dir.path(), MIDNIGHT + DAY).is_empty());
}

#[test]
fn a_clock_that_steps_back_does_not_make_a_file_old() {
    let dir = tempdir().unwrap();
    let times: [&[u64]; 3] = [&[MIDNIGHT], &[HOUR], &[MIDNIGHT + HOUR]];
    write_log(dir.path(), ORDERED, &times);
    let limits = retention::Limits { days: 90, bytes: 0 };
    let surplus = |now| retention::surplus(dir.path(), limits, now).unwrap();
    assert!(surplus(MIDNIGHT + DAY).is_none());
    assert_eq!(surplus(MIDNIGHT + 91 * DAY).unwrap().last, 2);
}

/// Records requests at these times.
async fn record_at(dir: &Path, times: &[u64]) {
    let mut config = small();
    config.retention_days = 0;
    let recorder = open(dir, &config);
    for &time in times {
        let mut body = Body::new("put", |_| false, None, &Vec::new());
        let (event, bytes) = body.answered(&Answered {
            time,
            result: OK,
            revision: None,
            took_micros: 1,
            origin: None,
        });
        assert!(recorder.shared().unwrap().queue.push(event, bytes, None));
    }
    recorder.close().await;
    assert!(verify(dir, &config).intact);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 8, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_clock_that_steps_loses_no_line(
        seconds in prop::collection::vec(prop_oneof![0..40_u64, 0..7_200_u64, 0..200_000_u64], 1..12),
    ) {
        let dir = tempdir().unwrap();
        let start = now_micros() - DAY;
        let times: Vec<u64> = seconds.iter().map(|seconds| start + seconds * SECOND).collect();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(record_at(dir.path(), &times));
        let all = lines(dir.path());
        let time_of = |line: &str| Summary::parse(line.as_bytes()).unwrap().time;
        for from in all.iter().map(String::as_str).map(time_of).collect::<BTreeSet<_>>() {
            let expected: Vec<String> = all.iter().filter(|line| time_of(line) >= from).cloned().collect();
            prop_assert_eq!(lines_from(dir.path(), from), expected);
        }
    }
}

#[test]
fn a_damaged_line_is_selected_although_its_time_is_before_the_period() {
    use crate::filter::Match;

    let filter = Filter {
        from: Some(MIDNIGHT),
        ..Filter::default()
    };
    let found = |field: &[u8]| {
        let start = br#"{"seq":1,"kind":"event","time":"2020-01-01T00:00:00.000000Z","#;
        filter.matches(&[start.as_slice(), field, b"}".as_slice()].concat(), None)
    };
    assert_eq!(found(b"\"source\":\"a\""), Match::No);
    assert_eq!(found(b"\"source\":\"\xff\""), Match::Yes);
    assert_eq!(found(b"\"source\":\"a"), Match::Yes);
    assert_eq!(found(b"\"key\":1"), Match::Yes);
}
