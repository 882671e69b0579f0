//! The tests, the benchmark and the wheels of the Python package. Their tools are in virtual environments in the build directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::args::Args;
use crate::dist::write;
use crate::{Failure, cluster, shell};

/// The interpreter, unless `--python` names another one.
const PYTHON: &str = "python3";

/// The `test python` command.
pub(crate) fn command(mut args: Args, shows_output: bool) -> Result<(), Failure> {
    let program = args.file("--program")?;
    let python = args.file("--python")?;
    let filter = args.word();
    args.finish()?;
    let python = python.as_deref().unwrap_or(Path::new(PYTHON));
    test_with(python, program, filter.as_deref(), shows_output)
}

/// Runs the tests with this program, or with the debug build. Without a filter, it also checks the types.
pub(crate) fn test(
    program: Option<PathBuf>,
    filter: Option<&str>,
    shows_output: bool,
) -> Result<(), Failure> {
    test_with(Path::new(PYTHON), program, filter, shows_output)
}

fn test_with(
    python: &Path,
    program: Option<PathBuf>,
    filter: Option<&str>,
    shows_output: bool,
) -> Result<(), Failure> {
    let tools = install(python, "test")?;
    let program = program.map_or_else(|| cluster::build(false), Ok)?;
    link(&program, &tools)?;
    let mut pytest = module(&tools, "pytest");
    // Many tests start an interpreter, which would compile all its imports again.
    pytest.env_remove("PYTHONDONTWRITEBYTECODE");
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
    // The requirements leave it out for Python 3.10, which lacks the types of Django.
    if !tools.join("mypy").exists() {
        return Ok(());
    }
    shell::run(module(&tools, "mypy").arg("--strict"))
}

/// Returns the command of the benchmark, with this program or with a release build.
pub(crate) fn benchmark(program: Option<PathBuf>) -> Result<Command, Failure> {
    let tools = install(Path::new(PYTHON), "bench")?;
    link(&program.map_or_else(|| cluster::build(true), Ok)?, &tools)?;
    // Celery finds the broker and the result backend only by the entry points of an installed package.
    let mut pip = module(&tools, "pip");
    pip.args(["install", "--quiet", "--disable-pip-version-check"]);
    shell::run(pip.args(["--no-deps", "--no-build-isolation", "--editable", "."]))?;
    let mut command = Command::new(tools.join("python"));
    command.arg(shell::root().join("benches/python/run.py"));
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
    let tools = install(Path::new(PYTHON), "dist")?;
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
    let versions = shell::output(Command::new("readelf").arg("--version-info").arg(program))?;
    write(
        &staged.join(format!("{name}.dist-info/WHEEL")),
        &wheel_file(&versions)?,
    )?;
    shell::run(
        module(&tools, "wheel")
            .args(["pack", "--dest-dir"])
            .arg(dist)
            .arg(&staged),
    )?;
    shell::remove(&staged)
}

/// Returns the description of a wheel that pip refuses if the C library lacks one of these versions of symbols.
fn wheel_file(versions: &str) -> Result<String, Failure> {
    let minor =
        |word: &str| -> Option<u32> { word.strip_prefix("GLIBC_2.")?.split('.').next()?.parse().ok() };
    let newest = versions.split_whitespace().filter_map(minor).max();
    let newest = newest.ok_or_else(|| "the wheel needs a program that uses glibc".to_owned())?;
    let platform = format!("manylinux_2_{newest}_{}", std::env::consts::ARCH);
    Ok(format!(
        "Wheel-Version: 1.0\nGenerator: xtask\nRoot-Is-Purelib: false\nTag: py3-none-{platform}\n"
    ))
}

/// Installs the requirements of this name unless they are unchanged, and returns the directory of their programs.
fn install(python: &Path, name: &str) -> Result<PathBuf, Failure> {
    let list = shell::root().join(format!("python/requirements-{name}.txt"));
    let wanted =
        fs::read_to_string(&list).map_err(|error| format!("cannot read {}: {error}", list.display()))?;
    let version = shell::output(Command::new(python).arg("--version"))?;
    let version = version.trim().trim_start_matches("Python ");
    let environment = shell::root()
        .join(shell::target())
        .join(format!("python-{version}-{name}"));
    let tools = environment.join("bin");
    let installed = environment.join("installed.txt");
    // The link dangles if its interpreter is gone.
    if tools.join("python").exists() && fs::read_to_string(&installed).is_ok_and(|found| found == wanted) {
        return Ok(tools);
    }
    shell::run(
        Command::new(python)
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
        let versions = "Name: GLIBC_2.4  Flags: none\nName: GLIBC_2.34  Flags: none\nName: GLIBC_2.2.5";
        assert!(
            wheel_file(versions)
                .unwrap()
                .contains("Tag: py3-none-manylinux_2_34_")
        );
        assert!(wheel_file("No version information found in this file.").is_err());
    }
}
