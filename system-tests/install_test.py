#!/usr/bin/env python3
"""Installs Concord by name and from a git URL, and runs the pages of the registries. See system-tests/README.md."""

import argparse
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import tomllib
from dataclasses import dataclass
from pathlib import Path

from install import indexes
from install.pages import Page
from install.user import User

ROOT = Path(__file__).resolve().parents[1]
WORKSPACE = tomllib.loads((ROOT / "Cargo.toml").read_text())
VERSION = WORKSPACE["workspace"]["package"]["version"]
CRATES = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "package"
GIT_URL = ROOT.as_uri()
# Only the build of mimalloc in concord-allocator has this text.
ALLOCATOR_MARK = b"no_large_pages"
RELEASE_FLAGS = ["panic=abort", "overflow-checks=on", "codegen-units=1", "linker-plugin-lto"]
CARGO_SETTINGS = """
source.crates-io.replace-with = "local"
source.local.registry = "sparse+{url}/index/"
# These only shorten the builds.
build.target-dir = "target"
profile.dev.debug = false
profile.dev.incremental = false
"""


@dataclass
class Setup:
    work: Path
    url: str
    program: Path
    is_dev: bool
    is_from_git: bool

    def rust_user(self) -> User:
        return User(self.work, {"CARGO_HOME": str(self.work / "cargo")})

    def python_user(self) -> User:
        user = self.rust_user()
        user.create_virtual_environment()
        if not self.is_from_git:
            user.variables["PIP_INDEX_URL"] = f"{self.url}/simple"
        if self.is_dev:
            user.variables["MATURIN_PEP517_ARGS"] = "--profile dev"
        return user

    def wheel_page(self, name: str) -> Page:
        (wheel,) = (self.work / "served/simple" / name).iterdir()
        return Page.of_wheel(wheel)

    def with_source(self, commands: str) -> str:
        """Makes the commands for Cargo take Concord from the source of this run."""
        if self.is_from_git:
            return commands.replace(" concord-", f" --git {GIT_URL} concord-")
        return commands


def crate(name: str) -> Path:
    return CRATES / f"{name}-{VERSION}.crate"


def python_package(setup: Setup) -> None:
    page = setup.wheel_page("concord-kv")
    user = setup.python_user()
    if setup.is_from_git:
        user.run(f"pip install 'git+{GIT_URL}#subdirectory=python'")
        (user.prefix / "bin/concord").symlink_to(setup.program)
        user.run_python_example(page)
        return
    user.run(page.block("sh"))
    user.run_python_example(page)
    # Without the program, the error names the command of the page, and that helps.
    user.run("pip uninstall --yes concord-server")
    (remedy,) = set(re.findall(r"`(pip install .*?)`", user.output("! python example.py 2>&1")))
    assert remedy == page.block("sh").strip(), remedy
    user.run(remedy)
    user.run_python_example(page)


def python_program(setup: Setup) -> None:
    page = setup.wheel_page("concord-server")
    user = setup.python_user()
    if setup.is_from_git:
        user.run(f"pip install 'git+{GIT_URL}#subdirectory=crates/concord-server'")
    else:
        user.run(page.block("sh"))
    user.run_console_example(page)
    (notices,) = user.prefix.glob("lib/*/site-packages/concord_server-*/licenses/LICENSE-THIRD-PARTY")
    assert notices.read_bytes() == (ROOT / notices.name).read_bytes()
    assert ALLOCATOR_MARK in (user.prefix / "bin/concord").read_bytes()


def rust_profile(setup: Setup) -> None:
    """Stops a plain installation when it begins to optimize its first crate."""
    assert indexes.manifest_of(crate("concord-server"))["profile"] == {"release": WORKSPACE["profile"]["release"]}
    user = setup.rust_user()
    command = setup.with_source("cargo install --verbose concord-server").split()
    with subprocess.Popen(
        command, cwd=user.directory, env=user.variables, stderr=subprocess.PIPE, text=True, start_new_session=True
    ) as cargo:
        assert cargo.stderr
        lines = []
        try:
            for line in cargo.stderr:
                lines.append(line)
                if "-C opt-level=3" in line:
                    break
        finally:
            os.killpg(cargo.pid, signal.SIGKILL)
    assert all(f"-C {flag}" in lines[-1] for flag in RELEASE_FLAGS), "".join(lines[-20:])


def rust_library(setup: Setup) -> None:
    page = Page.of_crate(crate("concord-kv"))
    user = setup.rust_user()
    user.run("cargo init --quiet --name example")
    user.run(setup.with_source(page.block("sh")))
    user.run_rust_example(page)


def rust_program(setup: Setup) -> None:
    page = Page.of_crate(crate("concord-server"))
    user = setup.rust_user()
    command = setup.with_source(page.block("sh").strip())
    user.run(f"{command} --debug" if setup.is_dev else command)
    user.run_console_example(page)
    assert ALLOCATOR_MARK in (user.prefix / "bin/concord").read_bytes()


TESTS = {
    "python-package": python_package,
    "python-program": python_program,
    "rust-profile": rust_profile,
    "rust-library": rust_library,
    "rust-program": rust_program,
}
CASES = [f"{source}/{test}" for test in TESTS for source in ("index", "git")]


def fill_indexes(work: Path, program: Path) -> None:
    wheels = work / "wheels"
    subprocess.run(["cargo", "xtask", "dist", "--program", program, "--wheels", wheels], cwd=ROOT, check=True)
    download = [sys.executable, "-m", "pip", "download", "--quiet", "--only-binary=:all:"]
    subprocess.run([*download, "--dest", wheels, *wheels.glob("concord_kv-*.whl")], check=True)
    for wheel in wheels.glob("*.whl"):
        indexes.add_wheel(work / "served", wheel)
    subprocess.run(["cargo", "xtask", "packages", "--no-build"], cwd=ROOT, check=True)
    for archive in CRATES.glob(f"*-{VERSION}.crate"):
        indexes.add_crate(work / "served", archive)
        is_tested = archive in (crate("concord-kv"), crate("concord-server"))
        assert is_tested or "```" not in Page.of_crate(archive).text, f"no case runs the example of {archive.name}"


def run_cases(cases: list[str], work: Path, program: Path, is_dev: bool) -> None:
    fill_indexes(work, program)
    with indexes.serve(work / "served") as url:
        indexes.new_file(work / "cargo/config.toml").write_text(CARGO_SETTINGS.format(url=url))
        for case in cases:
            source, test = case.split("/")
            TESTS[test](Setup(work, url, program, is_dev, is_from_git=source == "git"))
            print(f"{case} has passed", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the program for the wheel")
    parser.add_argument("--dev", action="store_true", help="compile the program without optimization")
    parser.add_argument("--only", nargs="+", choices=CASES, default=CASES, metavar="CASE", help=", ".join(CASES))
    arguments = parser.parse_args()
    work = Path(tempfile.mkdtemp(prefix="concord-install-"))
    try:
        run_cases(arguments.only, work, arguments.program.resolve(), arguments.dev)
    except BaseException:
        print(f"the files of the test are in {work}", file=sys.stderr)
        raise
    shutil.rmtree(work)


if __name__ == "__main__":
    main()
