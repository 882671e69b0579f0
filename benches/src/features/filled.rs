//! What the driver knows once it has filled a store. `benches/python/features/in_rust.py` sends it as one line of JSON.

use std::time::{Duration, SystemTime};

use serde_json::Value;

use crate::writers::Failure;

pub(super) struct Filled {
    /// The newest machine version that the node supports.
    pub(super) machine: u64,
    /// Empty for a node of this process.
    pub(super) root_token: String,
    /// Only a lived-in store has one.
    pub(super) limited_token: Option<String>,
    pub(super) tenant_token: String,
    /// The name of the only backup.
    pub(super) backup: String,
    /// The key `app/audited` was written between these times.
    pub(super) audited_from: SystemTime,
    pub(super) audited_upto: SystemTime,
}

impl Filled {
    pub(super) fn parse(line: &str) -> Result<Self, Failure> {
        let facts: Value = serde_json::from_str(line)?;
        let lacks = |path: &str| format!("the facts of the fill lack {path}");
        let number = |path: &str| {
            facts
                .pointer(path)
                .and_then(Value::as_u64)
                .ok_or_else(|| lacks(path))
        };
        let text = |path: &str| {
            let found = facts.pointer(path).and_then(Value::as_str);
            found.map(str::to_owned).ok_or_else(|| lacks(path))
        };
        let time = |path: &str| number(path).map(|ms| SystemTime::UNIX_EPOCH + Duration::from_millis(ms));
        Ok(Self {
            machine: number("/machine")?,
            root_token: text("/root_token")?,
            limited_token: text("/limited_token").ok(),
            tenant_token: text("/tenant_token")?,
            backup: text("/backup")?,
            audited_from: time("/audited_ms/0")?,
            audited_upto: time("/audited_ms/1")?,
        })
    }
}
