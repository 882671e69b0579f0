//! Makes the allocator of a node with little memory return what it frees.
//!
//! The allocator keeps freed memory in arenas, where a large block often finds no gap. It reads its options from the
//! environment before `main`, and has no safe interface for them. So the program replaces itself once, in the same process.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use concord_core::memory::MemoryPlan;
use concord_raft::os::usable_memory_bytes;
use rustix::process::{Resource, getrlimit};

/// Whether this process is the program `concord`. Another program that runs its command line has its own allocator.
static IS_OURS: AtomicBool = AtomicBool::new(false);

/// Fits the allocator to the memory that the system reports. Returns only if there is nothing to change, or if the
/// program cannot be started again.
pub(crate) fn fit_allocator() {
    IS_OURS.store(true, Ordering::Relaxed);
    // A client command with such an argument only starts a little later. A command after `--`, such as `npm start`, must
    // not inherit the options.
    let mut words = env::args_os().take_while(|word| word != "--");
    if words.any(|word| word == "start" || Path::new(&word).ends_with("etcd")) {
        fit_allocator_to(usable_memory_bytes());
    }
}

/// The same for a memory that the settings state.
pub(crate) fn fit_allocator_to(memory_bytes: Option<u64>) {
    let is_small = |bytes: &u64| MemoryPlan::of(*bytes).returns_large_blocks;
    if !IS_OURS.load(Ordering::Relaxed) || !memory_bytes.as_ref().is_some_and(is_small) {
        return;
    }
    let limits = [Resource::Data, Resource::As].map(|resource| getrlimit(resource).current);
    let limit = limits.into_iter().flatten().min().filter(is_small);
    let arena = limit.map(|limit| MemoryPlan::of(limit).arena_bytes >> 20);
    let arena = arena.filter(|mib| *mib > 0).map(|mib| format!("{mib}MiB"));
    let mut options = vec![("MIMALLOC_ARENA_MAX_OBJECT_SIZE", "4MiB")];
    if let Some(arena) = &arena {
        // These limits count each part of an arena that was ever used, and threads spread over an arena that can grow. So
        // there is one of a fixed size, for the store. Without any, freed blocks are hardly reused.
        options.extend([
            ("MIMALLOC_ARENA_RESERVE", "0"),
            ("MIMALLOC_RESERVE_OS_MEMORY", arena.as_str()),
            ("MIMALLOC_PAGE_COMMIT_ON_DEMAND", "1"),
        ]);
    } else if limit.is_some() {
        options.push(("MIMALLOC_ARENA_EAGER_COMMIT", "0"));
    }
    let mut arguments = env::args_os();
    if options.iter().all(|(option, _)| env::var_os(option).is_none())
        && let Some(name) = arguments.next()
        && let Some(program) = own_path(Path::new(&name))
    {
        // The node also works without the options.
        let _ = Command::new(program)
            .arg0(name)
            .args(arguments)
            .envs(options.iter().copied())
            .exec();
    }
}

/// Returns the path by which this program was started. A link, such as `etcd`, gives the process its name.
fn own_path(name: &Path) -> Option<PathBuf> {
    let (own, search) = (env::current_exe().ok()?, env::var_os("PATH").unwrap_or_default());
    let directories = [PathBuf::from(".")].into_iter().chain(env::split_paths(&search));
    let mut paths = directories.map(|directory| directory.join(name));
    paths.find(|path| path.canonicalize().is_ok_and(|path| path == own))
}
