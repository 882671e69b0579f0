//! `dist`: builds the files of a release. Each platform gets an archive, a wheel, and on Linux a Debian package.
//!
//! All files of a platform have the same program, which is compiled once. A run works in a private directory, and then
//! renames the complete files into the output. So two runs can share that.
//!
//! `--platforms x86_64-linux` builds one platform. `--wheels DIR` makes only the wheels. `--program PATH` packs a given
//! binary, and compiles nothing. Its wheel and Debian package then require the glibc that this binary needs.

mod archive;
mod compile;
mod debian;
mod platform;
pub(crate) mod wheels;

use std::path::{Path, PathBuf};

use self::compile::Compiler;
use self::platform::GLIBC_MINOR;
pub(crate) use self::platform::Platform;
use crate::args::Args;
use crate::files::{self, Staging};
use crate::{Failure, VERSION, python, shell, toolchain};

/// A program to pack.
struct Program {
    platform: Platform,
    path: PathBuf,
    /// The newest glibc that it may need.
    glibc_minor_max: u32,
}

/// The `dist` command.
pub(crate) fn run(mut args: Args) -> Result<(), Failure> {
    let given = args.file("--program")?;
    let only_wheels: Option<PathBuf> = args.value("--wheels")?;
    let names: Option<String> = args.value("--platforms")?;
    args.finish()?;
    let host = Platform::host()?;
    let platforms = match (&given, &names) {
        (Some(_), Some(_)) => return Err("use either --program or --platforms".to_owned()),
        (Some(program), None) => host.choose(Some(Platform::of_program(program)?.name()))?,
        (None, Some(names)) => host.choose(Some(names))?,
        (None, None) => installed(host, &toolchain::find()?)?,
    };
    let has_archives = only_wheels.is_none();
    if has_archives && !platforms.contains(&host) {
        return Err(format!(
            "the manual pages come from a program for {}: build that too, or use --wheels",
            host.name()
        ));
    }
    let output = std::path::absolute(only_wheels.unwrap_or_else(directory))
        .map_err(|error| format!("--wheels: {error}"))?;
    let tools = python::tools("dist")?;
    let (work, made) = (Staging::inside(&output)?, Staging::inside(&output)?);
    let programs = provide(given.as_deref(), &platforms, &tools, work.path())?;
    let native = programs
        .iter()
        .find(|program| has_archives && program.platform == host);
    wheels::pack_package(&tools, made.path())?;
    for program in &programs {
        pack(program, native, &tools, made.path())?;
    }
    deliver(made.path(), &output)
}

/// Returns the platforms that the host can build with this toolchain, and names those that are left out.
fn installed(host: Platform, toolchain: &Path) -> Result<Vec<Platform>, Failure> {
    let mut platforms = host.choose(None)?;
    platforms.retain(|platform| {
        let lack = toolchain::must_build_std(toolchain, platform.rust_target()).err();
        let lack = lack.filter(|_| *platform != host);
        if let Some(lack) = &lack {
            shell::say(&format!("SKIPPED: {}, because {lack}", platform.name()));
        }
        lack.is_none()
    });
    Ok(platforms)
}

/// Returns the default directory of the files.
pub(crate) fn directory() -> PathBuf {
    shell::root().join(shell::target()).join("dist")
}

pub(crate) fn archive_name(platform: Platform) -> String {
    format!("{}.tar.gz", stem(platform))
}

pub(crate) fn debian_name(platform: Platform) -> Option<String> {
    platform.debian_machine().map(debian::file_name)
}

fn stem(platform: Platform) -> String {
    format!("concord-{VERSION}-{}", platform.name())
}

