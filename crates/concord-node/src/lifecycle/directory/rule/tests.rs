//! I34: the rule, for all sequences of some starts and edits, and for single cases.

use std::collections::BTreeSet;
use std::path::Path;

use super::*;
use crate::configuration::config::{Config, SettingSource};
use crate::configuration::load::{Layers, Raw};

const KEY: &str = "backup.encryption_key_file=/none/key";

/// Loads settings such as `backup.dir=/none/a backup.interval=1h`, as from variables.
fn config(settings: &str) -> Config {
    let mut layers = Layers::default();
    for setting in settings.split_whitespace() {
        let (name, value) = setting.split_once('=').unwrap();
        let value = Raw::Text(value.to_owned());
        layers.set(name, value, SettingSource::Code).unwrap();
    }
    layers.build().unwrap().node
}

fn start(settings: &str) -> Start {
    let config = config(settings);
    Start {
        groups: Groups::stated_by(&config),
        named: config.named_settings.clone().unwrap(),
        is_complete: config.is_complete(),
        is_takeover: false,
    }
}

/// `broken` cannot be loaded.
fn file(settings: &str) -> File {
    if settings == "broken" {
        return File {
            is_unusable: true,
            ..File::default()
        };
    }
    File {
        groups: start(settings).groups,
        is_unusable: false,
        names_key: settings.contains(KEY),
    }
}

fn recorded(decision: &Decision) -> Record {
    Record {
        groups: Groups {
            audit: decision.audit.group.clone(),
            backups: decision.backups.group.clone(),
        },
        audit: decision.audit.origin.clone(),
        backups: decision.backups.origin.clone(),
        ..Record::default()
    }
}

fn settings_of(groups: &Groups) -> Vec<Setting> {
    let of_backups = groups.backups.iter().flat_map(Group::settings);
    of_backups
        .chain(groups.audit.iter().flat_map(Group::settings))
        .collect()
}

fn shown(groups: &Groups) -> String {
    let settings = settings_of(groups).into_iter();
    let words: Vec<_> = settings
        .map(|it| format!("{}={}", it.name, it.value.text()))
        .collect();
    words.join(" ")
}

/// Checks one start, and returns its record. `None` if it is refused.
fn check_start(file: &File, record: &Record, start: &Start, edits: &[File]) -> Option<Record> {
    let case = || format!("{file:#?} {record:#?} {start:#?}");
    let before = recorded(&decide(file, record, &Start::default()).unwrap()).groups;
    let decision = match decide(file, record, start) {
        Ok(decision) => decision,
        Err(refused) => {
            assert!(!start.is_complete && !start.is_takeover, "{}", case());
            for omission in &refused.0 {
                let is_due =
                    |it: &Setting| it.is_among(&settings_of(&before)) && !start.named.contains(&it.name);
                assert!(
                    !omission.missing.is_empty() && omission.missing.iter().all(is_due),
                    "{}",
                    case()
                );
            }
            return None;
        }
    };
    let next = recorded(&decision);
    // Each group is one that a user has stated. By induction, that holds for those of the record.
    let sources = [&start.groups, &record.groups, &file.groups, &Groups::default()];
    assert!(
        sources.iter().any(|it| it.backups == next.groups.backups),
        "{}",
        case()
    );
    assert!(
        sources.iter().any(|it| it.audit == next.groups.audit),
        "{}",
        case()
    );
    // No setting ends or changes unasked.
    let after = settings_of(&next.groups);
    for lost in settings_of(&before).iter().filter(|it| !it.is_among(&after)) {
        let is_off = lost.name.starts_with("audit.")
            && start.named == ["audit.enabled"]
            && start.groups.audit.is_none();
        assert!(
            start.is_complete || start.named.contains(&lost.name) || is_off,
            "{lost:?} {}",
            case()
        );
    }
    let has_key = |groups: &Groups| groups.backups.as_ref().is_some_and(BackupSettings::has_key);
    if file.names_key || has_key(&start.groups) {
        assert!(has_key(&next.groups) || decision.would_be_plain, "{}", case());
    }
    // The start can be repeated, also after any edit of the file.
    let again = recorded(&decide(file, &next, start).unwrap());
    assert!(again.groups == next.groups, "{}", case());
    assert!(
        edits.iter().all(|edit| decide(edit, &next, start).is_ok()),
        "{}",
        case()
    );
    Some(next)
}

/// A start without settings gets the group of the last start, or else that of the present file.
fn check_script(file: &File, record: &Record) {
    let next = recorded(&decide(file, record, &Start::default()).unwrap()).groups;
    let expected = |origin: &Origin| match origin.source == Source::Start || file.is_unusable {
        true => &record.groups,
        false => &file.groups,
    };
    assert_eq!(next.audit, expected(&record.audit).audit);
    assert_eq!(next.backups, expected(&record.backups).backups);
}

