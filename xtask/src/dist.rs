//! `dist`: builds a release for Linux: an archive, a Debian package, and the two wheels for Python.
//!
//! The first two contain the program with its completions and manual pages, the systemd unit, example settings, alert
//! rules and the licences.

use std::fs;
use std::path::{Path, PathBuf};

use crate::args::Args;
use crate::{Failure, python, shell};

const SHELLS: [(&str, &str); 3] = [
    ("bash", "concord.bash"),
    ("zsh", "_concord"),
    ("fish", "concord.fish"),
];

/// Files of the repository, with their paths in the archive.
const FILES: [(&str, &str); 8] = [
    ("README.md", "README.md"),
    ("CHANGELOG.md", "CHANGELOG.md"),
    ("docs/operations/upgrade.md", "UPGRADE.md"),
    ("LICENSE-MIT", "LICENSE-MIT"),
    ("LICENSE-APACHE", "LICENSE-APACHE"),
    ("deploy/systemd/concord.service", "systemd/concord.service"),
    ("deploy/concord.toml", "concord.toml"),
    (
        "deploy/prometheus/concord.rules.yml",
        "prometheus/concord.rules.yml",
    ),
];

pub(crate) fn run(mut args: Args) -> Result<(), Failure> {
    args.retired_flag("--profile-guided");
    let program = args.file("--program")?;
    let only_wheels: Option<PathBuf> = args.value("--wheels")?;
    args.finish()?;
    let dist = target().join("dist");
    let program = program.map_or_else(|| build(&target()), Ok)?;
    if let Some(directory) = only_wheels {
        let directory = std::path::absolute(directory).map_err(|error| format!("--wheels: {error}"))?;
        return python::wheels(&program, &directory);
    }
    let version = env!("CARGO_PKG_VERSION");
    let machine = std::env::consts::ARCH;
    let name = format!("concord-{version}-{machine}-linux");
    let staged = dist.join(&name);
    shell::remove(&staged)?;
    stage(&program, &staged)?;
    let archive = dist.join(format!("{name}.tar.gz"));
    let mut tar = std::process::Command::new("tar");
    shell::run(
        tar.args(["--owner=0", "--group=0", "--sort=name", "-czf"])
            .arg(&archive)
            .arg("-C")
            .arg(&dist)
            .arg(&name),
    )?;
    shell::say(&format!("created {}", archive.display()));
    let package = debian(&staged, &dist, version)?;
    shell::say(&format!("created {}", package.display()));
    python::wheels(&program, &dist)
}

