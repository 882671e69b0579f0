//! The tests, the benchmark and the wheels of the Python package. Their tools are in virtual environments in the build directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::args::Args;
use crate::dist::write;
use crate::{Failure, cluster, shell};

/// The `test python` command.
pub(crate) fn command(mut args: Args, shows_output: bool) -> Result<(), Failure> {
    let program = args.file("--program")?;
    let filter = args.word();
    args.finish()?;
    test(program, filter.as_deref(), shows_output)
}

/// Runs the tests with this program, or with the debug build. Without a filter, it also checks the types.
pub(crate) fn test(
    program: Option<PathBuf>,
    filter: Option<&str>,
    shows_output: bool,
) -> Result<(), Failure> {
    let tools = install("test")?;
    let program = program.map_or_else(|| cluster::build(false), Ok)?;
    link(&program, &tools)?;
    let mut pytest = module(&tools, "pytest");
    // Most tests wait, for example for the end of a lease.
    pytest.args([
        "--quiet",
        if shows_output {
            "--capture=no"
        } else {
            "--numprocesses=3"
        },
    ]);
    if let Some(filter) = filter {
        return shell::run(pytest.args(["-k", filter]));
    }
    shell::run(&mut pytest)?;
    shell::run(module(&tools, "mypy").arg("--strict"))
}

/// Returns the command of the benchmark, with this program or with a release build.
pub(crate) fn benchmark(program: Option<PathBuf>) -> Result<Command, Failure> {
    let tools = install("bench")?;
    link(&program.map_or_else(|| cluster::build(true), Ok)?, &tools)?;
    let mut command = Command::new(tools.join("python"));
    command.arg(shell::root().join("benches/python/compare.py"));
    command.env("PYTHONPATH", shell::root().join("python/src"));
    Ok(command)
}

/// Puts the program beside the interpreter, where the package looks first.
fn link(program: &Path, tools: &Path) -> Result<(), Failure> {
    shell::run(
        Command::new("ln")
            .arg("-sf")
            .arg(program)
            .arg(tools.join("concord")),
    )
}

/// Writes the wheels of the package and of this program into a directory. It compiles nothing, so the wheel has the same
/// program as the archive.
pub(crate) fn wheels(program: &Path, dist: &Path) -> Result<(), Failure> {
    let tools = install("dist")?;
    let mut pip = module(&tools, "pip");
    pip.args([
        "wheel",
        "--quiet",
        "--disable-pip-version-check",
        "--no-deps",
        "--no-build-isolation",
    ]);
    shell::run(pip.arg("--wheel-dir").arg(dist).arg("."))?;

    let name = concat!("concord_server-", env!("CARGO_PKG_VERSION"));
    let staged = tools.with_file_name("staged");
    shell::remove(&staged)?;
    let script = staged.join(format!("{name}.data/scripts/concord"));
    shell::run(Command::new("install").arg("-D").arg(program).arg(script))?;
    // The same metadata as in an installation from the source.
    let mut maturin = Command::new(tools.join("maturin"));
    maturin.current_dir(shell::root().join("crates/concord-server"));
    shell::run(
        maturin
            .args(["pep517", "write-dist-info", "--metadata-directory"])
            .arg(&staged),
    )?;
    let library = shell::output(Command::new("getconf").arg("GNU_LIBC_VERSION"))?;
    write(
        &staged.join(format!("{name}.dist-info/WHEEL")),
        &wheel_file(&library)?,
    )?;
    shell::run(
        module(&tools, "wheel")
            .args(["pack", "--dest-dir"])
            .arg(dist)
            .arg(&staged),
    )?;
    shell::remove(&staged)
}

/// Returns the description of a wheel that pip refuses on a system with an older C library than this one.
fn wheel_file(library: &str) -> Result<String, Failure> {
    let version = library.trim().strip_prefix("glibc ");
    let version = version.ok_or_else(|| format!("the wheel needs glibc, not {library}"))?;
    let version: Vec<&str> = version.split('.').take(2).collect();
    let platform = format!("manylinux_{}_{}", version.join("_"), std::env::consts::ARCH);
    Ok(format!(
        "Wheel-Version: 1.0\nGenerator: xtask\nRoot-Is-Purelib: false\nTag: py3-none-{platform}\n"
    ))
}

/// Installs the requirements of this name unless they are unchanged, and returns the directory of their programs.
fn install(name: &str) -> Result<PathBuf, Failure> {
    let list = shell::root().join(format!("python/requirements-{name}.txt"));
    let wanted =
        fs::read_to_string(&list).map_err(|error| format!("cannot read {}: {error}", list.display()))?;
    let environment = shell::root().join(shell::target()).join(format!("python-{name}"));
    let tools = environment.join("bin");
    let installed = environment.join("installed.txt");
    if fs::read_to_string(&installed).is_ok_and(|found| found == wanted) {
        return Ok(tools);
    }
    shell::run(
        Command::new("python3")
            .args(["-m", "venv", "--clear"])
            .arg(&environment),
    )?;
    let mut pip = module(&tools, "pip");
    pip.args([
        "install",
        "--quiet",
        "--disable-pip-version-check",
        "--no-compile",
    ]);
    shell::run(pip.arg("--requirement").arg(list))?;
    write(&installed, &wanted)?;
    Ok(tools)
}

fn module(tools: &Path, name: &str) -> Command {
    let mut command = Command::new(tools.join("python"));
    command
        .args(["-m", name])
        .current_dir(shell::root().join("python"));
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_package_has_the_version_of_the_workspace() {
        let line = concat!("\nversion = \"", env!("CARGO_PKG_VERSION"), "\"\n");
        assert!(include_str!("../../python/pyproject.toml").contains(line));
    }

    #[test]
    fn the_wheel_names_the_c_library_that_it_needs() {
        assert!(
            wheel_file("glibc 2.36\n")
                .unwrap()
                .contains("Tag: py3-none-manylinux_2_36_")
        );
        assert!(wheel_file("musl 1.2").is_err());
    }
}
