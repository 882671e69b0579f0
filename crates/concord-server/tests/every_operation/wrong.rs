//! Derives the largest wrong requests from a case: each has a long text in one place.

use serde_json::Value as Json;

use super::calls;
use super::cases::{Case, repeated};
use super::client::{Range, Request};
use super::store::Store;

/// Just within the limit of a request of etcd.
const BODY_TEXT_BYTES: usize = 1 << 20;
const TARGET_TEXT_BYTES: usize = 20_000;
/// Stands for the long text until a body is complete.
const LONG: &str = "LONG";

/// Returns the requests, each with the place of its long text.
pub(crate) fn requests<'a>(
    case: &'a Case,
    store: &'a Store,
) -> Box<dyn Iterator<Item = (String, Request)> + 'a> {
    // `Debug` writes six bytes for this character, which JSON needs not escape.
    let long = || "\u{7f}".repeat(BODY_TEXT_BYTES);
    if case.method == "call" {
        return Box::new(calls::committed(&case.target).take(2).flat_map(move |call| {
            texts_of(&call).into_iter().map(move |at| {
                // The length of the text, in groups of seven bits.
                let call = [
                    &call[..at],
                    &[0x80, 0x80, 0x40],
                    long().as_bytes(),
                    &call[at + 1 + usize::from(call[at])..],
                ]
                .concat();
                (format!("byte {at}"), Request::encoded(&call))
            })
        }));
    }
    if case.method == "RangeStream" {
        let (start, end) = (long().into(), "\0".into());
        return Box::new([("key".to_owned(), Request::RangeStream(Range { start, end }))].into_iter());
    }
    let body = store.filled(&repeated(&case.body, 1));
    let in_target = targets(&case.target).into_iter().map({
        let body = body.clone();
        move |target| {
            let request = Request::http(
                case,
                store,
                &target.replace(LONG, &"%7f".repeat(TARGET_TEXT_BYTES)),
                body.clone(),
            );
            (target, request)
        }
    });
    let in_body = bodies(&serde_json::from_str(&body).unwrap_or_else(|_| serde_json::json!({})));
    let in_body = in_body.into_iter().map(move |body| {
        let body = body.to_string();
        (
            format!("{body:.150}"),
            Request::http(case, store, &case.target, body.replace(LONG, &long())),
        )
    });
    Box::new(in_target.filter(|_| !case.is_etcd()).chain(in_body))
}

/// Returns the positions of the lengths of what look like texts in an encoded call.
fn texts_of(call: &[u8]) -> Vec<usize> {
    let is_text = |at: &usize| {
        let text = call.get(at + 1..=at + usize::from(call[*at]));
        (1..32).contains(&call[*at]) && text.is_some_and(|text| text.iter().all(u8::is_ascii_graphic))
    };
    (1..call.len()).filter(is_text).collect()
}

/// Returns the target with a long parameter, and with a long text for each segment of its path and each value.
fn targets(target: &str) -> Vec<String> {
    let mut all = vec![format!(
        "{target}{}{LONG}=1",
        if target.contains('?') { '&' } else { '?' }
    )];
    for (at, _) in target.match_indices(['/', '=']) {
        let (start, rest) = target.split_at(at + 1);
        all.push(
            [
                start,
                LONG,
                &rest[rest.find(['/', '?', '&']).unwrap_or(rest.len())..],
            ]
            .concat(),
        );
    }
    all
}

/// Returns a document with a long name for a further field, and with a long string in place of each part.
fn bodies(json: &Json) -> Vec<Json> {
    let mut all = Vec::new();
    let mut vary = |part: &Json, set: &dyn Fn(&mut Json, Json)| {
        for varied in bodies(part).into_iter().chain([LONG.into()]) {
            let mut whole = json.clone();
            set(&mut whole, varied);
            all.push(whole);
        }
    };
    match json {
        Json::Object(fields) => {
            for (name, part) in fields {
                vary(part, &|whole, varied| whole[name] = varied);
            }
            let mut whole = json.clone();
            whole[LONG] = 1.into();
            all.push(whole);
        }
        Json::Array(items) => {
            for (at, part) in items.iter().enumerate() {
                vary(part, &|whole, varied| whole[at] = varied);
            }
        }
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {}
    }
    all
}
