//! A search either finds a request, or warns that it cannot know.

use std::fs;

use concord_auth::{AdminAction, Read};
use concord_core::KeyRange;
use tempfile::tempdir;

use super::*;
use crate::config::AuditKeyMode;
use crate::{AdminRequest, Audited, Filter, LogFiles};

fn key(key: &str) -> Filter {
    Filter {
        key: Some(key.into()),
        ..Filter::default()
    }
}

fn prefix(prefix: &str) -> Filter {
    Filter {
        prefix: Some(prefix.into()),
        ..Filter::default()
    }
}

/// Returns the number of lines, and the warnings as one text.
fn search(files: &LogFiles, filter: &Filter) -> (usize, String) {
    let (page, warnings) = files.search(filter, true, 100, None).unwrap();
    (page.lines.len(), warnings.join("; "))
}

fn assert_warns(files: &LogFiles, filter: &Filter, part: &str) {
    let (lines, warnings) = search(files, filter);
    assert!(
        lines == 0 && warnings.contains(part),
        "{filter:?}: {lines}, {warnings}"
    );
}

async fn log_of(dir: &Path, config: &AuditConfig, request: &impl Audited) -> LogFiles {
    let recorder = open(dir, config);
    let line = recorder.begin(embedder, request).unwrap();
    line.finish(Ok::<_, Error>(()), |()| None).await.unwrap();
    recorder.close().await;
    recorder.files().unwrap()
}

#[tokio::test]
async fn a_key_that_a_line_may_omit_causes_a_warning() {
    let dir = tempdir().unwrap();
    let keys = (10..=40).map(|number| Key::copy_of(format!("m{number}").as_bytes()).unwrap());
    let many = Command::DeleteMany { keys: keys.collect() };
    let files = log_of(dir.path(), &AuditConfig::new(), &many).await;
    assert_eq!(search(&files, &key("m11")), (1, String::new()));
    for filter in [key("m39"), key("m40"), prefix("m3")] {
        assert_warns(&files, &filter, "more keys than its line names");
        let mut exported = Vec::new();
        files
            .export(&filter, |chunk| {
                exported.push(chunk);
                true
            })
            .unwrap();
        assert_eq!(exported.len(), 1);
    }
    for filter in [key("m41"), key("m0"), prefix("n")] {
        assert_eq!(search(&files, &filter), (0, String::new()));
    }
    let restore = AdminRequest {
        action: AdminAction::Restore,
        facts: Vec::new(),
    };
    let files = log_of(dir.path(), &AuditConfig::new(), &restore).await;
    assert_warns(&files, &key("m41"), "more keys than its line names");
}

#[tokio::test]
async fn a_range_is_found_by_each_prefix_in_it() {
    let (dir, range) = (tempdir().unwrap(), KeyRange::between("b", "d"));
    let files = log_of(dir.path(), &AuditConfig::new(), &Read::Scan(&range)).await;
    let found = ["a", "b", "c/", "d", ""].map(|text| search(&files, &prefix(text)).0);
    assert_eq!(found, [0, 1, 1, 0, 1]);
}

#[tokio::test]
async fn hashes_that_cannot_be_compared_cause_a_warning() {
    let dir = tempdir().unwrap();
    let mut config = keyed(AuditConfig::new());
    config.key_mode = AuditKeyMode::Hash;
    let files = log_of(dir.path(), &config, &delete("user:7")).await;
    assert_eq!(search(&files, &key("user:7")), (1, String::new()));
    assert_eq!(search(&files, &key("user:8")), (0, String::new()));
    assert_warns(&files, &prefix("user:"), "hashes");
    let other = LogFiles::new(dir.path(), &[Secret::new("another secret")]);
    assert_warns(&other, &key("user:7"), "hashes");
}

#[tokio::test]
async fn a_period_without_files_causes_a_warning() {
    let dir = tempdir().unwrap();
    for _ in 0..4 {
        written(dir.path(), &AuditConfig::new(), 1).await;
    }
    let (files, path) = (LogFiles::new(dir.path(), &[]), |number| {
        files::path_of(dir.path(), number)
    });
    let period = |from, upto| Filter {
        from,
        upto,
        ..key("x")
    };
    assert_eq!(search(&files, &key("x")), (0, String::new()));
    assert_warns(&files, &period(None, Some(7)), "begins only at");
    assert_warns(&files, &period(Some(u64::MAX), None), "in the future");
    fs::write(path(2), "").unwrap();
    assert_warns(&files, &key("x"), "file 3 does not continue file 1");
    fs::remove_file(path(1)).unwrap();
    assert_warns(&files, &key("x"), "were removed");
    let later = period(Some(crate::writer::now_micros()), None);
    assert_eq!(search(&files, &later), (0, String::new()));
    fs::remove_file(path(4)).unwrap();
    assert_warns(&files, &later, "after file 3");
    fs::remove_file(path(3)).unwrap();
    assert_warns(&files, &later, "no file");
}

#[tokio::test]
async fn requests_without_lines_cause_a_warning() {
    let dir = tempdir().unwrap();
    let mut config = AuditConfig::new();
    config.queue_lines = 0;
    let files = log_of(dir.path(), &config, &delete("k")).await;
    assert_warns(&files, &key("k"), "lost lines");
    let reads = Filter {
        operation: Some("get".to_owned()),
        ..Filter::default()
    };
    assert_warns(&files, &reads, "audit.log_reads");
}
