//! The archive: the program with its completions and manual pages, the systemd units, example settings, alert rules, the
//! manual and the licences.

use std::path::Path;
use std::process::Command;

use crate::{Failure, files, notices, shell};

const SHELLS: [(&str, &str); 3] = [
    ("bash", "concord.bash"),
    ("zsh", "_concord"),
    ("fish", "concord.fish"),
];

/// Files of the repository, with their paths in the archive.
const FILES: [(&str, &str); 10] = [
    ("README.md", "README.md"),
    ("CHANGELOG.md", "CHANGELOG.md"),
    ("docs/operations/upgrade.md", "UPGRADE.md"),
    ("LICENSE-MIT", "LICENSE-MIT"),
    ("LICENSE-APACHE", "LICENSE-APACHE"),
    (notices::FILE, notices::FILE),
    ("deploy/systemd/concord.service", "systemd/concord.service"),
    (
        "deploy/systemd/concord-serve.service",
        "systemd/concord-serve.service",
    ),
    ("deploy/concord.toml", "concord.toml"),
    (
        "deploy/prometheus/concord.rules.yml",
        "prometheus/concord.rules.yml",
    ),
];

/// Copies the contents of the archive into a directory. `native` is a build of `program` that runs on this machine.
pub(super) fn stage(program: &Path, native: &Path, to: &Path) -> Result<(), Failure> {
    files::copy(program, &to.join("bin/concord"))?;
    for (from, name) in FILES {
        files::copy(&shell::root().join(from), &to.join(name))?;
    }
    copy_manual(&shell::root(), to)?;
    for (shell_name, file) in SHELLS {
        let script = shell::output(Command::new(native).args(["completions", shell_name]))?;
        files::write(&to.join("completions").join(file), &script)?;
    }
    shell::run(Command::new(native).args(["man", "--dir"]).arg(to.join("man")))?;
    open_to_all(to)
}

/// Copies `docs` from one directory to another. It keeps its name, because the README and the errors point into it.
pub(super) fn copy_manual(from: &Path, to: &Path) -> Result<(), Failure> {
    shell::output(Command::new("cp").arg("-R").arg(from.join("docs")).arg(to)).map(drop)
}

/// Gives the files the usual permissions, whatever the umask is.
pub(super) fn open_to_all(directory: &Path) -> Result<(), Failure> {
    shell::output(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(directory)).map(drop)
}

/// Packs the directory `name` of `parent`.
pub(super) fn pack(parent: &Path, name: &str, archive: &Path) -> Result<(), Failure> {
    let mut tar = Command::new("tar");
    if cfg!(target_os = "macos") {
        tar.args(["--uid=0", "--gid=0", "--no-xattrs"])
            .env("COPYFILE_DISABLE", "1");
    } else {
        tar.args(["--owner=0", "--group=0", "--sort=name"]);
    }
    shell::run(tar.arg("-czf").arg(archive).arg("-C").arg(parent).arg(name))
}
