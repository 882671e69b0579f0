#!/usr/bin/env python3
"""Tests the files that `cargo xtask dist` has built, on Linux on x86-64. See system-tests/README.md."""

import argparse
import hashlib
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
import tomllib
import zipfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
GLIBC_MINOR = 28
FIRST_JOB_SECONDS_MAX = 60
# Only a failing example takes this long.
EXAMPLE_SECONDS_MAX = 1800
DEBIAN_MACHINES = {"x86_64": "amd64", "aarch64": "arm64"}
PIP = ["-m", "pip", "--quiet", "--disable-pip-version-check"]

# Runs the example until its job has printed, and stops it with Ctrl-C. The job must then be complete.
FIRST_JOB = """
import platform, signal, subprocess, sys
import concord_kv

with subprocess.Popen([sys.executable, "-u", "example.py"], stdout=subprocess.PIPE, text=True) as example:
    printed = example.stdout.readline()
    example.send_signal(signal.SIGINT)
assert printed == "mail 1 to ada\\n" and example.returncode == 0, (printed, example.returncode)
with concord_kv.open("data") as db:
    status = db.queue("mail").status()
    assert status.waiting == status.running == status.dead == 0, status
print("the job is complete on", platform.machine())
"""

# The rule of binfmt_misc for the ELF header of an ARM64 program: its bytes, and their mask.
ARM64_MAGIC = r"\x7fELF\x02\x01" + r"\x00" * 12 + r"\xb7\x00"
ARM64_MASK = r"\xff" * 6 + r"\x00" * 12 + r"\xff\xff"

Word = str | Path


def run(*command: Word, cwd: Path | None = None, timeout: float | None = None) -> None:
    subprocess.run(command, check=True, cwd=cwd, timeout=timeout)


def output(*command: Word) -> str:
    return subprocess.check_output(command, text=True)


def program_wheel(dist: Path, machine: str) -> Path:
    found = list(dist.glob(f"concord_server-{VERSION}-*-manylinux_*_{machine}.whl"))
    assert len(found) == 1, f"{dist} needs one wheel for {machine}, and has {len(found)}"
    return found[0]


def wheels(dist: Path, machine: str) -> list[Path]:
    return [dist / f"concord_kv-{VERSION}-py3-none-any.whl", program_wheel(dist, machine)]


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def write_example(work: Path) -> None:
    (work / "example.py").write_text(re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text(), re.S)[0])
    (work / "first_job.py").write_text(FIRST_JOB)


def conda(prefix: Path, platform: str, *packages: str) -> Path:
    """Installs packages with the old glibc, and returns the directory that has the latter."""
    options = ["--quiet", "--yes", "--no-pyc", "--channel", "conda-forge", "--platform", platform, "--prefix", prefix]
    run("micromamba", "create", *options, f"sysroot_{platform}=2.{GLIBC_MINOR}", *packages)
    return next(prefix.glob("*-conda-linux-gnu/sysroot"))


def download(python: Word, machine: str, to: Path, *requirements: Word) -> None:
    """Downloads wheels that run with the old glibc."""
    tags = ["manylinux2014", *(f"manylinux_2_{minor}" for minor in range(5, GLIBC_MINOR + 1))]
    platforms = [f"--platform={tag}_{machine}" for tag in tags]
    run(python, *PIP, "download", "--only-binary=:all:", *platforms, "--dest", to, *requirements)


def files(dist: Path, work: Path) -> None:
    """auditwheel agrees with each tag, and the three files of a platform have the same program and licences."""
    lines = (ROOT / "python/requirements-dist.txt").read_text().splitlines()
    run(sys.executable, "-m", "venv", work / "tools")
    run(work / "tools/bin/python", *PIP, "install", *(line for line in lines if line.startswith("auditwheel")))
    for machine, debian in DEBIAN_MACHINES.items():
        wheel, package = program_wheel(dist, machine), dist / f"concord_{VERSION}_{debian}.deb"
        tag = json.loads(output(work / "tools/bin/auditwheel", "show", "--json", wheel))["overall_tag"]
        minor = int(tag.split("_")[2])
        assert wheel.name.endswith(f"-{tag}.whl") and minor <= GLIBC_MINOR, (wheel.name, tag)
        fields = output("dpkg-deb", "--field", package, "Architecture", "Depends")
        assert f"Architecture: {debian}\n" in fields and f"libc6 (>= 2.{minor})" in fields, fields

        run("dpkg-deb", "--extract", package, work / debian)
        program = digest((work / debian / "usr/bin/concord").read_bytes())
        # The linker has taken the build of mimalloc from concord-allocator.
        assert b"no_large_pages" in (work / debian / "usr/bin/concord").read_bytes()
        assert (work / debian / "usr/share/man/man1/concord.1").is_file()
        for unit in ("lib/systemd/system/concord.service", "usr/share/doc/concord/concord-serve.service"):
            assert "\nExecStart=/usr/bin/concord " in (work / debian / unit).read_text(), unit
        name = f"concord-{VERSION}-{machine}-linux"
        with tarfile.open(dist / f"{name}.tar.gz") as archive, zipfile.ZipFile(wheel) as zipped:
            assert digest(archive.extractfile(f"{name}/bin/concord").read()) == program
            for page in re.findall(r"\]\((docs/[^)#]+)", (ROOT / "README.md").read_text()):
                assert archive.getmember(f"{name}/{page}").isfile(), page
                assert (work / debian / "usr/share/doc/concord" / page).is_file(), page
            assert digest(zipped.read(f"concord_server-{VERSION}.data/scripts/concord")) == program
            for licence in ("LICENSE-APACHE", "LICENSE-MIT", "LICENSE-THIRD-PARTY"):
                text = (ROOT / licence).read_bytes()
                assert archive.extractfile(f"{name}/{licence}").read() == text, licence
                assert zipped.read(f"concord_server-{VERSION}.dist-info/licenses/{licence}") == text, licence
                assert text in (work / debian / "usr/share/doc/concord/copyright").read_bytes(), licence
        print(f"{machine}: {tag}, with one program in the wheel, the archive and the Debian package")


