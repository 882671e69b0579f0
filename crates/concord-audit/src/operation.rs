//! The names of operations. Each operation has a main name, [`Action::name`], which is the one in the audit log. Some
//! have a second name for everything that counts or measures requests.

use concord_auth::Action;

/// The operation in the lines of callers without a valid token.
pub(super) const TURNED_AWAY: &str = "authenticate";

/// The fact in the lines of a watch after its opening, and its values.
pub(super) const WATCH_STATE: &str = "watch";
pub(super) const WATCH_OPEN: &str = "open";
pub(super) const WATCH_CLOSED: &str = "closed";

/// Returns whether this is the main name of a read.
pub(super) fn is_read(operation: &str) -> bool {
    let is_it = |action: &Action| matches!(action, Action::Read(_)) && action.name() == operation;
    Action::ALL.iter().any(is_it)
}

/// Returns whether `name` is the main or the second name of the operation with this main name.
pub(crate) fn is_named(operation: &str, name: &str) -> bool {
    let is_second = |action: &Action| action.metric_name() == name && action.name() == operation;
    operation == name || Action::ALL.iter().any(is_second)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn no_name_belongs_to_two_operations() {
        let mut owners = BTreeMap::new();
        for action in Action::ALL {
            for name in [action.name(), action.metric_name()] {
                assert_eq!(*owners.entry(name).or_insert(action), action, "{name}");
                assert!(is_named(action.name(), name), "{name}");
            }
        }
        assert!(!is_named("create_index", "index_drop"));
    }
}
