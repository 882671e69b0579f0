//! Tests of the contents of lines.

use concord_auth::Action;
use concord_core::value::Value;
use concord_core::{Lifetime, PutItem};
use proptest::prelude::*;
use tempfile::tempdir;

use super::*;
use crate::body::{Answered, Body};
use crate::chain::{Hash, Keys, Seal};
use crate::config::AuditKeyMode;
use crate::event::{Audited, Facts, put_target};
use crate::filter::{Filter, Match};
use crate::line::{Chain, Sealed};
use crate::time::Stamp;
use concord_core::error::{Detail, ErrorKind};

fn chain(seal: Seal) -> Chain {
    Chain {
        log: "00000000000000ab".to_owned(),
        node: 7,
        seal,
        seq: 4,
        head: Hash::NONE,
        stamp: Stamp::new(),
        latest: 0,
    }
}

fn line_of(command: &Command, hide: Option<&Keys>) -> String {
    line_with(command, hide, Vec::new())
}

fn line_with(command: &Command, hide: Option<&Keys>, more: Facts) -> String {
    let mut facts = Audited::facts(command);
    facts.extend(more);
    let operation = concord_auth::Request::action(command).name();
    let about = |bytes: &mut Vec<u8>| put_target(bytes, command, hide);
    let mut body = Body::new(operation, about, embedder().as_deref(), &facts);
    let answered = Answered {
        time: 1_795_326_549_123_456,
        result: "ok",
        revision: Some(Revision::new(9)),
        took_micros: 250,
        origin: None,
    };
    let (event, bytes) = body.answered(&answered);
    let mut out = Vec::new();
    chain(Seal::Plain).append_event(&mut out, &event, bytes);
    String::from_utf8(out).unwrap()
}

fn put(key: &str) -> Command {
    Command::Put {
        key: Key::try_from(key).unwrap(),
        value: Value::binary(b"CANARY-VALUE".to_vec()).into(),
        lifetime: Lifetime::Ttl(concord_core::Millis::new(1_500)),
        condition: None,
        return_previous: false,
    }
}

#[test]
fn numbers_have_all_their_digits_and_no_more() {
    let mut numbers = vec![0, u64::MAX];
    let powers = (0..20).map(|digits| 10_u64.pow(digits));
    numbers.extend(powers.flat_map(|power| [power - 1, power, power + 1, power.saturating_mul(7)]));
    for number in numbers {
        let mut text = Vec::new();
        crate::line::Fields::more(&mut text).number("n", number);
        assert_eq!(String::from_utf8(text).unwrap(), format!(",\"n\":{number}"));
    }
}

/// Other programs parse this format. Change it only together with its version.
#[test]
fn a_line_is_written_as_documented() {
    let line = line_of(&put("user:7"), None);
    assert_eq!(
        line,
        "{\"seq\":5,\"kind\":\"event\",\"id\":\"00000000000000ab-5\",\"time\":\"2026-11-22T05:49:09.123456Z\",\
         \"operation\":\"put\",\"key\":\"user:7\",\"result\":\"ok\",\"principal\":{\"kind\":\"embedder\"},\"node\":7,\
         \"revision\":9,\"took_us\":250,\"metadata\":{\"ttl_ms\":1500},\
         \"hash\":\"e51c1312317b16730abf89cfc6660ff115389ee8fdabff8bd7b2d8945ee59b31\"}\n"
    );
    let sealed = Sealed::parse(line.trim_end().as_bytes()).unwrap();
    assert_eq!(sealed.seq, 5);
    assert!(sealed.is_event);
}

proptest! {
    /// D-AUD-1: for any bytes in keys and names, the result is one line of valid JSON from which they can be
    /// read back.
    #[test]
    fn any_key_and_any_text_make_a_line(key in prop::collection::vec(any::<u8>(), 1..64), text in "\\PC*|[\\x00-\\x7f]*") {
        let line = line_with(&delete(&key), None, vec![("note", Detail::Text(text.clone()))]);
        prop_assert_eq!(line.matches('\n').count(), 1);
        let parsed: serde_json::Value = serde_json::from_str(&line).unwrap();
        prop_assert_eq!(parsed["metadata"]["note"].as_str(), Some(text.as_str()));
        let filter = Filter { key: Some(key), ..Filter::default() };
        prop_assert!(filter.matches(line.trim_end().as_bytes(), None) == Match::Yes);
    }
}

/// D-AUD-1: a request with many keys gives one line of limited size, which still distinguishes different
/// lists of keys.
#[test]
fn many_keys_are_counted_shown_in_part_and_hashed() {
    let many = |last: &str| {
        let keys = (0..499).map(|number| Key::copy_of(format!("{number:0>1000}").as_bytes()).unwrap());
        let keys = keys.chain([Key::try_from(last).unwrap()]).collect();
        line_of(&Command::DeleteMany { keys }, None)
    };
    let (one, other) = (many("a"), many("b"));
    assert!(one.len() < 20_000, "{}", one.len());
    let one: serde_json::Value = serde_json::from_str(&one).unwrap();
    let other: serde_json::Value = serde_json::from_str(&other).unwrap();
    assert_eq!(one["keys"]["count"], 500);
    assert_eq!(one["keys"]["first"].as_array().unwrap().len(), 16);
    assert_ne!(one["keys"]["hash"], other["keys"]["hash"]);
}

