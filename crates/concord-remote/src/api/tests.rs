//! The JSON of requests and responses: its names, its order, and what a reader gets from it.

use concord_core::ids::{LeaseId, Revision, Timestamp};
use concord_core::key::Key;
use concord_core::record::Record;
use concord_core::value::Value;
use concord_value::document_from_json;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::*;

fn document(json: &str) -> Value {
    Value::document(&document_from_json(json).unwrap()).unwrap()
}

fn record(value: Value) -> Record {
    Record {
        key: Key::copy_of(b"a/1").unwrap(),
        value,
        create_revision: Revision::new(3),
        mod_revision: Revision::new(9),
        version: 2,
        expires_at: None,
        lease: None,
    }
}

/// Writes a body, checks its JSON, and reads it.
fn sent<T: DeserializeOwned>(body: &impl Serialize, json: &str) -> T {
    assert_eq!(serde_json::to_string(body).unwrap(), json);
    serde_json::from_str(json).unwrap()
}

#[test]
fn a_record_reads_back_as_it_was_written() {
    for value in [
        Value::text("ä \" \\ \n"),
        Value::text(""),
        Value::binary(vec![0, 159, 255]),
        document("null"),
        document(r#"{"a":[18446744073709551615,-9223372036854775808,0.1,1.0,true],"b":"x"}"#),
    ] {
        let mut record = record(value);
        for key in [&b"a/\"1"[..], &[0, 255]] {
            record.key = Key::copy_of(key).unwrap();
            let json = serde_json::to_string(&RecordBody::new(&record)).unwrap();
            let body: RecordBody<'_> = serde_json::from_str(&json).unwrap();
            assert_eq!(body.read().unwrap(), record, "{json}");
        }
    }
}

#[test]
fn a_record_has_its_fields_in_one_order() {
    let mut record = record(Value::text("x"));
    record.lease = Some(LeaseId::new(4));
    record.expires_at = Some(Timestamp::new(5_500));
    let body = RecordBody::new(&record).with_ttl(record.expires_at, Timestamp::new(5_000));
    let read: OkBody<RecordBody<'_>> = sent(
        &OkBody::new(body),
        r#"{"status":"ok","data":{"key":"a/1","value":"x","format":"text","create_revision":3,"mod_revision":9,"version":2,"lease":4,"ttl":1,"ttl_ms":500,"expires_at":5500}}"#,
    );
    assert_eq!(read.data.read().unwrap(), record);
}

#[test]
fn a_reader_refuses_a_record_that_it_does_not_understand() {
    for (json, reason) in [
        (
            r#"{"key":"a","create_revision":1,"mod_revision":1,"version":1}"#,
            "no value",
        ),
        (
            r#"{"value":"a","format":"text","create_revision":1,"mod_revision":1,"version":1}"#,
            "no key",
        ),
        (
            r#"{"key":"a","value":1,"format":"text","create_revision":1,"mod_revision":1,"version":1}"#,
            "not text",
        ),
    ] {
        let body: RecordBody<'_> = serde_json::from_str(json).unwrap();
        let error = body.read().unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

/// Older nodes and the mock servers of programs may leave out the other fields.
#[test]
fn a_response_needs_only_the_fields_that_the_client_uses() {
    fn read<T: DeserializeOwned>(data: &str) -> T {
        let body: OkBody<T> = serde_json::from_str(&format!(r#"{{"data":{data}}}"#)).unwrap();
        body.data
    }
    let record: RecordBody<'_> = read(r#"{"key":"a","format":"document","mod_revision":9}"#);
    assert_eq!(record.read().unwrap().value, document("null"));
    assert_eq!(read::<LeaseBody>(r#"{"id":4,"ttl_ms":500}"#).id, 4);
    assert_eq!(read::<HeldBody>(r#"{"token":9}"#).token, 9);
    assert_eq!(read::<ScanAnswer<'_>>(r#"{"items":[],"revision":9}"#).revision, 9);
    let put = r#"{"event":"put","key":"a","value":"x","format":"text","mod_revision":9}"#;
    let changes: ChangesBody<'_> = read(&format!(r#"{{"events":[{put}]}}"#));
    assert_eq!(changes.events.len(), 1);
}

#[test]
fn a_previous_record_that_did_not_exist_is_null_and_not_missing() {
    let answer = |previous| PutAnswer {
        revision: 7,
        previous,
    };
    let read: PutAnswer<'_> = sent(&answer(None), r#"{"revision":7}"#);
    assert!(read.previous.is_none());
    let read: PutAnswer<'_> = sent(&answer(Some(None)), r#"{"revision":7,"previous":null}"#);
    assert!(matches!(read.previous, Some(None)));
}

#[test]
fn events_keep_their_kind_and_their_deadline() {
    let record = record(document("null"));
    let body = ChangesBody {
        revision: 9,
        complete: true,
        events: vec![
            EventBody::Put {
                record: Box::new(RecordBody::new(&record)),
                expires_at: Some(70),
                previous: None,
            },
            EventBody::Expire(RemovalBody {
                key: KeyBody::new(&[255]),
                mod_revision: 9,
                previous: None,
            }),
        ],
    };
    let read: ChangesBody<'_> = sent(
        &body,
        r#"{"revision":9,"complete":true,"events":[{"event":"put","key":"a/1","value":null,"format":"document","create_revision":3,"mod_revision":9,"version":2,"expires_at":70},{"event":"expire","key_base64":"/w==","mod_revision":9}]}"#,
    );
    let events: [EventBody<'_>; 2] = read.events.try_into().unwrap();
    let [
        EventBody::Put {
            record: written,
            expires_at: Some(70),
            previous: None,
        },
        EventBody::Expire(removal),
    ] = events
    else {
        panic!("the events have changed");
    };
    assert_eq!(written.read().unwrap(), record);
    assert_eq!(removal.key.read().unwrap().as_bytes(), [255]);
}

/// The server writes an answer for every read, so only a document may need memory besides the answer itself.
#[test]
fn a_record_is_written_without_an_allocation() {
    let mut json = Vec::with_capacity(1_000);
    for value in [Value::text("text"), Value::binary(vec![1, 2, 3])] {
        let record = record(value);
        let asked = allocation_counter::measure(|| {
            json.clear();
            serde_json::to_writer(&mut json, &OkBody::new(RecordBody::new(&record))).unwrap();
        });
        assert_eq!(asked.count_total, 0);
    }
}

/// The same for every put that the server reads.
#[test]
fn a_put_is_read_without_an_allocation() {
    let json = br#"{"format":"text","value":"text"}"#;
    let asked = allocation_counter::measure(|| {
        let body: PutBody<'_> = serde_json::from_slice(json).unwrap();
        assert_eq!(body.value.get(), r#""text""#);
    });
    assert_eq!(asked.count_total, 0);
}

#[test]
fn no_value_is_in_the_debug_text() {
    let secret = record(Value::text("hunter2"));
    assert!(!format!("{:?}", RecordBody::new(&secret)).contains("hunter2"));
    let received = ValueBody::Received("hunter2".into());
    assert!(!format!("{received:?}").contains("hunter2"));
    let put: PutBody<'_> = serde_json::from_str(r#"{"value":"hunter2"}"#).unwrap();
    assert!(!format!("{put:?}").contains("hunter2"));
}
