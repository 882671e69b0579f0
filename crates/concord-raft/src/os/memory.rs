//! How much memory this process may use. Only Linux reports limits below the memory of the machine.

use std::path::{Path, PathBuf};

/// Returns the memory that this process may use, in bytes: the smallest of the machine's memory, the limits of the
/// process's cgroups, `RLIMIT_DATA` and `RLIMIT_AS`. `None`: the system reports none of them.
///
/// Reads a few small files of the kernel at each call, so the result follows a limit that is changed later.
pub fn usable_memory_bytes() -> Option<u64> {
    if !cfg!(any(target_os = "linux", target_os = "android")) {
        return machine_bytes();
    }
    usable(machine_bytes, |path| {
        std::fs::read_to_string(path).unwrap_or_default()
    })
}

/// Returns the memory of the machine. A sandbox can hide `/proc/meminfo`, as `ProcSubset=pid` of systemd does.
#[cfg(target_os = "linux")]
fn machine_bytes() -> Option<u64> {
    let system = rustix::system::sysinfo();
    u64::try_from(u128::from(system.totalram) * u128::from(system.mem_unit)).ok()
}

#[cfg(any(windows, target_os = "macos"))]
fn machine_bytes() -> Option<u64> {
    static BYTES: std::sync::OnceLock<Option<u64>> = std::sync::OnceLock::new();
    *BYTES.get_or_init(|| {
        let mut system = sysinfo::System::new().ok()?;
        system.refresh_memory_specifics(sysinfo::MemoryRefreshKind::nothing().with_ram());
        Some(system.total_memory()).filter(|bytes| *bytes > 0)
    })
}

#[cfg(not(any(windows, target_os = "linux", target_os = "macos")))]
fn machine_bytes() -> Option<u64> {
    None
}

/// `read` returns the text of a file, or an empty one if the file does not exist.
fn usable(machine: impl FnOnce() -> Option<u64>, read: impl Fn(&Path) -> String) -> Option<u64> {
    let text = |path: &str| read(Path::new(path));
    // The file comes first, because some containers show their own limit in it.
    let shown = number_after(&text("/proc/meminfo"), "MemTotal:").and_then(|kib| kib.checked_mul(1_024));
    let limits = text("/proc/self/limits");
    let rlimits = ["Max data size", "Max address space"].map(|name| number_after(&limits, name));
    let files = cgroup_files(&text("/proc/self/cgroup"), &text("/proc/self/mountinfo"));
    // A cgroup without a limit has the word `max`, or a number near 2^63.
    let cgroups = files.iter().map(|file| {
        let text = read(file);
        // In version 1, this line also has the limits of ancestors that a container cannot see, as on ECS.
        number_after(&text, "hierarchical_memory_limit ").or_else(|| text.trim().parse().ok())
    });
    rlimits
        .into_iter()
        .chain([shown.or_else(machine)])
        .chain(cgroups)
        .flatten()
        .min()
}

/// Returns the files with the memory limits of the process's cgroups and of their visible ancestors.
fn cgroup_files(cgroups: &str, mounts: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for line in cgroups.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(group)) = (fields.next(), fields.next()) else {
            continue;
        };
        let (system, names): (_, &[&str]) = match controllers {
            // Above `memory.high`, the kernel slows a process down until it is useless.
            "" => ("cgroup2", &["memory.max", "memory.high"]),
            _ if has_memory(controllers) => ("cgroup", &["memory.limit_in_bytes", "memory.stat"]),
            _ => continue,
        };
        for (root, mount_point) in mounts.lines().filter_map(|line| mount(line, system)) {
            // In a container, the mount shows only the container's own cgroup.
            let below = Path::new(group).strip_prefix(root).unwrap_or(Path::new(""));
            for directory in below.ancestors() {
                let directory = Path::new(mount_point).join(directory);
                files.extend(names.iter().map(|name| directory.join(name)));
            }
        }
    }
    files
}

