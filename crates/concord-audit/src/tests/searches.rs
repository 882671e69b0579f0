//! A search either finds a request, or warns that it cannot know.

use std::fs;

use concord_auth::{AdminAction, Read};
use concord_core::KeyRange;
use tempfile::tempdir;

use super::*;
use crate::config::AuditKeyMode;
use crate::{AdminRequest, Audited, Filter, LogFiles, is_gap_warning, is_key_warning};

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

/// Returns the number of lines, and the warnings as one text, without the mere note that reads are not recorded.
fn search(files: &LogFiles, filter: &Filter) -> (usize, String) {
    let (page, mut warnings) = files.search(filter, true, 100, None).unwrap();
    warnings.retain(|warning| !warning.starts_with("allowed reads"));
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
    assert!(is_key_warning(&search(&files, &prefix("user:")).1));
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

/// Returns whether a gap is reported. An export and the pages of one line in both directions must agree.
fn has_gap(dir: &Path, filter: &Filter) -> bool {
    let files = LogFiles::new(dir, &[]);
    let is_reported = |warnings: &[String]| warnings.iter().any(|warning| is_gap_warning(warning));
    let by_export = is_reported(&files.export(filter, |_| true).unwrap());
    for oldest_first in [true, false] {
        let (mut page, mut warnings) = files.search(filter, oldest_first, 1, None).unwrap();
        while page.next.is_some() {
            let (next, more) = files.search(filter, oldest_first, 1, page.next).unwrap();
            page = next;
            warnings.extend(more);
        }
        assert_eq!(is_reported(&warnings), by_export, "{warnings:?}");
    }
    by_export
}

fn remove_line(dir: &Path, file: u64, position: usize) {
    let path = files::path_of(dir, file);
    let text = fs::read_to_string(&path).unwrap();
    let mut kept: Vec<&str> = text.split_inclusive('\n').collect();
    kept.remove(position);
    fs::write(&path, kept.concat()).unwrap();
}

#[tokio::test]
async fn a_line_that_is_removed_from_a_file_is_a_gap() {
    let dir = tempdir().unwrap();
    written(dir.path(), &AuditConfig::new(), 3).await;
    assert!(!has_gap(dir.path(), &Filter::default()));
    remove_line(dir.path(), 1, 2);
    assert!(has_gap(dir.path(), &Filter::default()) && has_gap(dir.path(), &key("x")));
    let later = Filter {
        from: Some(crate::writer::now_micros()),
        ..Filter::default()
    };
    assert!(!has_gap(dir.path(), &later));
}

#[tokio::test]
async fn an_end_that_is_cut_off_is_a_gap_also_after_a_start() {
    let dir = tempdir().unwrap();
    written(dir.path(), &AuditConfig::new(), 1).await;
    remove_line(dir.path(), 1, 2);
    assert!(has_gap(dir.path(), &Filter::default()));
    written(dir.path(), &AuditConfig::new(), 1).await;
    assert!(has_gap(dir.path(), &Filter::default()));
}

#[tokio::test]
async fn lost_lines_are_a_gap() {
    let dir = tempdir().unwrap();
    let mut config = AuditConfig::new();
    config.queue_lines = 0;
    log_of(dir.path(), &config, &delete("k")).await;
    assert!(has_gap(dir.path(), &Filter::default()) && has_gap(dir.path(), &key("k")));
}

#[tokio::test]
async fn what_retention_removes_is_no_gap() {
    let dir = tempdir().unwrap();
    let mut config = small();
    config.retention_bytes = 4_000;
    written(dir.path(), &config, 30).await;
    assert_warns(&LogFiles::new(dir.path(), &[]), &key("x"), "were removed");
    assert!(!has_gap(dir.path(), &Filter::default()));
}