/// Puts a program for each platform into `work`, where no other build changes it.
fn provide(
    given: Option<&Path>,
    platforms: &[Platform],
    tools: &Path,
    work: &Path,
) -> Result<Vec<Program>, Failure> {
    let mut programs = Vec::new();
    for &platform in platforms {
        let path = work.join(platform.name());
        match given {
            Some(given) => files::copy(given, &path)?,
            None => Compiler::find(tools, platforms)?.compile(platform, &path)?,
        }
        files::executable(&path)?;
        let glibc_minor_max = given.map_or(GLIBC_MINOR, |_| u32::MAX);
        programs.push(Program {
            platform,
            path,
            glibc_minor_max,
        });
    }
    Ok(programs)
}

/// Makes the wheel of a program. With a program that runs on this machine, it also makes the other files.
fn pack(program: &Program, native: Option<&Program>, tools: &Path, made: &Path) -> Result<(), Failure> {
    let platform = program.platform;
    let glibc_minor = wheels::pack_program(tools, &program.path, platform, made)?;
    if let Some(minor) = glibc_minor.filter(|minor| *minor > program.glibc_minor_max) {
        return Err(format!(
            "the program for {} needs glibc 2.{minor}, but must run with 2.{GLIBC_MINOR}",
            platform.name()
        ));
    }
    let Some(native) = native else {
        return Ok(());
    };
    let staging = Staging::inside(made)?;
    let contents = staging.path().join(stem(platform));
    archive::stage(&program.path, &native.path, &contents)?;
    archive::pack(
        staging.path(),
        &stem(platform),
        &made.join(archive_name(platform)),
    )?;
    match platform.debian_machine().zip(glibc_minor) {
        Some((machine, minor)) => debian::pack(&contents, machine, minor, made),
        None => Ok(()),
    }
}

/// Moves the files into the output. The lock keeps the files of a platform from being those of two runs.
fn deliver(made: &Path, output: &Path) -> Result<(), Failure> {
    let _lock = files::lock(&output.join(".lock"))?;
    let names = files::names(made)?;
    for earlier in files::names(output)? {
        // An earlier wheel can have another tag, which pip might prefer.
        let is_replaced = |platform| {
            wheels::is_of_program(&earlier, platform)
                && names.iter().any(|name| wheels::is_of_program(name, platform))
        };
        if !names.contains(&earlier) && Platform::ALL.into_iter().any(is_replaced) {
            std::fs::remove_file(output.join(&earlier))
                .map_err(|error| format!("cannot remove {earlier}: {error}"))?;
        }
    }
    for name in names {
        let to = output.join(&name);
        std::fs::rename(made.join(&name), &to)
            .map_err(|error| format!("cannot create {}: {error}", to.display()))?;
        shell::say(&format!("created {}", to.display()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_default_another_platform_needs_its_standard_library() {
        let (host, other) = (Platform::LinuxX86_64, Platform::LinuxArm64);
        let toolchain = Staging::inside(&std::env::temp_dir()).unwrap();
        assert_eq!(installed(host, toolchain.path()).unwrap(), [host]);
        files::make_directory(&toolchain.path().join("lib/rustlib").join(other.rust_target())).unwrap();
        assert_eq!(installed(host, toolchain.path()).unwrap(), [host, other]);
    }

    #[test]
    fn a_new_wheel_replaces_only_that_of_its_platform() {
        let wheel = |tag| format!("concord_server-{VERSION}-py3-none-manylinux_2_{tag}.whl");
        let output = Staging::inside(&std::env::temp_dir()).unwrap();
        let made = Staging::inside(output.path()).unwrap();
        for earlier in [wheel("34_x86_64"), wheel("28_aarch64"), wheels::package_name()] {
            files::write(&output.path().join(earlier), "old").unwrap();
        }
        for new in [wheel("28_x86_64"), wheels::package_name()] {
            files::write(&made.path().join(new), "new").unwrap();
        }
        deliver(made.path(), output.path()).unwrap();
        let names = files::names(output.path()).unwrap();
        assert_eq!(
            names,
            [wheels::package_name(), wheel("28_aarch64"), wheel("28_x86_64")]
        );
        assert_eq!(files::read(&output.path().join(&names[0])).unwrap(), "new");
    }
}
