//! Decides which `CONCORD_*` variables are settings.

use concord_input::variable::{PREFIX, is_foreign};

use super::table;

/// The variable with the first token. It is not a setting, so it cannot come from a file or a flag.
pub(super) const ROOT_TOKEN: &str = "CONCORD_ROOT_TOKEN";
pub(super) const AWS_KEY_ID: &str = "AWS_ACCESS_KEY_ID";
pub(super) const AWS_KEY: &str = "AWS_SECRET_ACCESS_KEY";
pub(super) const AWS_SESSION_TOKEN: &str = "AWS_SESSION_TOKEN";
pub(super) const AWS_REGIONS: [&str; 2] = ["AWS_REGION", "AWS_DEFAULT_REGION"];

/// The variables that a node reads besides its settings: the first token, and the standard variables of S3 tools.
pub(super) const CREDENTIALS: [&str; 6] = [
    ROOT_TOKEN,
    AWS_KEY_ID,
    AWS_KEY,
    AWS_SESSION_TOKEN,
    AWS_REGIONS[0],
    AWS_REGIONS[1],
];

/// Variables that clients read themselves.
const CLIENT: [&str; 14] = [
    "CONFIG",
    "ENDPOINTS",
    "TOKEN",
    "TOKEN_FILE",
    "USER",
    "PASSWORD",
    "CONTEXT",
    "CONTEXTS",
    "OUTPUT",
    "TIMEOUT",
    "COLOR",
    "CA_CERT",
    "CLIENT_CERT",
    "CLIENT_KEY",
];

/// The meaning of a variable for the configuration.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Variable {
    /// The variable of this setting.
    Setting(&'static str),
    /// One of [`CREDENTIALS`].
    Credential,
    /// A variable of another program.
    Foreign,
    /// A variable that looks like a setting but is not one.
    Unknown,
}

/// Returns the variable of a setting: `http.listen` is `CONCORD_HTTP_LISTEN`.
pub fn variable_of(key: &str) -> String {
    format!("{PREFIX}{}", key.replace('.', "_").to_ascii_uppercase())
}

pub(super) fn classify(name: &str, value: &str) -> Variable {
    if CREDENTIALS.contains(&name) {
        return Variable::Credential;
    }
    let Some(rest) = name.strip_prefix(PREFIX) else {
        return Variable::Foreign;
    };
    if let Some(setting) = table::all().find(|setting| variable_of(setting.key) == name) {
        return Variable::Setting(setting.key);
    }
    if CLIENT.contains(&rest) || is_foreign(name, value) {
        Variable::Foreign
    } else {
        Variable::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_of_a_lock_or_an_election_are_no_settings() {
        for held in ["LOCK_", "ELECTION_"] {
            for fact in ["NAME", "KEY", "TOKEN", "LEASE"] {
                let name = format!("{PREFIX}{held}{fact}");
                assert_eq!(classify(&name, "x"), Variable::Foreign, "{name}");
            }
        }
        assert_eq!(classify("CONCORD_LOCK_KEYS", "x"), Variable::Unknown);
    }
}
