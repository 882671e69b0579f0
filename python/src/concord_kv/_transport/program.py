"""Finds the program `concord`, and runs `concord serve`. That command detaches the server, and reports its start."""

import os
import select
import shutil
import subprocess
import sys

from .._drivers import Driver, TimedOut
from .._errors import OpenError
from .connection import Timeouts

_OUTPUT_BYTES_MAX = 16 << 10
# For a command that is killed itself. It repeats the start of a killed server.
_STARTS_MAX = 3
_POLL_SECONDS = 0.01
_REMEDY = "install the wheel of crates/concord-server from the same release as this package"


def find() -> str:
    beside = os.path.dirname(sys.executable or "")
    found = shutil.which("concord", path=beside) or shutil.which("concord")
    if found is None:
        raise OpenError("open_failed", f"the program `concord` is neither in {beside} nor on PATH: {_REMEDY}")
    return os.path.abspath(found)


async def serve(directory: str, driver: Driver, timeouts: Timeouts) -> None:
    """Returns when some process serves the directory."""
    program = find()
    for _ in range(_STARTS_MAX):
        status, output = await _run(program, directory, driver, timeouts)
        if status >= 0:
            break
    if "unrecognized subcommand" in output:
        raise OpenError("open_failed", f"{program} is too old, it has no command `serve`: {_REMEDY}")
    if status != 0:
        cause = output or f"it has ended with status {status}; run `concord serve --foreground` to see why"
        raise OpenError("open_failed", f"{program} cannot serve {directory}: {cause}")


async def _run(program: str, directory: str, driver: Driver, timeouts: Timeouts) -> tuple[int, str]:
    with _start(program, directory) as starter:
        try:
            output = await _output(starter, driver, timeouts)
        except TimedOut:
            raise TimedOut("the program is still starting: call again, or use a longer timeout") from None
        finally:
            starter.kill()
    return starter.returncode, output


def _start(program: str, directory: str) -> subprocess.Popen[bytes]:
    try:
        return subprocess.Popen(
            [program, "serve", directory],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            env={name: value for name, value in os.environ.items() if not name.startswith("CONCORD_")},
            # Ctrl-C is for the application.
            start_new_session=True,
        )
    except OSError as error:
        raise OpenError("open_failed", f"cannot run {program}: {error.strerror}; {_REMEDY}") from error


async def _output(process: subprocess.Popen[bytes], driver: Driver, timeouts: Timeouts) -> str:
    """Waits for the end of the process, not for that of its pipe, which a concurrent fork may have copied."""
    assert process.stderr is not None
    pipe = process.stderr.fileno()
    output = b""
    while True:
        has_ended = process.poll() is not None
        pause = min(_POLL_SECONDS, timeouts.next_wait())
        if await driver.is_ready(pipe, select.POLLIN, pause) and (chunk := os.read(pipe, _OUTPUT_BYTES_MAX)):
            output = (output + chunk)[-_OUTPUT_BYTES_MAX:]
        elif has_ended:
            return output.decode(errors="replace").strip()
        else:
            await driver.sleep(pause)
