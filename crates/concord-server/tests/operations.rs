//! Lists the operations of all interfaces, for the tables that need a case for each.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "tests fail by panicking"
)]

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value as Json;

/// A test of the handle keeps this list of calls complete.
const CALLS: &str = include_str!("../../concord-handle/src/concord/call/released.txt");

/// Returns the name and the committed bytes of each remote call.
pub(crate) fn calls() -> impl Iterator<Item = (&'static str, Vec<u8>)> {
    CALLS
        .lines()
        .zip(CALLS.lines().skip(1))
        .filter_map(|(line, meaning)| {
            let hex = line.strip_prefix("call ")?.split(' ').next()?;
            let name = meaning
                .split(' ')
                .find(|word| word.starts_with(char::is_lowercase))?;
            let byte = |digits| u8::from_str_radix(str::from_utf8(digits).unwrap(), 16).unwrap();
            Some((name, hex.as_bytes().chunks(2).map(byte).collect()))
        })
}

/// Returns all remote calls, routes of HTTP and methods of etcd.
pub(crate) fn operations() -> BTreeSet<String> {
    let mut all: BTreeSet<String> = calls().map(|(name, _)| format!("call {name}")).collect();
    let document: Json = serde_json::from_str(&concord_http::openapi_json().unwrap()).unwrap();
    for (path, methods) in document["paths"].as_object().unwrap() {
        let path = path.trim_start_matches("/api/v1/");
        all.extend(
            methods
                .as_object()
                .unwrap()
                .keys()
                .map(|method| format!("{method} {path}")),
        );
    }
    for file in fs::read_dir("../concord-etcd/proto").unwrap() {
        let text = fs::read_to_string(file.unwrap().path()).unwrap();
        let methods = text
            .lines()
            .filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());
        all.extend(methods.map(str::to_owned));
    }
    all
}
