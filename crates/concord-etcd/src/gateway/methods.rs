//! The paths of the JSON gateway, and the messages of each method as JSON.

use std::collections::BTreeMap;

use axum::http::Uri;
use base64::alphabet::STANDARD;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use base64::{DecodeError, Engine as _};
use bytes::Bytes;
use concord_kv::limits::ANSWER_SMALL_BYTES;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::prost::Message as _;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, SerializeOptions};
use serde::de::Error as _;
use serde_json::Value;

use crate::error::quotable;

use crate::calls::POOL;

/// The paths below `/v3/`, and the methods that they call.
const PATHS: [(&str, &str); 51] = [
    ("kv/range", "/etcdserverpb.KV/Range"),
    ("kv/put", "/etcdserverpb.KV/Put"),
    ("kv/deleterange", "/etcdserverpb.KV/DeleteRange"),
    ("kv/txn", "/etcdserverpb.KV/Txn"),
    ("kv/compaction", "/etcdserverpb.KV/Compact"),
    ("watch", "/etcdserverpb.Watch/Watch"),
    ("lease/grant", "/etcdserverpb.Lease/LeaseGrant"),
    ("lease/revoke", "/etcdserverpb.Lease/LeaseRevoke"),
    ("kv/lease/revoke", "/etcdserverpb.Lease/LeaseRevoke"),
    ("lease/keepalive", "/etcdserverpb.Lease/LeaseKeepAlive"),
    ("lease/timetolive", "/etcdserverpb.Lease/LeaseTimeToLive"),
    ("kv/lease/timetolive", "/etcdserverpb.Lease/LeaseTimeToLive"),
    ("lease/leases", "/etcdserverpb.Lease/LeaseLeases"),
    ("kv/lease/leases", "/etcdserverpb.Lease/LeaseLeases"),
    ("cluster/member/add", "/etcdserverpb.Cluster/MemberAdd"),
    ("cluster/member/remove", "/etcdserverpb.Cluster/MemberRemove"),
    ("cluster/member/update", "/etcdserverpb.Cluster/MemberUpdate"),
    ("cluster/member/list", "/etcdserverpb.Cluster/MemberList"),
    ("cluster/member/promote", "/etcdserverpb.Cluster/MemberPromote"),
    ("maintenance/alarm", "/etcdserverpb.Maintenance/Alarm"),
    ("maintenance/status", "/etcdserverpb.Maintenance/Status"),
    ("maintenance/defragment", "/etcdserverpb.Maintenance/Defragment"),
    ("maintenance/hash", "/etcdserverpb.Maintenance/Hash"),
    ("maintenance/hashkv", "/etcdserverpb.Maintenance/HashKV"),
    ("maintenance/snapshot", "/etcdserverpb.Maintenance/Snapshot"),
    (
        "maintenance/transfer-leadership",
        "/etcdserverpb.Maintenance/MoveLeader",
    ),
    ("maintenance/downgrade", "/etcdserverpb.Maintenance/Downgrade"),
    ("auth/enable", "/etcdserverpb.Auth/AuthEnable"),
    ("auth/disable", "/etcdserverpb.Auth/AuthDisable"),
    ("auth/status", "/etcdserverpb.Auth/AuthStatus"),
    ("auth/authenticate", "/etcdserverpb.Auth/Authenticate"),
    ("auth/user/add", "/etcdserverpb.Auth/UserAdd"),
    ("auth/user/get", "/etcdserverpb.Auth/UserGet"),
    ("auth/user/list", "/etcdserverpb.Auth/UserList"),
    ("auth/user/delete", "/etcdserverpb.Auth/UserDelete"),
    ("auth/user/changepw", "/etcdserverpb.Auth/UserChangePassword"),
    ("auth/user/grant", "/etcdserverpb.Auth/UserGrantRole"),
    ("auth/user/revoke", "/etcdserverpb.Auth/UserRevokeRole"),
    ("auth/role/add", "/etcdserverpb.Auth/RoleAdd"),
    ("auth/role/get", "/etcdserverpb.Auth/RoleGet"),
    ("auth/role/list", "/etcdserverpb.Auth/RoleList"),
    ("auth/role/delete", "/etcdserverpb.Auth/RoleDelete"),
    ("auth/role/grant", "/etcdserverpb.Auth/RoleGrantPermission"),
    ("auth/role/revoke", "/etcdserverpb.Auth/RoleRevokePermission"),
    ("lock/lock", "/v3lockpb.Lock/Lock"),
    ("lock/unlock", "/v3lockpb.Lock/Unlock"),
    ("election/campaign", "/v3electionpb.Election/Campaign"),
    ("election/proclaim", "/v3electionpb.Election/Proclaim"),
    ("election/leader", "/v3electionpb.Election/Leader"),
    ("election/observe", "/v3electionpb.Election/Observe"),
    ("election/resign", "/v3electionpb.Election/Resign"),
];

