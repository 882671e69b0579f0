//! Publishes the crates one at a time. `cargo publish --workspace` would fail if one of them is already published.

use std::time::Duration;

use super::Remote;
use crate::{Failure, packages, shell};

/// After the first five new crates, crates.io accepts one every ten minutes.
const PAUSE: Duration = Duration::from_secs(10 * 60);
const PAUSES_PER_CRATE_MAX: usize = 3;

pub(super) fn publish_all(remote: Remote) -> Result<(), Failure> {
    let source = packages::source::copy_committed()?;
    publish(
        packages::in_order()?,
        &mut |cargo| remote(cargo.current_dir(source.path())),
        &mut wait,
    )
}

fn wait() {
    shell::say(&format!(
        "the registry limits the rate: waiting for {} s",
        PAUSE.as_secs()
    ));
    // tidy-allow(sleep): only time lifts the limit
    std::thread::sleep(PAUSE);
}

/// Publishes the crates in this order. Cargo returns when the index has a crate, so the next one finds it.
fn publish(names: Vec<String>, remote: Remote, wait: &mut dyn FnMut()) -> Result<(), Failure> {
    for name in names {
        // `cargo xtask packages` has built the same archives.
        let mut cargo = shell::cargo(&["publish", "--locked", "--no-verify", "--package", &name]);
        let mut pauses = 0;
        while let Err(failure) = remote(&mut cargo) {
            // The first words are those of cargo. The second are those of the registry, whose index can lag.
            if failure.contains("already exists on") || failure.contains("is already uploaded") {
                shell::say(&format!("{name} is already published"));
                break;
            }
            if !failure.contains("status 429") || pauses == PAUSES_PER_CRATE_MAX {
                return Err(failure);
            }
            pauses += 1;
            wait();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
