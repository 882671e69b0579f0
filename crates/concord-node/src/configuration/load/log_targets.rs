//! Keeps the filters of the log working that name a module by its released path. The target of a log line is the path of
//! its module, so it changes when the module moves.

/// For each crate, the released and the present path of each module that logs and has moved. The first match applies.
const MOVED: [(&str, &[(&str, &str)]); 3] = [
    (
        "concord_raft",
        &[
            ("adapter::history", "consensus::adapter::copy_detector"),
            ("adapter", "consensus::adapter"),
            ("backup", "backups::backup"),
            ("bootstrap::marks", "lifecycle::bootstrap::markers"),
            ("bootstrap", "lifecycle::bootstrap"),
            ("engine", "consensus::engine"),
            ("log::janitor", "storage::log::preallocator"),
            ("log", "storage::log"),
            ("membership::comeback", "lifecycle::membership::rejoin"),
            ("membership::review", "lifecycle::membership::reconcile"),
            ("membership::vote", "lifecycle::membership::candidacy"),
            (
                "membership::whereabouts",
                "lifecycle::membership::address_tracker",
            ),
            ("membership", "lifecycle::membership"),
            ("node::stand_down", "node::full_disk"),
            ("node::story", "node::transition_log"),
            ("node::upkeep", "node::background"),
            ("proposer", "consensus::proposer"),
            ("read", "consensus::read"),
            ("takeover", "consensus::fast_failover"),
        ],
    ),
    (
        "concord_node",
        &[
            ("archive::index::keeper", "backups::archive::index::updater"),
            ("archive", "backups::archive"),
            ("background", "lifecycle::background"),
            ("backup", "backups::backup"),
            ("bootstrap", "lifecycle::first_token"),
            ("budget", "memory::budget"),
            ("certificates", "configuration::certificates"),
            ("compose::life_cycle", "lifecycle::compose::start_rules"),
            ("compose", "lifecycle::compose"),
            ("inquiry", "observability::inquiry"),
            ("local", "lifecycle::local"),
            ("s3", "backups::s3"),
            ("service", "requests::service"),
            ("slow", "observability::slow_log"),
            ("telemetry", "observability::telemetry"),
            ("trace", "observability::trace"),
        ],
    ),
    (
        "concord_listener",
        &[
            ("files", "accept::file_limit"),
            ("listener", "accept::listener"),
            ("socket", "accept::socket"),
            ("tls", "accept::tls"),
        ],
    ),
];

/// Returns a directive with the present path, if it names a module that has moved.
pub(super) fn with_present_path(directive: &str) -> Option<String> {
    let (name, path) = directive.split_once("::")?;
    let (_, moved) = MOVED.iter().find(|(moved_in, _)| *moved_in == name)?;
    moved.iter().find_map(|(released, present)| {
        let rest = path.strip_prefix(released)?;
        (rest.is_empty() || rest.starts_with([':', '=', '['])).then(|| format!("{name}::{present}{rest}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_released_path_leads_to_the_module_that_has_moved() {
        for (released, present) in [
            (
                "concord_raft::log=debug",
                Some("concord_raft::storage::log=debug"),
            ),
            (
                "concord_raft::log::writer",
                Some("concord_raft::storage::log::writer"),
            ),
            (
                "concord_raft::log::janitor=off",
                Some("concord_raft::storage::log::preallocator=off"),
            ),
            ("concord_node::backups=debug", None),
            ("concord_net::tls=debug", None),
            ("warn", None),
        ] {
            assert_eq!(with_present_path(released).as_deref(), present);
        }
    }

    #[test]
    fn each_present_path_is_a_module() {
        let crates = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        for (name, moved) in MOVED {
            for (_, present) in moved {
                let file = format!("{}/src/{}.rs", name.replace('_', "-"), present.replace("::", "/"));
                assert!(crates.join(&file).is_file(), "{file}");
            }
        }
    }
}
