//! A search names everyone who may have read a key, or says that reads were not recorded.

use std::fs;

use concord_auth::{AdminAction, Place, Read};
use concord_core::KeyRange;
use tempfile::tempdir;

use super::*;
use crate::config::AuditKeyMode;
use crate::writer::now_micros;
use crate::{AdminRequest, Filter, LogFiles, OpenWatch, is_read_warning};

fn recording(patterns: &[&str]) -> AuditConfig {
    let mut config = AuditConfig::new();
    config.log_reads = patterns.is_empty();
    config.log_reads_of = patterns.iter().map(|pattern| (*pattern).to_owned()).collect();
    config
}

async fn allow(recorder: &Recorder, request: Read<'_>) {
    let outcome = Ok::<_, Error>(());
    let line = recorder.read(embedder, &request, &outcome).unwrap();
    line.finish(outcome, |()| None).await.unwrap();
}

async fn watch(recorder: &Recorder, key: &[u8]) -> Box<OpenWatch> {
    let request = Read::Watch(Place::Key(key));
    allow(recorder, request).await;
    recorder.open_watch(&Principal::embedder(), &request).unwrap()
}

/// Returns a time after all lines so far.
fn later() -> u64 {
    let now = now_micros();
    while now_micros() <= now {
        std::hint::spin_loop();
    }
    now + 1
}

fn key(key: &str, from: Option<u64>) -> Filter {
    Filter {
        key: Some(key.into()),
        from,
        ..Filter::default()
    }
}

fn gets(filter: Filter) -> Filter {
    Filter {
        operation: Some("get".to_owned()),
        ..filter
    }
}

fn warnings(dir: &Path, filter: &Filter) -> Vec<String> {
    LogFiles::new(dir, &[]).search(filter, true, 100, None).unwrap().1
}

/// Returns for each line whether it is a possible reader. Both orders must agree, and have no warning.
fn found(files: &LogFiles, filter: &Filter) -> Vec<bool> {
    let (oldest, warnings) = files.search(filter, true, 100, None).unwrap();
    assert!(warnings.is_empty(), "{warnings:?}");
    let mut newest = files.search(filter, false, 100, None).unwrap().0.lines;
    newest.reverse();
    assert_eq!(oldest.lines, newest);
    newest
        .iter()
        .map(|line| filter.is_possible_reader(line))
        .collect()
}

#[tokio::test]
async fn a_search_says_when_reads_were_not_recorded() {
    let dir = tempdir().unwrap();
    written(dir.path(), &AuditConfig::new(), 1).await;
    written(dir.path(), &recording(&[]), 1).await;
    let began = of_kind(dir.path(), "header")[1]["time"]
        .as_str()
        .unwrap()
        .to_owned();
    let note = warnings(dir.path(), &key("k", None)).remove(0);
    assert!(note.contains(&began) && !is_read_warning(&note), "{note}");
    assert!(is_read_warning(&warnings(dir.path(), &gets(key("k", None)))[0]));

    let from = crate::Moment::parse(&began).unwrap().first;
    let denied = Filter {
        result: Some("denied".to_owned()),
        ..gets(key("k", None))
    };
    let deletes = Filter {
        operation: Some("delete".to_owned()),
        ..Filter::default()
    };
    for filter in [gets(key("k", Some(from))), denied, deletes] {
        assert!(warnings(dir.path(), &filter).is_empty(), "{filter:?}");
    }
}

#[tokio::test]
async fn a_file_of_an_earlier_release_records_reads_if_it_has_one() {
    for has_read in [false, true] {
        let dir = tempdir().unwrap();
        let recorder = open(dir.path(), &recording(&[]));
        if has_read {
            allow(&recorder, Read::Status).await;
        }
        recorder.close().await;
        let path = files::path_of(dir.path(), 1);
        let text = fs::read_to_string(&path).unwrap();
        fs::write(&path, text.replace(",\"log_reads\":true", "")).unwrap();
        assert_eq!(warnings(dir.path(), &gets(key("k", None))).is_empty(), has_read);
    }
}

#[tokio::test]
async fn patterns_record_the_reads_that_can_return_their_keys() {
    let dir = tempdir().unwrap();
    let recorder = open(dir.path(), &recording(&["secrets/*"]));
    let (everything, others) = (KeyRange::all(), KeyRange::prefix("app/"));
    for request in [
        Read::Get(b"secrets/db"),
        Read::Get(b"app/name"),
        Read::Scan(&everything),
        Read::Scan(&others),
        Read::Lookup("by-name"),
        Read::Status,
    ] {
        allow(&recorder, request).await;
    }
    recorder.close().await;
    assert_eq!(of_kind(dir.path(), "event").len(), 3);
    let files = recorder.files().unwrap();
    assert_eq!(found(&files, &key("secrets/db", None)), [false, true, true]);
    for (prefix, is_covered) in [("secrets/", true), ("secrets/d", true), ("secrets", false)] {
        let filter = gets(Filter {
            prefix: Some(prefix.into()),
            ..Filter::default()
        });
        assert_eq!(warnings(dir.path(), &filter).is_empty(), is_covered, "{prefix}");
    }
    assert!(is_read_warning(
        &warnings(dir.path(), &gets(key("app/name", None)))[0]
    ));
}

#[tokio::test]
async fn a_download_and_a_hashed_range_are_possible_readers() {
    let dir = tempdir().unwrap();
    let mut config = keyed(recording(&[]));
    config.key_mode = AuditKeyMode::Hash;
    let recorder = open(dir.path(), &config);
    for change in ["create", "download", "list"] {
        let request = AdminRequest {
            action: AdminAction::Backup,
            facts: vec![("change", change.to_owned().into())],
        };
        let line = recorder.begin(embedder, &request).unwrap();
        line.finish(Ok::<_, Error>(()), |()| None).await.unwrap();
    }
    allow(&recorder, Read::Scan(&KeyRange::all())).await;
    recorder.close().await;
    assert_eq!(found(&recorder.files().unwrap(), &key("k", None)), [true, true]);
}

#[tokio::test]
async fn a_watch_is_a_possible_reader_while_it_is_open() {
    // With small files, other files lie between the opening and the period.
    for rotate_bytes in [1_500, 1 << 20] {
        let dir = tempdir().unwrap();
        let mut config = recording(&[]);
        config.rotate_bytes = rotate_bytes;
        let recorder = open(dir.path(), &config);
        let files = recorder.files().unwrap();
        let lasting = watch(&recorder, b"k").await;
        drop(watch(&recorder, b"ended").await);
        record_many(&recorder, 10).await;
        // The second flush waits until the writer has replaced a full file.
        recorder.flush().await;
        let from = Some(later());
        assert_eq!(found(&files, &key("k", from)), [true]);
        assert!(found(&files, &key("ended", from)).is_empty());

        drop(lasting);
        recorder.flush().await;
        assert!(!found(&files, &key("k", from)).is_empty());
        assert!(found(&files, &key("k", Some(later()))).is_empty());
        recorder.close().await;
        assert!(verify(dir.path(), &config).intact);
    }
}

#[test]
fn a_search_without_a_start_covers_the_retention() {
    const DAY: u64 = 86_400 * 1_000_000;
    let start = |from, upto, days| {
        let filter = Filter {
            from,
            upto,
            ..Filter::default()
        };
        filter.covered(days, 100 * DAY).from
    };
    assert_eq!(start(None, None, 90), Some(10 * DAY));
    assert_eq!(start(None, Some(95 * DAY), 90), Some(5 * DAY));
    assert_eq!(start(Some(7), None, 90), Some(7));
    assert_eq!(start(None, None, 0), None);
}