/// A method that the gateway calls.
#[derive(Clone, Debug)]
pub(super) struct Method {
    /// The path of the method over gRPC.
    pub(super) uri: Uri,
    /// Whether a request can have many messages.
    pub(super) takes_stream: bool,
    /// Whether an answer can have many messages.
    pub(super) returns_stream: bool,
    input: MessageDescriptor,
    output: MessageDescriptor,
}

/// Returns the methods by their paths below `/v3/`.
pub(super) fn methods() -> BTreeMap<&'static str, Method> {
    let method = |path: &str| {
        let (service, name) = path.strip_prefix('/')?.split_once('/')?;
        let service = POOL.get_service_by_name(service)?;
        let method = service.methods().find(|method| method.name() == name)?;
        Some(Method {
            uri: path.parse().ok()?,
            takes_stream: method.is_client_streaming(),
            returns_stream: method.is_server_streaming(),
            input: method.input(),
            output: method.output(),
        })
    };
    let found = PATHS
        .iter()
        .filter_map(|(path, called)| Some((*path, method(called)?)));
    found.collect()
}

impl Method {
    /// Encodes a message from JSON. Ignores unknown fields, line breaks in base64, and anything after the message, as
    /// etcd does. `null` is an empty message.
    pub(super) fn encode(&self, json: &[u8]) -> Result<Vec<u8>, serde_json::Error> {
        let mut values = serde_json::Deserializer::from_slice(json).into_iter::<Value>();
        let mut value = match values.next() {
            Some(value) => value?,
            None => return Err(serde_json::Error::custom("unexpected end of JSON input")),
        };
        if value.is_null() {
            return Ok(Vec::new());
        }
        // The library can ignore unknown fields, but then it also ignores unknown names of enum values, which would
        // change the meaning of a request. And it would read almost any text as base64.
        prepare(&self.input, &mut value)?;
        let message = DynamicMessage::deserialize(self.input.clone(), value)?;
        Ok(message.encode_to_vec())
    }

    /// Writes a message as JSON: names as in the definitions, 64-bit numbers as strings, no fields with their
    /// default.
    pub(super) fn write(&self, message: Bytes, json: &mut Vec<u8>) -> Result<(), Unreadable> {
        write(&self.output, message, json).ok_or(Unreadable)
    }
}

/// Writes a message of this kind. The messages inside a large one are decoded one by one, because a small record takes
/// many times its size when it is decoded.
fn write(kind: &MessageDescriptor, message: Bytes, json: &mut Vec<u8>) -> Option<()> {
    if message.len() <= ANSWER_SMALL_BYTES {
        return write_whole(kind, message, json);
    }
    let is_inner = |field: &FieldDescriptor| field.kind().as_message().is_some();
    json.push(b'{');
    for field in kind.fields().filter(is_inner) {
        write_inner(&field, message.clone(), json)?;
    }
    let (mut rest, mut others) = (message, Vec::new());
    while let Some((number, whole, _)) = next_field(&mut rest) {
        if !kind.get_field(number).as_ref().is_some_and(is_inner) {
            others.extend_from_slice(&whole);
        }
    }
    let start = json.len();
    write_whole(kind, others.into(), json).filter(|()| rest.is_empty())?;
    // Join the two objects.
    json.remove(start);
    if json.ends_with(b",}") {
        json.remove(json.len() - 2);
    }
    Some(())
}

/// Writes a field that has messages, and a comma. Writes nothing if `message` does not have the field.
fn write_inner(field: &FieldDescriptor, mut message: Bytes, json: &mut Vec<u8>) -> Option<()> {
    let (kind, start) = (field.kind(), json.len());
    let (open, close) = if field.is_list() { ("[", "],") } else { ("", ",") };
    while let Some((number, _, content)) = next_field(&mut message) {
        if number != field.number() {
            continue;
        }
        match json.len() == start {
            true => json.extend_from_slice(format!("\"{}\":{open}", field.name()).as_bytes()),
            false => json.push(b','),
        }
        write(kind.as_message()?, content, json)?;
    }
    if json.len() > start {
        json.extend_from_slice(close.as_bytes());
    }
    Some(())
}

/// Takes the first field from a message. Returns its number, all its bytes, and its content if that has a length.
fn next_field(message: &mut Bytes) -> Option<(u32, Bytes, Bytes)> {
    let mut rest: &[u8] = message;
    let (number, wire) = decode_key(&mut rest).ok()?;
    let length = match wire {
        WireType::LengthDelimited => usize::try_from(decode_varint(&mut { rest }).ok()?).ok()?,
        WireType::Varint
        | WireType::SixtyFourBit
        | WireType::StartGroup
        | WireType::EndGroup
        | WireType::ThirtyTwoBit => 0,
    };
    skip_field(wire, number, &mut rest, DecodeContext::default()).ok()?;
    let whole = message.split_to(message.len() - rest.len());
    let content = whole.slice(whole.len() - length..);
    Some((number, whole, content))
}

