//! Finds all obstacles of a move from etcd, and changes nothing: `--check`, and the first step of every adoption.

mod peers;
mod source;

use std::path::Path;

use concord_core::memory::{MemoryPlan, node_memory_bytes};
use concord_etcd::adopt::{self, Source, Survey};
use concord_kv::Config;
use concord_kv::interface::store_capacity;
use concord_raft::limits::VOTERS_MAX;
use concord_raft::os::{OsDisk, usable_memory_bytes};
use concord_raft::ports::Disk as _;

use super::flags::Flags;
use super::{Plan, obstacles, refused, translate};
use crate::args::Output;
use crate::error::CliError;
use crate::output::Out;

const MIB: u64 = 1 << 20;
/// The memory of an adoption without data.
const BASE_BYTES: u64 = 32 * MIB;

/// The result of a check. Each obstacle has its remedy.
#[derive(Debug, Default)]
struct Findings {
    obstacles: Vec<String>,
    warnings: Vec<String>,
}

/// What this machine and these flags allow. `None`: unknown, or no limit.
#[derive(Clone, Copy, Debug, Default)]
struct Limits {
    store_bytes: Option<u64>,
    memory_bytes: Option<u64>,
    disk_bytes: Option<u64>,
}

impl Limits {
    /// Returns the limits that the settings state.
    const fn of(config: &Config) -> Self {
        Self {
            store_bytes: config.store_bytes_max,
            memory_bytes: config.memory_bytes,
            disk_bytes: None,
        }
    }
}

/// Returns the data of etcd that the flags name.
pub(super) fn source<'a>(flags: &'a Flags, data_dir: &'a Path) -> Source<'a> {
    Source {
        data_dir,
        wal_dir: flags.text("wal-dir").map(Path::new),
        force_new_cluster: flags.is_on("force-new-cluster"),
    }
}

/// Prints the findings of `--check`. Fails if there is an obstacle.
pub(super) fn run(flags: &Flags, variables: Vec<(String, String)>) -> Result<(), CliError> {
    let (mut found, mut out) = (Findings::of_flags(flags), Out::new(Output::Table));
    let mut checks_source = false;
    let settings = match Plan::new(flags, variables) {
        Ok(plan) => {
            found.warnings.extend(plan.notes);
            let peers = plan.loaded.values.node.peers.as_ref();
            checks_source = peers.is_some_and(|peers| peers.tls_rules.check_source);
            Limits::of(&plan.loaded.values.node)
        }
        Err(error) => {
            // Otherwise it repeats an obstacle of the flags.
            if found.obstacles.is_empty() {
                found.obstacles.push(error.to_string());
            }
            let store_bytes = translate::quota(flags).map(translate::store_limit);
            Limits {
                store_bytes,
                ..Limits::default()
            }
        }
    };
    let by_name = format!("{}.etcd", flags.text("name").unwrap_or("default"));
    let data_dir = Path::new(flags.text("data-dir").unwrap_or(&by_name));
    match adopt::survey(data_dir) {
        Ok(Some(survey)) => {
            out.line(summary(&survey, data_dir))?;
            found.add_data(flags, &survey, data_dir, settings);
            found.add_rest(flags, &survey, data_dir);
            if checks_source && survey.members.len() > 1 && !flags.is_on("force-new-cluster") {
                found.add_sources(flags, &survey.members);
            }
        }
        Ok(None) if super::has_identity(data_dir) => out.line(format!("{} has data of Concord already", data_dir.display()))?,
        Ok(None) => found.obstacles.push(format!(
            "{} has no data of etcd, so the member would start empty: use the flags, variables and working directory of etcd",
            data_dir.display()
        )),
        Err(error) => found.obstacles.push(error.to_string()),
    }
    for (kind, texts) in [("warning", &found.warnings), ("obstacle", &found.obstacles)] {
        texts
            .iter()
            .try_for_each(|text| out.line(format!("{kind}: {text}")))?;
    }
    if found.obstacles.is_empty() {
        out.line("found no obstacle on this member")?;
        return out.flush();
    }
    out.flush()?;
    Err(refused(format!(
        "this member cannot move yet; obstacles: {}",
        found.obstacles.len()
    )))
}

