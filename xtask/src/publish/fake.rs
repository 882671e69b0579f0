//! What the tests of the steps share.

use std::process::Command;

use super::assets;
use crate::VERSION;
use crate::dist::Platform;
use crate::files::{self, Staging};

/// Returns the arguments of a command.
pub(super) fn words(command: &Command) -> Vec<&str> {
    command.get_args().map(|word| word.to_str().unwrap()).collect()
}

/// Returns a directory with all files of a release, and their checksums. Each file contains its name.
pub(super) fn release() -> Staging {
    let directory = Staging::inside(&std::env::temp_dir()).unwrap();
    let tags: [_; Platform::ALL.len()] = [
        "manylinux_2_28_x86_64",
        "manylinux_2_28_aarch64",
        "macosx_11_0_arm64",
    ];
    let wheels = tags.map(|tag| format!("concord_server-{VERSION}-py3-none-{tag}.whl"));
    for name in assets::fixed_names().into_iter().chain(wheels) {
        files::write(&directory.path().join(&name), &name).unwrap();
    }
    assets::seal(directory.path()).unwrap();
    directory
}
