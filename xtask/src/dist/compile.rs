//! Compiles the program of a release for one platform.
//!
//! For Linux, `cargo-zigbuild` makes zig the C compiler and the linker. zig has the headers and symbols of each glibc.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::platform::{GLIBC_MINOR, MACOS_MAJOR, Platform};
use crate::{Failure, files, shell, toolchain};

const SELECTION: &str = "--locked --profile archive --package concord-server --features s3 --bin concord";

/// The programs that compile.
pub(super) struct Compiler<'a> {
    toolchain: PathBuf,
    /// The directory of the tools from PyPI.
    tools: &'a Path,
}

impl<'a> Compiler<'a> {
    /// Fails if the toolchain lacks one of the platforms, so that this does not happen after a long build.
    pub(super) fn find(tools: &'a Path, platforms: &[Platform]) -> Result<Self, Failure> {
        let toolchain = toolchain::find()?;
        for platform in platforms {
            toolchain::must_build_std(&toolchain, platform.rust_target())?;
        }
        Ok(Self { toolchain, tools })
    }

    /// Compiles the program, and copies it to `to`.
    pub(super) fn compile(&self, platform: Platform, to: &Path) -> Result<(), Failure> {
        // One directory for each platform, because a change of RUSTC_BOOTSTRAP would compile most crates again.
        let directory = shell::root()
            .join(shell::target())
            .join("portable")
            .join(platform.name());
        // Cargo's own lock ends before the copy is made.
        let _lock = files::lock(&directory.with_extension("lock"))?;
        shell::run(self.command(platform)?.env("CARGO_TARGET_DIR", &directory))?;
        let program = directory.join(platform.rust_target()).join("archive/concord");
        if !platform.is_linux() {
            return files::copy(&program, to);
        }
        let objcopy = format!("lib/rustlib/{}/bin/rust-objcopy", Platform::host()?.rust_target());
        let mut strip = Command::new(self.toolchain.join(objcopy));
        strip.env("LD_LIBRARY_PATH", self.toolchain.join("lib"));
        shell::run(strip.arg("--strip-debug").arg(program).arg(to))
    }

    fn command(&self, platform: Platform) -> Result<Command, Failure> {
        let (target, cargo) = (platform.rust_target(), self.toolchain.join("bin/cargo"));
        let mut command;
        if platform.is_linux() {
            command = shell::as_cargo(self.tools.join("cargo-zigbuild"));
            command
                .args(["zigbuild", "--target", &format!("{target}.2.{GLIBC_MINOR}")])
                .env("CARGO", cargo)
                .env("CARGO_ZIGBUILD_PYTHON_PATH", self.tools.join("python"))
                // zig would also remove the names of functions, which backtraces and profilers need.
                .env("CARGO_PROFILE_ARCHIVE_STRIP", "none");
        } else {
            command = shell::as_cargo(cargo);
            command
                .args(["build", "--target", target])
                .env("MACOSX_DEPLOYMENT_TARGET", format!("{MACOS_MAJOR}.0"));
        }
        toolchain::select(command.args(SELECTION.split(' ')), &self.toolchain);
        if toolchain::must_build_std(&self.toolchain, target)? {
            command
                .arg("-Zbuild-std=std,panic_abort")
                .env("RUSTC_BOOTSTRAP", "1");
        }
        Ok(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::Staging;

    #[test]
    fn only_a_target_without_its_standard_library_uses_unstable_flags() {
        let toolchain = Staging::inside(&std::env::temp_dir()).unwrap();
        let add = |part| files::make_directory(&toolchain.path().join("lib/rustlib").join(part)).unwrap();
        let compiler = Compiler {
            toolchain: toolchain.path().to_owned(),
            tools: Path::new("tools"),
        };
        let line = |platform| compiler.command(platform).map(|command| format!("{command:?}"));
        add("x86_64-unknown-linux-gnu");
        assert!(
            line(Platform::LinuxArm64)
                .unwrap_err()
                .contains("rustup target add")
        );
        add("src");
        let (stable, unstable) = (
            line(Platform::LinuxX86_64).unwrap(),
            line(Platform::LinuxArm64).unwrap(),
        );
        assert!(stable.contains("x86_64-unknown-linux-gnu.2.28") && !stable.contains("BOOTSTRAP"));
        assert!(unstable.contains("aarch64-unknown-linux-gnu.2.28") && unstable.contains("-Zbuild-std"));
        let libraries = toolchain.path().join("lib");
        assert!(unstable.contains(&format!("LD_LIBRARY_PATH=\"{}", libraries.display())));
    }
}