/// Fails with all obstacles if the data directory has data of etcd that must not be adopted now.
pub(super) fn before_adoption(flags: &Flags, config: &Config) -> Result<(), CliError> {
    let Some(survey) = adopt::survey(&config.data_dir).map_err(|error| refused(error.to_string()))? else {
        return Ok(());
    };
    let mut found = Findings::of_flags(flags);
    found.add_data(flags, &survey, &config.data_dir, Limits::of(config));
    if survey.is_running {
        found
            .obstacles
            .push("another process has locked the database: stop etcd first".to_owned());
    } else if survey.members.len() > 1 && !flags.is_on("force-new-cluster") {
        found
            .obstacles
            .extend(peers::still_running(flags, &survey.members));
    }
    for warning in &found.warnings {
        tracing::warn!("{warning}");
    }
    if found.obstacles.is_empty() {
        return Ok(());
    }
    let numbered: Vec<String> = (1..)
        .zip(&found.obstacles)
        .map(|(number, text)| format!("({number}) {text}"))
        .collect();
    Err(refused(format!(
        "cannot take over {}, which is unchanged: {}",
        config.data_dir.display(),
        numbered.join("; ")
    )))
}

fn summary(survey: &Survey, data_dir: &Path) -> String {
    format!(
        "{}: {} etcd, format {}; members: {}, keys: {}, data: {} MiB, history: {} MiB",
        data_dir.display(),
        if survey.is_running { "running" } else { "stopped" },
        if survey.release.is_empty() {
            "unknown"
        } else {
            &survey.release
        },
        survey.members.len(),
        survey.keys,
        survey.data_bytes.div_ceil(MIB),
        survey.history_bytes.div_ceil(MIB)
    )
}

impl Findings {
    fn of_flags(flags: &Flags) -> Self {
        Self {
            obstacles: obstacles::all(flags),
            warnings: obstacles::cautions(flags),
        }
    }

    fn add_data(&mut self, flags: &Flags, survey: &Survey, data_dir: &Path, settings: Limits) {
        self.obstacles.extend_from_slice(&survey.obstacles);
        if survey.members.len() > 1
            && let Some(reason) = obstacles::with_unlisted_peers(flags)
        {
            self.warnings.retain(|warning| *warning != reason);
            self.obstacles.push(reason);
        }
        let voters = survey.members.iter().filter(|member| !member.is_learner).count();
        if voters > VOTERS_MAX && !flags.is_on("force-new-cluster") {
            self.obstacles.push(format!(
                "the cluster has {voters} voters, and the limit is {VOTERS_MAX}: remove some with etcd"
            ));
        }
        if let Err(error) = crate::os::check_writable(data_dir) {
            self.obstacles.push(format!(
                "cannot write {}: {error}: run as the user of etcd",
                data_dir.display()
            ));
        }
        let limits = Limits {
            memory_bytes: node_memory_bytes(settings.memory_bytes, usable_memory_bytes()),
            disk_bytes: OsDisk.free_bytes(data_dir),
            ..settings
        };
        self.add_sizes(survey, limits);
    }

