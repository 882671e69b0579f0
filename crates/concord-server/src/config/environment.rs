//! Decides which `CONCORD_*` variables are settings.

pub(super) use concord_input::variable::PREFIX;
use concord_input::variable::is_foreign;

use super::settings;

/// Variables that the command line reads itself.
const CLIENT: [&str; 12] = [
    "CONFIG",
    "ENDPOINTS",
    "TOKEN",
    "CONTEXT",
    "CONTEXTS",
    "OUTPUT",
    "TIMEOUT",
    "ROOT_TOKEN",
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
    /// A variable of another program.
    Foreign,
    /// A variable that looks like a setting but is not one.
    Unknown,
}

/// Returns the variable of a setting: `http.listen` is `CONCORD_HTTP_LISTEN`.
pub(super) fn name_of(key: &str) -> String {
    format!("{PREFIX}{}", key.replace('.', "_").to_ascii_uppercase())
}

pub(super) fn classify(name: &str, value: &str) -> Variable {
    let Some(rest) = name.strip_prefix(PREFIX) else {
        return Variable::Foreign;
    };
    if let Some(setting) = settings::all()
        .iter()
        .find(|setting| name_of(setting.key) == name)
    {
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
    use super::super::Loader;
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

    #[test]
    fn an_empty_variable_is_not_set() {
        let empty = ["CONCORD_PEERS_JOIN", "CONCORD_NODE_ID", "CONCORD_ROOT_TOKEN"];
        let variables = empty.map(|name| (name.to_owned(), String::new()));
        let loaded = Loader::new().environment(variables).load().unwrap();
        assert_eq!(loaded.place("node_id"), None);
        assert_eq!(loaded.config.node_id, None);
    }
}