def first_job(dist: Path, work: Path) -> None:
    """An empty virtual environment completes the README's job in time."""
    write_example(work)
    python = work / "environment/bin/python"
    started = time.monotonic()
    run(sys.executable, "-m", "venv", work / "environment")
    run(python, *PIP, "install", "--no-cache-dir", *wheels(dist, "x86_64"))
    # The namespace ends the program that the example starts. Without a PATH, only that of the wheel is found.
    alone = ["bwrap", "--dev-bind", "/", "/", "--unshare-pid", "--proc", "/proc", "--die-with-parent", "--clearenv"]
    run(*alone, python, "first_job.py", cwd=work, timeout=EXAMPLE_SECONDS_MAX)
    seconds = time.monotonic() - started
    print(f"{seconds:.1f} s from an empty directory to the first completed job")
    assert seconds < FIRST_JOB_SECONDS_MAX


def old_glibc(dist: Path, work: Path) -> None:
    """The Python tests pass in a root file system that has no library of this machine."""
    prefix, downloads = work / "python", work / "downloads"
    python, requirements = prefix / "bin/python", f"--requirement={ROOT}/python/requirements-test.txt"
    # The wheel of greenlet needs the C++ library.
    sysroot = conda(prefix, "linux-64", "python=3.11", "pip", "bash", "coreutils", "libstdcxx")
    download(python, "x86_64", downloads, requirements, *wheels(dist, "x86_64"))
    (prefix / "bin/sh").symlink_to("bash")
    (work / "etc").mkdir()
    (work / "etc/hosts").write_text("127.0.0.1 localhost\n")
    (work / "etc/passwd").write_text("root:x:0:0::/tmp:/bin/sh\n")
    inside = [
        *("bwrap", "--unshare-all", "--uid", "0", "--gid", "0", "--hostname", "localhost", "--die-with-parent"),
        *("--proc", "/proc", "--dev", "/dev", "--tmpfs", "/tmp", "--ro-bind", work / "etc", "/etc"),
        *("--ro-bind", sysroot / "lib64", "/lib64", "--ro-bind", sysroot / "usr", "/usr"),
        *("--symlink", prefix / "bin", "/bin", "--bind", work, work, "--ro-bind", ROOT, ROOT),
        *("--clearenv", "--setenv", "PATH", prefix / "bin", "--chdir", ROOT / "python", python),
    ]
    found = output(*inside, "-c", "import os; print(os.confstr('CS_GNU_LIBC_VERSION'))").strip()
    assert found == f"glibc 2.{GLIBC_MINOR}", found
    offline = ["--no-index", "--find-links", downloads, "--root-user-action=ignore"]
    run(*inside, *PIP, "install", *offline, requirements, "concord-kv")
    # Some tests hide the program. The package would still find it through a wheel on `sys.path`.
    run(*inside, *PIP, "install", *offline, "--target", work / "program", "concord-server")
    (prefix / "bin/concord").symlink_to(work / "program/bin/concord")
    run(*inside, "-m", "pytest", "--quiet", "--numprocesses=3", "-o", "pythonpath=", "-p", "no:cacheprovider")
    print(f"the Python tests pass with {found}")


def arm64(dist: Path, work: Path) -> None:
    """An ARM64 Python installs the wheels and runs the README's example, with the old glibc in QEMU."""
    prefix, downloads = work / "python", work / "downloads"
    sysroot = conda(prefix, "linux-aarch64", "python")
    version = next(prefix.glob("conda-meta/python-3.*.json")).name.split("-")[1]
    download(sys.executable, "aarch64", downloads, f"--python-version={version}", *wheels(dist, "aarch64"))
    write_example(work)
    # The example starts the program itself, so the kernel must know QEMU. The rule holds only in this namespace.
    # The server inherits few variables, so a flag names the libraries.
    emulator = work / "emulator"
    emulator.write_text(f'#!/bin/sh\nexec {shutil.which("qemu-aarch64")} -L {shlex.quote(str(sysroot))} "$@"\n')
    emulator.chmod(0o755)
    rule = f":arm64:M::{ARM64_MAGIC}:{ARM64_MASK}:{emulator}:"
    script = f"""
        mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
        printf %s {shlex.quote(rule)} > /proc/sys/fs/binfmt_misc/register
        export PATH=/nonexistent
        python/bin/python -m venv environment
        environment/bin/python {shlex.join(PIP)} install --no-index --find-links downloads concord-kv concord-server
        environment/bin/python first_job.py
    """
    alone = ["unshare", "--map-root-user", "--mount-proc", "--pid", "--kill-child"]
    run(*alone, "sh", "-ec", script, cwd=work, timeout=EXAMPLE_SECONDS_MAX)


TESTS = {"files": files, "first-job": first_job, "old-glibc": old_glibc, "arm64": arm64}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dist", type=Path, help="the directory of the files")
    parser.add_argument("test", choices=TESTS)
    arguments = parser.parse_args()
    os.environ.pop("PYTHONPATH", None)
    work = Path(tempfile.mkdtemp(prefix="concord-dist-"))
    try:
        TESTS[arguments.test](arguments.dist.resolve(), work)
    except BaseException:
        print(f"the files of the test are in {work}", file=sys.stderr)
        raise
    shutil.rmtree(work)


if __name__ == "__main__":
    main()