/// Runs each of these starts, also as a complete one and as a takeover, with each file after each sequence of any length.
fn check_all_sequences(statements: &[&str], files: &[&str]) {
    let files: Vec<_> = files.iter().chain(&["", "broken"]).map(|it| file(it)).collect();
    let variants = |settings: &&str| {
        [(false, false), (true, false), (false, true)].map(|(is_complete, is_takeover)| Start {
            is_complete,
            is_takeover,
            ..start(settings)
        })
    };
    let starts: Vec<_> = statements.iter().chain(&[""]).flat_map(variants).collect();
    let mut open = vec![Record::default()];
    let mut seen = BTreeSet::new();
    let mut refusals = 0;
    while let Some(record) = open.pop() {
        for file in &files {
            check_script(file, &record);
            for start in &starts {
                let Some(next) = check_start(file, &record, start, &files) else {
                    refusals += 1;
                    continue;
                };
                if seen.insert(format!(
                    "{} {:?} {:?}",
                    shown(&next.groups),
                    next.audit,
                    next.backups
                )) {
                    open.push(next);
                }
            }
        }
    }
    assert!(
        seen.len() > statements.len() && refusals > 0,
        "{} {refusals}",
        seen.len()
    );
}

#[test]
fn i34_no_sequence_of_starts_and_edits_mixes_or_ends_the_backups() {
    let whole = format!("backup.dir=/none/a {KEY} backup.interval=1h");
    let other = "backup.dir=/none/b backup.interval=2h backup.keep_count=1";
    let parts = [
        KEY,
        "backup.interval=1h",
        "backup.interval=false",
        "backup.keep_count=1",
    ];
    let off = format!("backup.dir=/none/a {KEY} backup.interval=false");
    let statements = [&[whole.as_str(), other, &off][..], &parts].concat();
    check_all_sequences(&statements, &[&whole, other, "backup.interval=1h"]);
}

#[test]
fn i34_no_sequence_of_starts_and_edits_mixes_or_ends_the_audit_log() {
    let whole = "audit.enabled=true audit.dir=/none/a audit.retention_days=365";
    let other = "audit.enabled=true audit.retention_days=1 audit.log_reads=true";
    let statements = [
        whole,
        other,
        "audit.enabled=true",
        "audit.enabled=false",
        "audit.enabled=true audit.retention_days=90",
        "audit.enabled=true backup.continuous=true",
    ];
    check_all_sequences(
        &statements,
        &[whole, other, "backup.continuous=true backup.dir=/none/b"],
    );
}

/// Runs steps that are `file SETTINGS` or the settings of a start. Returns the groups of the last start, or the lines that it lacks.
fn after(steps: &[&str]) -> Result<String, String> {
    let mut present = File::default();
    let mut record = Record::default();
    for (left, step) in (0..steps.len()).rev().zip(steps) {
        if let Some(settings) = step.strip_prefix("file ") {
            present = file(settings);
            continue;
        }
        match decide(&present, &record, &start(step)) {
            Ok(decision) => record = recorded(&decision),
            Err(refused) => {
                assert_eq!(left, 0, "{step}");
                return Err(lines(&refused, Form::Variables));
            }
        }
    }
    Ok(shown(&record.groups))
}

fn lines(refused: &Refused, form: Form) -> String {
    let reason = refused.reason(form, Path::new("/data"));
    let lines: Vec<_> = reason.lines().skip(1).map(str::trim).collect();
    lines.join(" ")
}

/// Each of these has lost a safeguard or pruned the wrong folder while the settings were merged.
#[test]
fn i34_a_start_with_a_few_settings_loses_no_safeguard_and_prunes_no_other_folder() {
    let backups = &format!("backup.dir=/none/a {KEY} backup.keep_count=5 backup.continuous=true");
    let all = &format!("{backups} audit.enabled=true");
    let keyed = &format!("{KEY} backup.interval=1h");
    let manual = "file backup.dir=/none/manual";
    let short = "backup.interval=1h backup.keep_count=1";
    let memory = "limits.memory_bytes=256MiB";
    let archive = "backup.continuous=true";
    let rest = "CONCORD_BACKUP_DIR=/none/a CONCORD_BACKUP_ENCRYPTION_KEY_FILE=/none/key";
    let cases: [(&[&str], Result<&str, String>); 10] = [
        // A start with only a capacity, a mode, the key or one safeguard continues all.
        (&[all, memory], Ok(all)),
        (&[all, "auth.mode=on"], Ok(all)),
        (&[all, KEY], Ok(all)),
        (&[all, "audit.enabled=true"], Ok(all)),
        // Each edit of the file applies to such a start.
        (
            &[
                "file audit.enabled=true",
                memory,
                &format!("file {keyed}"),
                memory,
            ],
            Ok(keyed),
        ),
        // The end of the archive is not the end of its key.
        (
            &[backups, "backup.continuous=false"],
            Err(format!("{rest} CONCORD_BACKUP_KEEP_COUNT=5")),
        ),
        // A retention prunes no folder that its start does not name.
        (
            &[backups, "backup.keep_count=1"],
            Err(format!("{rest} CONCORD_BACKUP_CONTINUOUS=true")),
        ),
        (
            &[manual, "audit.enabled=true", short],
            Err("CONCORD_BACKUP_DIR=/none/manual".to_owned()),
        ),
        // Continued backups keep their location and their key beside the file, also after a start with defaults.
        (
            &[archive, manual, "audit.enabled=true"],
            Ok("backup.continuous=true audit.enabled=true"),
        ),
        (&[backups, manual, "", "audit.enabled=true"], Ok(all)),
    ];
    for (steps, expected) in cases {
        assert_eq!(after(steps), expected.map(str::to_owned), "{steps:?}");
    }
}

