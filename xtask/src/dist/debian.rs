//! The Debian package. It installs the program in `/usr/bin`. The service reads `/etc/concord/concord.toml`.

use std::path::Path;
use std::process::Command;

use super::archive;
use crate::files::{self, Staging, copy, read, write};
use crate::{Failure, VERSION, notices, shell};

/// Files of the archive, with their paths in the package.
const FILES: [(&str, &str); 4] = [
    ("bin/concord", "usr/bin/concord"),
    (
        "completions/concord.bash",
        "usr/share/bash-completion/completions/concord",
    ),
    (
        "completions/_concord",
        "usr/share/zsh/vendor-completions/_concord",
    ),
    (
        "completions/concord.fish",
        "usr/share/fish/vendor_completions.d/concord.fish",
    ),
];

const DOCUMENTS: [&str; 5] = [
    "README.md",
    "CHANGELOG.md",
    "UPGRADE.md",
    "concord.toml",
    "prometheus/concord.rules.yml",
];

pub(super) fn file_name(machine: &str) -> String {
    format!("concord_{VERSION}_{machine}.deb")
}

/// Makes the package in `output`, from the contents of the archive.
pub(super) fn pack(staged: &Path, machine: &str, glibc_minor: u32, output: &Path) -> Result<(), Failure> {
    let staging = Staging::inside(output)?;
    let root = staging.path();
    stage(staged, root)?;
    write(&root.join("DEBIAN/control"), &control(machine, glibc_minor))?;
    for (name, text) in [("postinst", POSTINST), ("prerm", PRERM), ("postrm", POSTRM)] {
        let script = root.join("DEBIAN").join(name);
        write(&script, text)?;
        files::executable(&script)?;
    }
    archive::open_to_all(root)?;
    let mut build = Command::new("dpkg-deb");
    // Ubuntu's default is zstd, which Debian reads only from version 12 on.
    build.args(["--build", "--root-owner-group", "-Zxz"]);
    shell::run(build.arg(root).arg(output.join(file_name(machine))))
}

fn stage(staged: &Path, root: &Path) -> Result<(), Failure> {
    for (from, to) in FILES {
        copy(&staged.join(from), &root.join(to))?;
    }
    for page in files::names(&staged.join("man"))? {
        copy(
            &staged.join("man").join(&page),
            &root.join("usr/share/man/man1").join(&page),
        )?;
    }
    let documents = root.join("usr/share/doc/concord");
    for name in DOCUMENTS {
        copy(&staged.join(name), &documents.join(name))?;
    }
    archive::copy_manual(staged, &documents)?;
    let licences = [
        read(&staged.join("LICENSE-MIT"))?,
        read(&staged.join("LICENSE-APACHE"))?,
        read(&staged.join(notices::FILE))?,
    ];
    write(&documents.join("copyright"), &licences.join("\n"))?;
    // `concord-serve.service` is only an example, because it names the user and the directory of an application.
    let units = [
        ("concord.service", root.join("lib/systemd/system")),
        ("concord-serve.service", documents),
    ];
    units.into_iter().try_for_each(|(name, directory)| {
        let unit = read(&staged.join("systemd").join(name))?;
        write(
            &directory.join(name),
            &unit.replace("/usr/local/bin/concord", "/usr/bin/concord"),
        )
    })
}

/// The program needs only glibc, and at most libgcc, on which `libc6` depends.
fn control(machine: &str, glibc_minor: u32) -> String {
    format!(
        "Package: concord\nVersion: {VERSION}\nArchitecture: {machine}\nMaintainer: The Concord developers <concord@localhost>\n\
         Section: database\nPriority: optional\nDepends: libc6 (>= 2.{glibc_minor}), adduser, ca-certificates\n\
         Description: Strongly consistent, durable key-value store\n \
         One process is a complete store; three or five form a Raft cluster with the same API.\n"
    )
}

/// Creates the user of the service, and the directory of its settings. Does not restart a running node: the nodes of a
/// cluster are upgraded one after the other, and the operator decides when.
const POSTINST: &str = "#!/bin/sh
set -e
if [ \"$1\" = configure ]; then
    if ! getent passwd concord >/dev/null; then
        adduser --system --group --home /var/lib/concord --no-create-home --shell /usr/sbin/nologin concord
    fi
    install -d -o root -g concord -m 0750 /etc/concord
    if [ -d /run/systemd/system ]; then
        systemctl daemon-reload || true
    fi
fi
";

/// Stops the node before its program is removed. An upgrade leaves it running.
const PRERM: &str = "#!/bin/sh
set -e
if [ \"$1\" = remove ] && [ -d /run/systemd/system ]; then
    systemctl disable --now concord.service || true
fi
";

/// Keeps the data and the settings, also with `apt purge`.
const POSTRM: &str = "#!/bin/sh
set -e
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
fi
";
