//! Limits the number of connections to what the open file limit of the process allows.

use concord_kv::limits::HTTP_CONNECTIONS_MAX;
use concord_raft::os;

/// The number of open files that the listeners leave to the log, snapshots, backups, other nodes and the embedding
/// program.
const OTHERS: usize = 256;

/// Returns the configured number of connections, or a smaller one that fits the open file limit. `listeners` share the
/// files. `name` is the interface of this one.
pub(crate) fn connections_max(configured: usize, listeners: usize, name: &str) -> usize {
    let Some(files) = os::open_files_max() else {
        return configured;
    };
    let files = usize::try_from(files).unwrap_or(usize::MAX);
    let fitting = fitting(configured, files, listeners);
    if fitting < configured {
        let serving = match listeners {
            0 | 1 => "it serves".to_owned(),
            _ => format!("its {name} listener serves"),
        };
        let lowered = format!(
            "http.connections_max is {configured}, but this process can open only {files} files: {serving} \
             {fitting} connections at a time, others wait. Raise the limit (ulimit -n, LimitNOFILE)"
        );
        match needs_warning(configured, fitting, listeners) {
            true => tracing::warn!("{lowered}"),
            false => tracing::info!("{lowered}"),
        }
    }
    fitting
}

/// Returns the number that fits. If the limit is very low, this is half of it.
fn fitting(configured: usize, files: usize, listeners: usize) -> usize {
    let left = files.saturating_sub(OTHERS).max(files / 2) / listeners.max(1);
    configured.min(left).max(1)
}

/// Returns whether a lower number is worth a warning. The default is enough if all listeners together can serve it. A
/// limit that was set applies to each listener.
const fn needs_warning(configured: usize, fitting: usize, listeners: usize) -> bool {
    configured != HTTP_CONNECTIONS_MAX || fitting.saturating_mul(listeners) < configured
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_files_to_the_rest_of_the_node() {
        for (configured, files, listeners, taken) in [
            (10_000, 1_024, 1, 768),
            (10_000, 1_024, 2, 384),
            (10_000, 256, 1, 128),
            (10_000, 20_000, 1, 10_000),
            (100, 1_024, 1, 100),
            (10, 0, 1, 1),
        ] {
            let fitting = fitting(configured, files, listeners);
            assert_eq!(fitting, taken, "{configured} of {files}");
        }
    }

    #[test]
    fn listeners_share_the_default_limit_without_a_warning() {
        for (configured, files, listeners, warns) in [
            (HTTP_CONNECTIONS_MAX, 20_000, 2, false),
            (HTTP_CONNECTIONS_MAX, 4_096, 1, true),
            (HTTP_CONNECTIONS_MAX, 4_096, 2, true),
            (12_000, 20_000, 2, true),
        ] {
            let fitting = fitting(configured, files, listeners);
            assert!(fitting < configured, "{configured} of {files}");
            let warned = needs_warning(configured, fitting, listeners);
            assert_eq!(warned, warns, "{configured} of {files} for {listeners}");
        }
    }
}