#[test]
fn only_an_edit_ends_a_group_of_the_file_and_a_complete_start_gives_way_to_it() {
    let of_file = "backup.dir=/none/a backup.interval=1h audit.enabled=true";
    let edit = &format!("file {of_file}");
    let own = "backup.continuous=true audit.enabled=true audit.log_reads=true";
    for steps in [
        &[edit, "backup.interval=false audit.enabled=false"][..],
        &[own, edit, "declared=true"],
        &[own, edit, "backup.continuous=false audit.enabled=false"],
        &[edit, "", "file broken", "declared=true"],
    ] {
        assert_eq!(after(steps).unwrap(), of_file, "{steps:?}");
    }
    assert_eq!(after(&[edit, "", "file ", ""]).unwrap(), "");
}

#[test]
fn a_start_needs_no_setting_that_its_own_ones_exclude() {
    let keys = "backup.s3.credentials=platform";
    let plain =
        &format!("backup.s3.url=s3://one/a backup.s3.endpoint=http://host backup.s3.allow_http=true {keys}");
    let secure = &format!("backup.s3.url=s3://one/a backup.s3.endpoint=https://host {keys}");
    let slow = "audit.enabled=true audit.sync_interval=5s";
    for steps in [
        [plain, "backup.dir=/none/a"],
        ["backup.dir=/none/a", plain],
        [plain, secure],
        [slow, "audit.enabled=true audit.sync=strict"],
    ] {
        assert_eq!(after(&steps), after(&steps[1..]), "{steps:?}");
    }
    // Other credentials change nothing.
    let with_key = "backup.s3.url=s3://one/a backup.s3.access_key_id=id backup.s3.secret_access_key=secret";
    assert_eq!(after(&[plain, with_key]), after(&[plain]));
}

#[test]
fn a_copy_gets_no_location_of_its_original_as_a_line() {
    let original = recorded(
        &decide(
            &file(""),
            &Record::default(),
            &start("backup.dir=/none/a backup.interval=1h"),
        )
        .unwrap(),
    );
    for has_original in [true, false] {
        let copy = Record {
            of_original: Vec::from_iter(original.groups.backups.as_ref().unwrap().location()),
            has_original,
            ..original.clone()
        };
        let changed = decide(&file(""), &copy, &start("backup.interval=2h")).unwrap();
        assert_eq!(shown(&recorded(&changed).groups), "backup.interval=2h");
        // Without its original, it may have moved. So the group stays recorded, but does not run.
        let script = decide(&file(""), &copy, &start("")).unwrap().backups;
        assert_eq!(
            [script.group.is_some(), script.of_original.is_some()],
            [!has_original; 2]
        );
    }
}

#[test]
fn a_refusal_has_the_lines_of_both_groups_in_the_form_of_the_start_and_no_secret() {
    let key = "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc";
    let mut first = config(&format!(
        "backup.encryption_key={key} backup.interval=6h backup.continuous=true audit.enabled=true audit.sync=strict"
    ));
    first.backup.dir = Some("/none/our backups".into());
    let record = Record {
        groups: Groups::stated_by(&first),
        ..recorded(
            &decide(
                &file(""),
                &Record::default(),
                &start("backup.keep_days=1 audit.enabled=true"),
            )
            .unwrap(),
        )
    };
    let id = record.groups.backups.as_ref().unwrap().key_id.clone().unwrap();
    let changing = start("backup.keep_count=3 audit.enabled=true audit.log_reads=true");
    let refused = decide(&file(""), &record, &changing).unwrap_err();
    assert_eq!(
        lines(&refused, Form::Variables),
        format!(
            "CONCORD_BACKUP_DIR='/none/our backups' CONCORD_BACKUP_ENCRYPTION_KEY=<the one with the id {id}> \
             CONCORD_BACKUP_INTERVAL=6h CONCORD_BACKUP_CONTINUOUS=true CONCORD_AUDIT_SYNC=strict"
        )
    );
    assert_eq!(
        lines(&refused, Form::Rust),
        format!(
            "config.backup.dir = Some(\"/none/our backups\".into()); \
             config.backup.encryption_key = Some(Secret::new(\"<the one with the id {id}>\")); \
             config.backup.interval = Some(Duration::from_secs(21600)); config.backup.continuous = true; \
             audit.sync = AuditSync::Strict;"
        )
    );
}