    fn add_sizes(&mut self, survey: &Survey, limits: Limits) {
        let (data, capacity) = (survey.data_bytes, limits.memory_bytes.map(store_capacity));
        // After a restore, no etcd is left to delete keys in. A full store still serves reads and deletes.
        let full = if survey.is_restored {
            &mut self.warnings
        } else {
            &mut self.obstacles
        };
        let rejects = format!(
            "the store would be full, and reject new keys: the data counts as {} MiB",
            data.div_ceil(MIB)
        );
        if let Some(limit) = limits.store_bytes.filter(|limit| data >= *limit) {
            full.push(format!(
                "{rejects}, and the quota allows {} MiB. Set --quota-backend-bytes={data}, or delete keys",
                limit / MIB
            ));
        }
        if let Some(limit) = capacity.filter(|limit| data >= *limit) {
            let enough = (1..)
                .map(|steps| steps * 64)
                .find(|mib| store_capacity(mib * MIB) / 5 * 4 > data);
            full.push(format!(
                "{rejects}, and the memory allows {} MiB. Give each member {} MiB of memory, or delete keys",
                limit / MIB,
                enough.unwrap_or_default()
            ));
        }
        // Under the default limit, history takes only what lets the store fit twice.
        let set = limits
            .store_bytes
            .filter(|set| capacity.is_none_or(|capacity| *set <= capacity));
        let limit = set.or(capacity.map(MemoryPlan::copyable_of));
        let data_fits = capacity.into_iter().chain(set).all(|limit| data < limit);
        if let Some(limit) = limit.filter(|limit| data_fits && data + survey.history_bytes > *limit) {
            self.warnings.push(format!(
                "data and history exceed {} MiB, so Concord compacts the oldest history",
                limit / MIB
            ));
        }
        // A follower has its own snapshot while it receives that of the leader.
        for (what, needed, has) in [
            ("memory", survey.memory_bytes + BASE_BYTES, limits.memory_bytes),
            ("free disk space", survey.disk_bytes * 2, limits.disk_bytes),
        ] {
            match has {
                Some(has) if has < needed => self.obstacles.push(format!(
                    "the adoption needs {} MiB of {what}, and has {} MiB: add some, or compact the history with etcd",
                    needed.div_ceil(MIB),
                    has / MIB
                )),
                Some(_) => {}
                None => self.warnings.push(format!("the {what} is unknown, and was not checked")),
            }
        }
    }

    /// Checks the other members of a running etcd, or the log of a stopped one.
    fn add_rest(&mut self, flags: &Flags, survey: &Survey, data_dir: &Path) {
        if !survey.is_running && self.obstacles.is_empty() {
            match adopt::dry_run(&source(flags, data_dir)) {
                Ok(warnings) => self.warnings.extend(warnings),
                Err(error) => self.obstacles.push(error.to_string()),
            }
            return;
        }
        self.warnings.push(
            "the log of etcd was not read: the adoption verifies it before it changes anything".to_owned(),
        );
        if survey.is_running && survey.members.len() > 1 {
            match peers::silent_voters(flags, &survey.members) {
                Some(silent) => self.obstacles.extend(silent),
                None => self
                    .warnings
                    .push("cannot ask the other members: run `etcdctl endpoint health --cluster`".to_owned()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_size_that_does_not_fit_is_named_with_its_remedy() {
        let judge = |is_restored, [store, memory, disk]: [u64; 3]| {
            let (mut survey, mut found) = (Survey::default(), Findings::default());
            (survey.data_bytes, survey.history_bytes) = (160 * MIB, 400 * MIB);
            (survey.memory_bytes, survey.disk_bytes, survey.is_restored) =
                (400 * MIB, 100 * MIB, is_restored);
            let [store_bytes, memory_bytes, disk_bytes] = [store, memory, disk].map(|mib| Some(mib * MIB));
            found.add_sizes(
                &survey,
                Limits {
                    store_bytes,
                    memory_bytes,
                    disk_bytes,
                },
            );
            found
        };
        let all = judge(false, [128, 256, 150]).obstacles;
        let remedies = [
            "--quota-backend-bytes=",
            "member 576 MiB",
            "432 MiB of memory",
            "200 MiB of free disk",
        ];
        assert!(
            all.len() == 4
                && all
                    .iter()
                    .zip(remedies)
                    .all(|(text, remedy)| text.contains(remedy)),
            "{all:?}"
        );
        for (is_restored, limits, warnings) in [
            (false, [999, 4_096, 200], 0),
            (false, [999, 768, 200], 1),
            (true, [128, 512, 200], 1),
        ] {
            let found = judge(is_restored, limits);
            assert!(
                found.obstacles.is_empty() && found.warnings.len() == warnings,
                "{found:?}"
            );
        }
    }
}
