//! The tests and the benchmark of the Python package. Their tools are in virtual environments in the build directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::args::Args;
use crate::files::{self, Staging, write};
use crate::{Failure, VERSION, cluster, shell};

/// The interpreter, unless `--python` names another one.
const PYTHON: &str = "python3";

/// The `test python` command.
pub(crate) fn command(mut args: Args, shows_output: bool) -> Result<(), Failure> {
    let program = args.file("--program")?;
    let python = args.file("--python")?;
    let wheels = args.directory("--wheels")?;
    let is_only_types = args.flag("--types");
    let filter = args.word();
    args.finish()?;
    let python = python.as_deref().unwrap_or(Path::new(PYTHON));
    if is_only_types {
        if program.is_some() || wheels.is_some() || filter.is_some() {
            return Err("--types runs no tests: omit the filter, --program and --wheels".to_owned());
        }
        return check_types(&install(python, "test")?);
    }
    match (program, wheels) {
        (Some(_), Some(_)) => Err("use either --program or --wheels".to_owned()),
        (None, Some(wheels)) => test_wheels(python, &wheels, filter.as_deref(), shows_output),
        (program, None) => test_with(python, program, filter.as_deref(), shows_output),
    }
}

/// Runs the tests in a new environment, on the two wheels that pip chooses for this machine.
fn test_wheels(
    python: &Path,
    wheels: &Path,
    filter: Option<&str>,
    shows_output: bool,
) -> Result<(), Failure> {
    let environment = Staging::inside(&shell::root().join(shell::target()))?;
    let tools = create(python, environment.path(), &requirements("test"))?;
    let pip = |name: &str| {
        let mut pip = module(&tools, "pip");
        pip.args([
            "install",
            "--disable-pip-version-check",
            "--no-index",
            "--find-links",
        ])
        .arg(wheels);
        pip.arg(format!("{name}=={VERSION}"));
        pip
    };
    shell::run(&mut pip("concord-kv"))?;
    // Some tests hide the program. The package would still find it through a wheel on `sys.path`.
    let apart = environment.path().join("program");
    shell::run(pip("concord-server").arg("--target").arg(&apart))?;
    link(&apart.join("bin/concord"), &tools)?;
    let mut pytest = pytest(&tools, filter, shows_output);
    // Otherwise the tests would import the package from the checkout.
    shell::run(pytest.arg("--override-ini=pythonpath=").env_remove("PYTHONPATH"))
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
    shell::run(&mut pytest(&tools, filter, shows_output))?;
    if filter.is_some() || !has_mypy(&tools) {
        return Ok(());
    }
    check_types(&tools)
}

/// The requirements leave it out for Python 3.10, which lacks the types of Django.
fn has_mypy(tools: &Path) -> bool {
    tools.join("mypy").exists()
}

/// Checks the types of the package, and of the comparison of releases.
fn check_types(tools: &Path) -> Result<(), Failure> {
    if !has_mypy(tools) {
        return Err("mypy needs Python 3.11 or newer: name one with --python".to_owned());
    }
    shell::run(module(tools, "mypy").arg("--strict"))?;
    shell::run(module(tools, "mypy").args(["--strict", "../system-tests/compare"]))
}

fn pytest(tools: &Path, filter: Option<&str>, shows_output: bool) -> Command {
    let mut pytest = module(tools, "pytest");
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
    pytest.args(filter.into_iter().flat_map(|filter| ["-k", filter]));
    pytest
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

/// Returns the directory of the programs that `python/requirements-NAME.txt` lists.
pub(crate) fn tools(name: &str) -> Result<PathBuf, Failure> {
    install(Path::new(PYTHON), name)
}

/// Installs the requirements of this name unless they are unchanged, and returns the directory of their programs.
fn install(python: &Path, name: &str) -> Result<PathBuf, Failure> {
    let list = requirements(name);
    let wanted = files::read(&list)?;
    let version = shell::output(Command::new(python).arg("--version"))?;
    let version = version.trim().trim_start_matches("Python ");
    let environment = shell::root()
        .join(shell::target())
        .join(format!("python-{version}-{name}"));
    let tools = environment.join("bin");
    let installed = environment.join("installed.txt");
    let _lock = files::lock(&environment.with_added_extension("lock"))?;
    // The link dangles if its interpreter is gone.
    if tools.join("python").exists() && fs::read_to_string(&installed).is_ok_and(|found| found == wanted) {
        return Ok(tools);
    }
    create(python, &environment, &list)?;
    write(&installed, &wanted)?;
    Ok(tools)
}

fn requirements(name: &str) -> PathBuf {
    shell::root().join(format!("python/requirements-{name}.txt"))
}

/// Makes a virtual environment with the requirements in `list`, and returns the directory of their programs.
fn create(python: &Path, environment: &Path, list: &Path) -> Result<PathBuf, Failure> {
    shell::run(
        Command::new(python)
            .args(["-m", "venv", "--clear"])
            .arg(environment),
    )?;
    let tools = environment.join("bin");
    let mut pip = module(&tools, "pip");
    pip.args([
        "install",
        "--quiet",
        "--disable-pip-version-check",
        "--no-compile",
    ]);
    shell::run(pip.arg("--requirement").arg(list))?;
    Ok(tools)
}

/// Returns a command that runs a module of these tools in the directory of the package.
pub(crate) fn module(tools: &Path, name: &str) -> Command {
    let mut command = Command::new(tools.join("python"));
    command
        .args(["-m", name])
        .current_dir(shell::root().join("python"));
    command
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_package_has_the_version_of_the_workspace() {
        let line = concat!("\nversion = \"", env!("CARGO_PKG_VERSION"), "\"\n");
        assert!(include_str!("../../python/pyproject.toml").contains(line));
    }
}