/// Returns the root and the mount point in a line of `mountinfo`, if it mounts memory cgroups of this file system.
fn mount<'a>(line: &'a str, system: &str) -> Option<(&'a str, &'a str)> {
    let (place, source) = line.split_once(" - ")?;
    let (mut place, mut source) = (place.split(' ').skip(3), source.split(' '));
    let is_wanted = source.next()? == system && (system == "cgroup2" || has_memory(source.nth(1)?));
    is_wanted.then_some((place.next()?, place.next()?))
}

fn has_memory(controllers: &str) -> bool {
    controllers.split(',').any(|name| name == "memory")
}

/// Returns the first number on the line that starts with `name`.
fn number_after(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: (&str, &str) = ("/proc/meminfo", "MemTotal:  8 kB\nMemFree: 1 kB\n");

    fn usable_with(files: &[(&str, &str)]) -> Option<u64> {
        usable(
            || None,
            |path| {
                let file = files.iter().find(|(name, _)| Path::new(name) == path);
                file.map(|(_, text)| (*text).to_owned()).unwrap_or_default()
            },
        )
    }

    #[test]
    fn the_smallest_of_machine_and_rlimits_counts() {
        assert_eq!(usable_with(&[]), None);
        assert_eq!(usable_with(&[MACHINE]), Some(8_192));
        for limits in [
            "Max data size  700  unlimited  bytes\nMax address space  unlimited  unlimited  bytes\n",
            "Max data size  900  900  bytes\nMax address space  700  800  bytes\n",
        ] {
            assert_eq!(usable_with(&[MACHINE, ("/proc/self/limits", limits)]), Some(700));
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_memory_is_known_without_any_file() {
        assert!(usable(machine_bytes, |_| String::new()) >= usable_memory_bytes().max(Some(1)));
    }

    #[test]
    fn a_limit_of_a_parent_cgroup_counts() {
        let files = [
            MACHINE,
            ("/proc/self/cgroup", "0::/system.slice/concord.service\n"),
            (
                "/proc/self/mountinfo",
                "30 23 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw\n",
            ),
            ("/sys/fs/cgroup/system.slice/concord.service/memory.max", "max\n"),
            ("/sys/fs/cgroup/system.slice/memory.max", "4096\n"),
        ];
        assert_eq!(usable_with(&files), Some(4_096));
    }

    #[test]
    fn a_limit_of_an_invisible_parent_counts_in_version_1() {
        let files = [
            MACHINE,
            ("/proc/self/cgroup", "4:memory:/ecs/task/a\n"),
            (
                "/proc/self/mountinfo",
                "40 36 0:36 /ecs/task/a /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n",
            ),
            (
                "/sys/fs/cgroup/memory/memory.limit_in_bytes",
                "9223372036854771712\n",
            ),
            (
                "/sys/fs/cgroup/memory/memory.stat",
                "cache 7\nhierarchical_memory_limit 1024\nhierarchical_memsw_limit 512\n",
            ),
        ];
        assert_eq!(usable_with(&files), Some(1_024));
    }

    #[test]
    fn a_container_finds_its_cgroup_at_the_mount_point() {
        let first = [
            MACHINE,
            ("/proc/self/cgroup", "5:cpu:/docker/a\n4:memory:/docker/a\n"),
            (
                "/proc/self/mountinfo",
                "39 36 0:35 /docker/a /sys/fs/cgroup/cpu ro - cgroup cgroup rw,cpu\n\
                 40 36 0:36 /docker/a /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n",
            ),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "2048\n"),
        ];
        assert_eq!(usable_with(&first), Some(2_048));
        let second = [
            MACHINE,
            ("/proc/self/cgroup", "0::/\n"),
            (
                "/proc/self/mountinfo",
                "30 23 0:26 / /sys/fs/cgroup ro - cgroup2 cgroup rw\n",
            ),
            ("/sys/fs/cgroup/memory.max", "2048\n"),
        ];
        assert_eq!(usable_with(&second), Some(2_048));
    }
}
