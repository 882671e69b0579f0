//! A client over HTTP that stores a list, and reads it again and again.

use serde_json::{Value, json};

use super::VALUE_BYTES;
use super::call::call;
use crate::load::wire::Wire;

/// The records of a scan or a bulk get.
const RECORDS: usize = 100;
/// Longer than a count, so that no instance needs a renewal.
const TTL_SECONDS: u64 = 600;

/// What is read.
#[derive(Clone, Copy, Debug)]
pub(super) enum List {
    /// A scan of texts.
    Texts,
    /// A scan of documents.
    Documents,
    /// A bulk get of texts.
    Bulk,
    /// A lookup of a service with so many instances.
    Instances(usize),
}

/// The only client of a node.
#[derive(Debug)]
pub(super) struct Reader {
    wire: Wire,
    list: List,
}

impl Reader {
    /// Stores the list at this `host:port`.
    pub(super) async fn start(endpoint: &str, list: List) -> Result<Self, String> {
        let mut wire = Wire::new(endpoint);
        match list {
            List::Texts | List::Bulk => store(&mut wire, |_| json!("x".repeat(VALUE_BYTES))).await?,
            List::Documents => store(&mut wire, document).await?,
            List::Instances(count) => register(&mut wire, count).await?,
        }
        Ok(Self { wire, list })
    }

    /// Reads the list so many times, and checks that it has its last item.
    pub(super) async fn run(&mut self, reads: u64) -> Result<(), String> {
        let keys = json!({ "keys": (0..RECORDS).map(key).collect::<Vec<_>>() });
        let (method, path, body, last) = match self.list {
            List::Texts | List::Documents => {
                ("GET", "kv?prefix=row:", None, format!("items/{}", RECORDS - 1))
            }
            List::Bulk => (
                "POST",
                "kv/bulk/get",
                Some(&keys),
                format!("results/{}", key(RECORDS - 1)),
            ),
            List::Instances(count) => ("GET", "services/web", None, format!("instances/{}", count - 1)),
        };
        for _ in 0..reads {
            let answer = call(&mut self.wire, method, path, body).await?;
            if answer.pointer(&format!("/data/{last}/value")).is_none() {
                return Err(format!("{path}: wrong answer: no {last}"));
            }
        }
        Ok(())
    }
}

fn key(number: usize) -> String {
    format!("row:{number:08}")
}

fn document(number: usize) -> Value {
    json!({
        "name": format!("user {number}"),
        "email": format!("user{number}@example.com"),
        "age": number,
        "active": true,
        "tags": ["a", "b"],
    })
}

async fn store(wire: &mut Wire, value: fn(usize) -> Value) -> Result<(), String> {
    let items = (0..RECORDS).map(|number| json!({ "key": key(number), "value": value(number) }));
    let body = json!({ "operations": items.collect::<Vec<_>>() });
    call(wire, "POST", "kv/bulk", Some(&body)).await.map(drop)
}

async fn register(wire: &mut Wire, count: usize) -> Result<(), String> {
    for number in 0..count {
        let body = json!({ "value": format!("10.0.0.{number}:8080"), "ttl": TTL_SECONDS });
        call(
            wire,
            "PUT",
            &format!("services/web/instances/host-{number}"),
            Some(&body),
        )
        .await?;
    }
    Ok(())
}