fn target() -> PathBuf {
    shell::root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// Builds the program with support for S3 backups.
fn build(target: &Path) -> Result<PathBuf, Failure> {
    let mut cargo = shell::cargo(&["build", "--profile", "archive", "--locked"]);
    cargo
        .args([
            "--package",
            "concord-server",
            "--features",
            "s3",
            "--bin",
            "concord",
        ])
        .env("CARGO_TARGET_DIR", target);
    shell::run(&mut cargo)?;
    Ok(target.join("archive/concord"))
}

/// Copies the contents of the archive into a directory.
fn stage(program: &Path, to: &Path) -> Result<(), Failure> {
    copy(program, &to.join("bin/concord"))?;
    for (from, name) in FILES {
        copy(&shell::root().join(from), &to.join(name))?;
    }
    for (shell_name, file) in SHELLS {
        let script = printed(program, &["completions", shell_name])?;
        write(&to.join("completions").join(file), &script)?;
    }
    shell::run(
        std::process::Command::new(program)
            .args(["man", "--dir"])
            .arg(to.join("man")),
    )
}

fn printed(program: &Path, arguments: &[&str]) -> Result<String, Failure> {
    shell::output(std::process::Command::new(program).args(arguments))
}

/// Builds the Debian package. It installs the program in `/usr/bin`. The service reads its
/// settings from `/etc/concord/concord.toml`.
fn debian(staged: &Path, dist: &Path, version: &str) -> Result<PathBuf, Failure> {
    let machine = debian_machine();
    let root = dist.join("deb");
    shell::remove(&root)?;
    let documents = root.join("usr/share/doc/concord");
    copy(&staged.join("bin/concord"), &root.join("usr/bin/concord"))?;
    for (from, to) in [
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
    ] {
        copy(&staged.join(from), &root.join(to))?;
    }
    let pages = fs::read_dir(staged.join("man")).map_err(|error| error.to_string())?;
    for page in pages {
        let page = page.map_err(|error| error.to_string())?;
        copy(
            &page.path(),
            &root.join("usr/share/man/man1").join(page.file_name()),
        )?;
    }
    for name in [
        "README.md",
        "CHANGELOG.md",
        "UPGRADE.md",
        "concord.toml",
        "prometheus/concord.rules.yml",
    ] {
        copy(&staged.join(name), &documents.join(name))?;
    }
    let licences = ["LICENSE-MIT", "LICENSE-APACHE"].map(|name| fs::read_to_string(staged.join(name)));
    let licences = licences.into_iter().collect::<Result<Vec<_>, _>>();
    write(
        &documents.join("copyright"),
        &licences.map_err(|error| error.to_string())?.join("\n"),
    )?;
    let unit =
        fs::read_to_string(staged.join("systemd/concord.service")).map_err(|error| error.to_string())?;
    write(
        &root.join("lib/systemd/system/concord.service"),
        &unit.replace("/usr/local/bin/concord", "/usr/bin/concord"),
    )?;
    let libraries = libraries(dist, &root)?;
    write(
        &root.join("DEBIAN/control"),
        &control(version, machine, &libraries),
    )?;
    for (name, text) in [("postinst", POSTINST), ("prerm", PRERM), ("postrm", POSTRM)] {
        let script = root.join("DEBIAN").join(name);
        write(&script, text)?;
        executable(&script)?;
    }
    let package = dist.join(format!("concord_{version}_{machine}.deb"));
    let mut build = std::process::Command::new("dpkg-deb");
    shell::run(
        build
            .args(["--build", "--root-owner-group"])
            .arg(&root)
            .arg(&package),
    )?;
    Ok(package)
}

/// Returns the name that Debian has for the architecture of this machine.
fn debian_machine() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Returns the packages of the libraries that the program needs, with their oldest suitable versions.
fn libraries(dist: &Path, root: &Path) -> Result<String, Failure> {
    // The tool insists on the directory of a source package.
    let source = dist.join("shlibdeps");
    write(&source.join("debian/control"), "Source: concord\n")?;
    let mut command = std::process::Command::new("dpkg-shlibdeps");
    let found = shell::output(
        command
            .current_dir(&source)
            .arg("-O")
            .arg(root.join("usr/bin/concord")),
    );
    shell::remove(&source)?;
    let found = found?;
    let list = found
        .lines()
        .find_map(|line| line.strip_prefix("shlibs:Depends="));
    list.map(str::to_owned)
        .ok_or_else(|| format!("dpkg-shlibdeps names no library: {found}"))
}

fn control(version: &str, machine: &str, libraries: &str) -> String {
    format!(
        "Package: concord\nVersion: {version}\nArchitecture: {machine}\nMaintainer: The Concord developers <concord@localhost>\n\
         Section: database\nPriority: optional\nDepends: {libraries}, adduser, ca-certificates\n\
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

fn copy(from: &Path, to: &Path) -> Result<(), Failure> {
    make_parent(to)?;
    fs::copy(from, to)
        .map(drop)
        .map_err(|error| format!("cannot copy {} to {}: {error}", from.display(), to.display()))
}

pub(crate) fn write(to: &Path, text: &str) -> Result<(), Failure> {
    make_parent(to)?;
    fs::write(to, text).map_err(|error| format!("cannot write {}: {error}", to.display()))
}

fn make_parent(path: &Path) -> Result<(), Failure> {
    let parent = path.parent().unwrap_or(path);
    fs::create_dir_all(parent).map_err(|error| format!("cannot create {}: {error}", parent.display()))
}

fn executable(path: &Path) -> Result<(), Failure> {
    use std::os::unix::fs::PermissionsExt as _;
    fs::set_permissions(path, fs::Permissions::from_mode(0o755))
        .map_err(|error| format!("cannot change {}: {error}", path.display()))
}