#[test]
fn a_transaction_names_its_changed_keys_before_those_that_it_compares() {
    use concord_core::txn::{Compare, Keys as Selected, Operation, Test, Txn};
    let key = |number: usize| Selected::One(Key::try_from(format!("k{number}").as_str()).unwrap());
    let compare = |number| Compare {
        keys: key(number),
        test: Test::Exists(true),
    };
    let delete = Operation::Delete {
        keys: key(25),
        return_previous: true,
    };
    let txn = Command::Txn(Txn {
        compares: (0..30).map(compare).collect(),
        success: vec![delete],
        ..Txn::default()
    });
    let mut of_request = Vec::new();
    put_target(
        &mut of_request,
        &concord_core::request::Request::from(txn.clone()),
        None,
    );
    let line = line_of(&txn, None);
    assert!(
        line.contains(r#""count":31,"first":[{"key":"k25"},{"key":"k0"},"#),
        "{line}"
    );
    assert!(line.contains(&String::from_utf8(of_request).unwrap()), "{line}");
}

/// D-SEC-11: lines contain no values, and no keys if keys are hidden.
#[test]
fn lines_contain_no_values_and_hide_keys_if_configured() {
    let keys = Keys::derive(b"a secret of the auditors");
    let many = Command::PutMany {
        items: ["CANARY-KEY-1", "CANARY-KEY-2"]
            .map(|key| PutItem {
                key: Key::try_from(key).unwrap(),
                value: Value::text("CANARY-VALUE").into(),
                lifetime: Lifetime::Forever,
            })
            .into(),
    };
    for command in [put("CANARY-KEY"), many] {
        let shown = line_of(&command, None);
        assert!(!shown.contains("CANARY-VALUE"), "{shown}");
        assert!(shown.contains("CANARY-KEY"), "{shown}");
        let hidden = line_of(&command, Some(&keys));
        assert!(!hidden.contains("CANARY"), "{hidden}");
    }
    let hidden = line_of(&put("user:7"), Some(&keys));
    let wants = |key: &str, keys: &Keys| {
        let filter = Filter {
            key: Some(key.into()),
            ..Filter::default()
        };
        filter.matches(hidden.trim_end().as_bytes(), Some(keys)) == Match::Yes
    };
    assert!(wants("user:7", &keys), "the secret finds the key");
    assert!(!wants("user:8", &keys));
    assert!(!wants("user:7", &Keys::derive(b"another secret")));
}

/// D-AUD-2: every action has its own name in lines.
#[test]
fn every_action_has_a_name_of_its_own() {
    let mut names = Action::ALL.map(Action::name);
    let is_word = |name: &&str| name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    assert!(names.iter().all(is_word), "{names:?}");
    names.sort_unstable();
    names.windows(2).for_each(|pair| assert_ne!(pair[0], pair[1]));
}

#[tokio::test]
async fn what_came_of_a_request_is_in_its_line() {
    let dir = tempdir().unwrap();
    let recorder = open(dir.path(), &AuditConfig::new());
    record(&recorder, "a").await.unwrap();
    let line = recorder.begin(|| None::<Arc<Principal>>, &delete("b")).unwrap();
    let refused: Result<(), Error> = Err(Error(ErrorKind::Forbidden));
    line.finish(refused, |()| None).await.unwrap_err();
    // The caller went away before there was an answer.
    drop(recorder.begin(embedder, &delete("c")).unwrap());
    recorder.close().await;
    let events = of_kind(dir.path(), "event");
    let recorded: Vec<_> = events
        .iter()
        .map(|event| {
            (
                event["key"].as_str().unwrap(),
                event["result"].as_str().unwrap(),
                event["principal"]["kind"].as_str().unwrap(),
            )
        })
        .collect();
    assert_eq!(
        recorded,
        [
            ("a", "ok", "embedder"),
            ("b", "forbidden", "unknown"),
            ("c", "outcome_unknown", "embedder")
        ]
    );
    assert_eq!(events[0]["revision"], 3);
    assert!(events[1].get("revision").is_none());
    assert!(verify(dir.path(), &AuditConfig::new()).intact);
}

/// D-AUD-4: pages start with the newest line and reach every line in all files. An export contains all lines.
#[tokio::test]
async fn pages_lead_to_every_line_and_an_export_has_all() {
    let dir = tempdir().unwrap();
    written(dir.path(), &small(), 150).await;
    assert!(files::list(dir.path()).unwrap().len() > 5);
    let all = lines(dir.path());
    for newest_first in [true, false] {
        let mut found = Vec::new();
        let mut after = None;
        loop {
            let page = read::page(dir.path(), &Filter::default(), &[], newest_first, 7, after)
                .unwrap()
                .0;
            assert!(page.lines.len() <= 7);
            found.extend(page.lines);
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        if newest_first {
            found.reverse();
        }
        assert_eq!(found, all);
        // Callers can change a cursor.
        let beyond = Some(crate::Place {
            file: 2,
            offset: u64::MAX,
        });
        let page = read::page(dir.path(), &Filter::default(), &[], newest_first, 1, beyond)
            .unwrap()
            .0;
        assert_eq!(page.lines.len(), 1);
    }
    let mut exported = Vec::new();
    read::export(dir.path(), &Filter::default(), &[], |chunk| {
        exported.extend(chunk);
        true
    })
    .unwrap();
    assert_eq!(
        String::from_utf8(exported).unwrap(),
        all.iter().map(|line| format!("{line}\n")).collect::<String>()
    );
}

#[tokio::test]
async fn filters_find_what_they_name_and_nothing_else() {
    let dir = tempdir().unwrap();
    let config = AuditConfig::new();
    let recorder = open(dir.path(), &config);
    record_many(&recorder, 3).await;
    let line = recorder.begin(embedder, &put("other:1")).unwrap();
    let failed: Result<(), Error> = Err(Error(ErrorKind::Timeout));
    line.finish(failed, |()| None).await.unwrap_err();
    recorder.close().await;
    let count = |change: fn(&mut Filter)| {
        let mut filter = Filter::default();
        change(&mut filter);
        read::page(dir.path(), &filter, &[], true, 100, None)
            .unwrap()
            .0
            .lines
            .len()
    };
    assert_eq!(count(|_| {}), 6, "with the header and the end");
    assert_eq!(count(|filter| filter.operation = Some("delete".into())), 3);
    assert_eq!(count(|filter| filter.result = Some("error".into())), 1);
    assert_eq!(count(|filter| filter.result = Some("timeout".into())), 1);
    assert_eq!(count(|filter| filter.result = Some("denied".into())), 0);
    assert_eq!(count(|filter| filter.prefix = Some(b"key:".to_vec())), 3);
    assert_eq!(count(|filter| filter.prefix = Some(b"key:001".to_vec())), 1);
    assert_eq!(count(|filter| filter.key = Some(b"other:1".to_vec())), 1);
    assert_eq!(count(|filter| filter.principal = Some("embedder".into())), 4);
    assert_eq!(count(|filter| filter.principal = Some("ada".into())), 0);
    assert_eq!(count(|filter| filter.tenant = Some("acme".into())), 0);
    assert_eq!(count(|filter| filter.upto = Some(1)), 0);
    assert_eq!(count(|filter| filter.from = Some(1)), 6);
}

#[test]
fn filters_accept_both_names_of_an_operation() {
    let name = concord_core::index::IndexName::new("ages").unwrap();
    let line = line_of(&Command::Reindex { name }, None);
    let finds = |operation: &str| {
        assert_eq!(Filter::check_operation(Some(operation)), Ok(()));
        let filter = Filter {
            operation: Some(operation.to_owned()),
            ..Filter::default()
        };
        filter.matches(line.trim_end().as_bytes(), None) == Match::Yes
    };
    assert!(finds("reindex") && finds("index_reindex"));
    assert!(!finds("index_create") && !finds("authenticate"));
    let unknown = Filter::check_operation(Some("index_rename")).unwrap_err();
    assert!(unknown.contains("reindex"), "{unknown}");
}

#[test]
fn filters_reject_unknown_results() {
    for result in ["ok", "error", "denied", "forbidden", "outcome_unknown"] {
        assert_eq!(Filter::check_result(Some(result)), Ok(()));
    }
    let unknown = Filter::check_result(Some("forbiden")).unwrap_err();
    assert!(unknown.contains("forbidden"), "{unknown}");
}

#[tokio::test]
async fn hidden_keys_are_in_no_file() {
    let dir = tempdir().unwrap();
    let mut config = keyed(AuditConfig::new());
    config.key_mode = AuditKeyMode::Hash;
    written(dir.path(), &config, 3).await;
    let text = lines(dir.path()).concat();
    assert!(!text.contains("key:00") && !text.contains("auditors"), "{text}");
    assert!(verify(dir.path(), &config).intact);
}

/// A file that was overwritten can have lines of any length. They are read in parts.
#[tokio::test]
async fn a_page_shows_only_the_end_of_an_endless_line() {
    let dir = tempdir().unwrap();
    written(dir.path(), &AuditConfig::new(), 2).await;
    let path = files::path_of(dir.path(), 1);
    let text = std::fs::read_to_string(&path).unwrap();
    let (header, others) = text.split_once('\n').unwrap();
    let endless = "x".repeat(3 << 20);
    std::fs::write(&path, format!("{header}\n{endless}\n{others}{endless}")).unwrap();
    let page = read::page(dir.path(), &Filter::default(), &[], true, 100, None)
        .unwrap()
        .0;
    let (damaged, intact): (Vec<_>, Vec<_>) = page.lines.iter().partition(|line| line.starts_with('x'));
    assert_eq!(intact.len(), text.lines().count());
    assert_eq!(damaged.len(), 1);
    assert!(damaged[0].len() < 1 << 20, "{}", damaged[0].len());
}
