//! Recognizes variables that have the prefix of Concord's settings, but that other programs set.

/// The prefix of the variables of all settings.
pub const PREFIX: &str = "CONCORD_";

/// Variables that `concord lock` and `concord election campaign` set for the commands that they run.
const HELD: [&str; 2] = ["LOCK_", "ELECTION_"];
const HELD_FACTS: [&str; 4] = ["NAME", "KEY", "TOKEN", "LEASE"];

/// Returns whether a variable is no setting: it lacks the prefix, describes a held lock, or comes from Kubernetes.
pub fn is_foreign(name: &str, value: &str) -> bool {
    name.strip_prefix(PREFIX)
        .is_none_or(|rest| is_of_holder(rest) || is_service_link(rest, value))
}

fn is_of_holder(rest: &str) -> bool {
    HELD.iter().any(|held| {
        rest.strip_prefix(held)
            .is_some_and(|fact| HELD_FACTS.contains(&fact))
    })
}

/// Whether this is a variable that Kubernetes sets in every pod for a service called `concord` or `concord-...`. Such
/// variables have the same prefix as settings (`CONCORD_SERVICE_HOST`, `CONCORD_PORT_4000_TCP_ADDR`). The value of
/// `..._PORT` is a URL there, which distinguishes it from an unknown setting.
fn is_service_link(rest: &str, value: &str) -> bool {
    let is_protocol = |part: &str| matches!(part, "TCP" | "UDP" | "SCTP");
    rest.ends_with("SERVICE_HOST")
        || rest.ends_with("SERVICE_PORT")
        || rest.contains("SERVICE_PORT_")
        || (rest.ends_with("PORT") && value.contains("://"))
        || (rest.split('_').any(|part| part == "PORT") && rest.split('_').any(is_protocol))
}