fn write_whole(kind: &MessageDescriptor, message: Bytes, json: &mut Vec<u8>) -> Option<()> {
    let message = DynamicMessage::decode(kind.clone(), message).ok()?;
    let options = SerializeOptions::new().use_proto_field_name(true);
    message
        .serialize_with_options(&mut serde_json::Serializer::new(json), &options)
        .ok()
}

/// Removes the fields that messages of this kind do not have, and the line breaks in base64, also from the messages
/// inside. Rejects text that is not base64, and shortens text in place of another type, which an error would quote.
/// The parser has limited the depth of `json`.
fn prepare(kind: &MessageDescriptor, json: &mut Value) -> Result<(), serde_json::Error> {
    match json {
        Value::Object(fields) => {
            let field_of = |name: &str| {
                kind.get_field_by_json_name(name)
                    .or_else(|| kind.get_field_by_name(name))
            };
            fields.retain(|name, _| field_of(name).is_some());
            for (name, value) in fields {
                let takes_text = field_of(name).is_some_and(|field| {
                    !field.is_list() && matches!(field.kind(), Kind::Bytes | Kind::String)
                });
                if let (false, Value::String(text)) = (takes_text, &mut *value) {
                    text.truncate(quotable(text).len());
                }
                match (field_of(name).map(|field| field.kind()), value) {
                    (Some(Kind::Message(inner)), value) => prepare(&inner, value)?,
                    // The gateway of etcd does not pass on an empty end, which would mean a range without an end.
                    (Some(Kind::Bytes), value) if value == "" && name.starts_with("range") => {
                        *value = Value::Null
                    }
                    (Some(Kind::Bytes), Value::String(base64)) => {
                        base64.retain(|char| !matches!(char, '\r' | '\n'));
                        check_base64(base64)?;
                    }
                    _ => {}
                }
            }
            Ok(())
        }
        Value::Array(items) => items.iter_mut().try_for_each(|item| prepare(kind, item)),
        Value::String(text) => {
            text.truncate(quotable(text).len());
            Ok(())
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => Ok(()),
    }
}

/// Accepts the same base64 as etcd: with padding, and with the characters `+` and `/`.
fn check_base64(text: &str) -> Result<(), serde_json::Error> {
    const BASE64: GeneralPurpose = GeneralPurpose::new(
        &STANDARD,
        GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
    );
    let place = match BASE64.decode(text) {
        Ok(_) => return Ok(()),
        Err(DecodeError::InvalidByte(place, _) | DecodeError::InvalidLastSymbol { offset: place, .. }) => {
            place
        }
        // The last group of four characters is not complete.
        Err(DecodeError::InvalidLength(_) | DecodeError::InvalidPadding) => text.len() / 4 * 4,
    };
    let message = format!("illegal base64 data at input byte {place}");
    Err(serde_json::Error::custom(message))
}

/// The answer of a service is not a message of its type. This would be a bug.
#[derive(Debug)]
pub(super) struct Unreadable;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pb::etcdserverpb::{RangeResponse, ResponseHeader, ResponseOp, TxnResponse, response_op};
    use crate::pb::mvccpb::KeyValue;

    #[test]
    fn each_path_calls_a_method_that_exists() {
        assert_eq!(methods().len(), PATHS.len());
    }

    #[test]
    fn an_empty_end_of_a_range_is_left_out() {
        for name in ["range_end", "rangeEnd"] {
            let json = format!(r#"{{"key":"YQ==","{name}":""}}"#);
            assert_eq!(
                methods()["kv/range"].encode(json.as_bytes()).unwrap(),
                b"\x0a\x01a"
            );
        }
    }

    #[test]
    fn a_large_answer_has_the_same_json_as_if_it_were_decoded_whole() {
        let record = |size| KeyValue {
            key: "k".into(),
            value: vec![7; size].into(),
            version: 1,
            ..KeyValue::default()
        };
        let range = |count| RangeResponse {
            header: Some(ResponseHeader::default()),
            kvs: [0, ANSWER_SMALL_BYTES, 9].map(record).into(),
            more: false,
            count,
        };
        let responses = [0, 3].map(|count| ResponseOp {
            response: Some(response_op::Response::ResponseRange(range(count))),
        });
        let txn = TxnResponse {
            header: None,
            succeeded: true,
            responses: responses.into(),
        };
        let (kind, message) = (&methods()["kv/txn"].output, Bytes::from(txn.encode_to_vec()));
        let (mut whole, mut by_parts) = (Vec::new(), Vec::new());
        write_whole(kind, message.clone(), &mut whole).unwrap();
        write(kind, message, &mut by_parts).unwrap();
        let [whole, by_parts] = [whole, by_parts].map(|json| serde_json::from_slice::<Value>(&json).unwrap());
        assert!(whole == by_parts);
    }
}
