//! Reads single settings of a node. The others are left alone, because they may name files that exist only on the node.

use std::io;
use std::path::Path;

use concord_core::ids::NodeId;
use concord_input::text::TextFile;
use concord_input::value::{Origin, clean};
use concord_kv::config::ConfigError;

use crate::error::CliError;

const NODE_ID: &str = "node_id";

/// Returns the settings in a file.
pub(super) fn read(config: &Path) -> io::Result<toml::Table> {
    // The whole error would quote the line, which can have a secret.
    toml::from_str(&TextFile::read(config)?.text).map_err(|error| io::Error::other(error.message()))
}

/// Returns the id that a node would have with this file and the current environment.
pub(super) fn node_id(config: Option<&Path>) -> Result<Option<NodeId>, CliError> {
    let variable = std::env::var("CONCORD_NODE_ID").unwrap_or_default();
    let written = match (clean(&variable, Origin::Variable), config) {
        ("", None) => return Ok(None),
        ("", Some(config)) => {
            let unread =
                |error| CliError::io(format!("cannot read node_id from {}", config.display()), error);
            match read(config).map_err(unread)?.remove(NODE_ID) {
                None => return Ok(None),
                Some(toml::Value::String(text)) => text,
                Some(other) => other.as_integer().unwrap_or_default().to_string(),
            }
        }
        (text, _) => text.to_owned(),
    };
    let id = written.trim().parse().ok().filter(|id| *id > 0);
    let invalid = || ConfigError::invalid(NODE_ID, "must be a number of 1 or more");
    Ok(Some(NodeId::new(id.ok_or_else(invalid)?)))
}
