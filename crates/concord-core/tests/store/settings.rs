//! Changes of some settings.

use concord_core::error::Detail;
use concord_core::reply::InvalidRequestReason;
use concord_core::request::Request;
use concord_core::settings::SettingsChange;
use concord_core::*;

use crate::store::support::{Log, put_command};

const NONE: SettingsChange = SettingsChange::NONE;
const UNBOUNDED: Compaction = Compaction {
    keep_ms: None,
    keep_revisions: None,
    keep_bytes: None,
};

fn of_version(version: MachineVersion) -> Log {
    let mut log = Log::new();
    log.bytes(vec![Store::raise(version).unwrap()]);
    log
}

fn change(log: &mut Log, change: SettingsChange) -> Reply {
    log.bytes(vec![change.into_request().to_bytes()]).remove(0)
}

#[test]
fn a_change_has_its_committed_bytes_and_needs_machine_version_10() {
    let small = NONE.value_bytes_max(9).compaction(UNBOUNDED);
    let conditional = small.if_compaction(UNBOUNDED);
    for (change, committed) in [
        (small, &b"\x0a\x54\x0f\x01\x06\x09\0\0\0"[..]),
        (conditional, b"\x0a\x54\x1f\0\0\0\x01\x06\x09\0\0\0"),
    ] {
        let bytes = change.into_request().to_bytes();
        assert_eq!(bytes, committed);
        assert_eq!(Request::decode(&bytes), Ok(change.into_request()));
        assert_eq!(Store::needs(&bytes), MachineVersion::TENTH);
        assert!((0..bytes.len()).all(|cut| Request::decode(&bytes.slice(..cut)).is_err()));
    }
    let mut old = of_version(MachineVersion::NINTH);
    let reply = change(&mut old, small);
    assert!(matches!(reply, Reply::Rejected(Rejection::Unsupported { .. })));
    assert_eq!(old.view().settings(), Settings::INITIAL);
}

#[test]
fn unknown_flags_and_other_commands_in_a_scope_are_malformed() {
    let around = |flags: u8, command: Command| [&[10, 84, flags][..], &command.to_bytes()].concat();
    let configure = || Command::Configure(Settings::INITIAL);
    assert!(Request::decode(&around(1, configure()).into()).is_ok());
    assert!(Request::decode(&around(0x21, configure()).into()).is_err());
    assert!(Request::decode(&around(1, put_command("k", "v")).into()).is_err());
}

#[test]
fn each_change_keeps_the_settings_that_it_does_not_name() {
    let mut changes = [
        NONE.value_bytes_max(9),
        NONE.keep_ms(None),
        NONE.keep_revisions(Some(7)),
        NONE.keep_bytes(Some(8)),
    ];
    let expected = Settings {
        value_bytes_max: 9,
        compaction: Compaction {
            keep_ms: None,
            keep_revisions: Some(7),
            keep_bytes: Some(8),
        },
    };
    for _ in 0..changes.len() {
        changes.rotate_left(1);
        let mut log = of_version(MachineVersion::TENTH);
        log.bytes(changes.map(|change| change.into_request().to_bytes()).into());
        assert_eq!(log.view().settings(), expected);
        let reason = InvalidRequestReason::SettingOutOfRange;
        let reply = change(&mut log, NONE.value_bytes_max(5).keep_bytes(Some(0)));
        assert_eq!(reply, Reply::Rejected(Rejection::InvalidRequest { reason }));
        assert_eq!(log.view().settings(), expected);
    }
}

#[test]
fn a_conditional_change_keeps_bounds_that_were_set_after_its_read() {
    let mut log = of_version(MachineVersion::TENTH);
    let lift = |read| NONE.compaction(UNBOUNDED).if_compaction(read);
    change(&mut log, NONE.keep_revisions(Some(7)));
    let chosen = log.view().settings().compaction;
    change(&mut log, lift(Settings::INITIAL.compaction));
    assert_eq!(log.view().settings().compaction, chosen);
    change(&mut log, lift(chosen));
    assert_eq!(log.view().settings().compaction, UNBOUNDED);
}

#[test]
fn the_audit_log_gets_only_the_named_settings() {
    let shown = |change: SettingsChange| change.into_request().changed_settings().unwrap();
    for (change, name) in [
        (NONE.value_bytes_max(1), "value_bytes_max"),
        (NONE.keep_ms(Some(Millis::new(1))), "keep_ms"),
        (NONE.keep_revisions(Some(1)), "keep_revisions"),
        (NONE.keep_bytes(Some(1)), "keep_bytes"),
        (NONE.if_compaction(UNBOUNDED), "conditional"),
    ] {
        assert_eq!(shown(change), [(name, Detail::Number(1))]);
    }
}
