//! Applies the rules of [`concord_input`] to the value of a setting, before the setting parses it.

use concord_input::value::{Origin, clean};
use concord_input::{path, secret};

use super::raw::Raw;
use crate::configuration::config::SettingSource;

/// Returns whether a setting names a file, by the end of its name.
pub(super) fn is_file(key: &str) -> bool {
    let endings = ["_file", ".certificate", ".key", ".ca", "_ca"];
    endings.iter().any(|end| key.ends_with(end))
}

/// Returns the value that is meant, and a warning that continues the name of the setting.
pub(super) fn meant(key: &str, raw: Raw, place: &SettingSource) -> Result<(Raw, Option<String>), String> {
    let origin = match place {
        SettingSource::Environment(_) => Origin::Variable,
        SettingSource::File { .. } | SettingSource::Flag(_) | SettingSource::Code => Origin::Other,
    };
    let cleaned = |text: &String| clean(text, origin).to_owned();
    Ok(match raw {
        Raw::Text(text) if key == "peers.secret" => {
            let warning = odd_secret(&text, origin);
            (Raw::Text(text), warning)
        }
        Raw::Text(text) if key.ends_with("dir") || is_file(key) => {
            let resolved = path::resolve(&text, origin).map_err(|error| error.to_string())?;
            (Raw::Text(resolved.path), resolved.warning)
        }
        Raw::Text(text) => (Raw::Text(cleaned(&text)), None),
        Raw::List(items) => (Raw::List(items.iter().map(cleaned).collect()), None),
        Raw::Number(_) | Raw::Bool(_) | Raw::Other(_) => (raw, None),
    })
}

/// Returns a warning about a shared secret with a character that people do not see as part of it.
pub(super) fn odd_secret(text: &str, origin: Origin) -> Option<String> {
    let found = secret::oddity(text, origin)?;
    Some(format!(
        "has a secret that {found}. This counts as part of the secret, so a copy without it is another secret: \
         remove it if the secret is new, and else keep it in every copy"
    ))
}
