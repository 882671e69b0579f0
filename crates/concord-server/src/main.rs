//! The `concord` binary: a server and a client on the command line.

use std::process::ExitCode;

/// Set in the binary only, because a library must leave this choice to the embedding program.
#[global_allocator]
static ALLOCATOR: concord_allocator::MiMalloc = concord_allocator::MiMalloc;

fn main() -> ExitCode {
    concord_server::cli::fit_allocator();
    concord_server::cli::main()
}
