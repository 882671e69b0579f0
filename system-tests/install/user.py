"""A new user, who has Rust, Python and an empty directory, and follows a page."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from .pages import Page

ISOLATED = Path(__file__).parents[1] / "celery/isolated"
# The variables with these prefixes could bring settings or packages of the checkout.
REMOVED = ("CARGO", "CFLAGS", "CONCORD_", "PIP_EXTRA_INDEX_URL", "PIP_FIND_LINKS", "PYTHONPATH", "RUSTFLAGS")
# Only a failing example takes this long.
EXAMPLE_SECONDS_MAX = 300


class User:
    def __init__(self, work: Path, variables: dict[str, str]) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="user-", dir=work))
        self.prefix = self.directory / "installed"
        toolchain = subprocess.check_output(["rustc", "--print", "sysroot"], text=True).strip()
        path = f"{self.prefix}/bin:{toolchain}/bin:/usr/bin:/bin:/usr/sbin:/sbin"
        assert not shutil.which("concord", path=path), "the test needs a system without Concord"
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(REMOVED)}
        self.variables = {**inherited, **variables, "PATH": path, "CARGO_INSTALL_ROOT": str(self.prefix)}

    def create_virtual_environment(self) -> None:
        subprocess.run([sys.executable, "-m", "venv", self.prefix], check=True)

    def run(self, script: str) -> None:
        subprocess.run(["sh", "-exc", script], cwd=self.directory, env=self.variables, check=True)

    def output(self, script: str) -> str:
        """Runs an example on a loopback of its own, where its port is free. All its processes end with it."""
        return subprocess.check_output(
            [ISOLATED, "sh", "-ec", script],
            cwd=self.directory,
            env=self.variables,
            text=True,
            timeout=EXAMPLE_SECONDS_MAX,
        )

    def run_python_example(self, page: Page) -> None:
        (self.directory / "example.py").write_text(page.block("python"))
        for promised in page.promised_outputs():
            self._expect("python example.py", [promised])
        shutil.rmtree(self.directory / "data")

    def run_rust_example(self, page: Page) -> None:
        (self.directory / "src/main.rs").write_text(page.block("rust"))
        self.run("cargo build --quiet")
        for promised in page.promised_outputs():
            self._expect("cargo run --quiet", [promised])

    def run_console_example(self, page: Page) -> None:
        lines = page.block("console").splitlines()
        commands = [line.removeprefix("$ ") for line in lines if line.startswith("$ ")]
        self._expect("\n".join(commands), [line for line in lines if not line.startswith("$ ")])

    def _expect(self, script: str, lines: list[str]) -> None:
        printed = self.output(script).splitlines()
        assert printed == lines, (script, printed, lines)
