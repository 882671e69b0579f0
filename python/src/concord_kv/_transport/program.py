"""Finds the program `concord`, and runs `concord serve`. That command detaches the server, and reports its start."""

import contextlib
import glob
import os
import posix
import select
import shutil
import signal
import sys
from collections.abc import Iterator

from .._drivers import Driver, TimedOut
from .._errors import OpenError
from .connection import Timeouts

_OUTPUT_BYTES_MAX = 16 << 10
# For a command that is killed itself. It repeats the start of a killed server.
_STARTS_MAX = 3
_POLL_SECONDS = 0.01
_REMEDY = "install the program of this release with `pip install 'concord-kv[server]'`"
_REMEDY_IF_MISSING = f"{_REMEDY}, or run `cargo build` in a checkout and add its target/debug to PATH"


def find() -> str:
    """Looks where the installed wheel has put the program, then beside the interpreter, and then on PATH."""
    beside = _interpreter_folder()
    for folder in (*_wheel_folders(), beside, None):
        if found := shutil.which("concord", path=folder):
            return os.path.abspath(found)
    raise OpenError("open_failed", f"the program `concord` is neither in {beside} nor on PATH: {_REMEDY_IF_MISSING}")


def _wheel_folders() -> Iterator[str]:
    """Reads the wheel's list of files itself, because importing `importlib.metadata` would slow down each start."""
    for packages in map(str, sys.path):
        for record in glob.glob(os.path.join(glob.escape(packages), "concord_server-*.dist-info", "RECORD")):
            with contextlib.suppress(OSError), open(record, errors="surrogateescape") as lines:
                for line in lines:
                    folder, name = os.path.split(line.partition(",")[0])
                    if name == "concord":
                        yield os.path.normpath(os.path.join(packages, folder))
            # `pip install --target` moves the program after it has written the list.
            yield os.path.join(packages, "bin")


def _interpreter_folder() -> str:
    folder, name = os.path.split(sys.executable or "")
    # A server that embeds Python, such as uWSGI, names its own program there.
    return folder if name.startswith(("python", "pypy")) else os.path.join(sys.prefix, "bin")


async def serve(directory: str, driver: Driver, timeouts: Timeouts) -> OpenError | None:
    """Returns when some process serves the directory, or raises `OpenError`.

    An application that ignores SIGCHLD, or reaps all children, hides the status of the command. If the command has
    printed something then, this returns the error that applies unless the directory is served.
    """
    program = find()
    for _ in range(_STARTS_MAX):
        status, output = await _run(program, directory, driver, timeouts)
        if status is None or status >= 0:
            break
    if "unrecognized subcommand" in output:
        raise OpenError("open_failed", f"{program} is too old, it has no command `serve`: {_REMEDY}")
    cause = output or f"it has ended with status {status}; run `concord serve --foreground` to see why"
    failure = OpenError("open_failed", f"{program} cannot serve {directory}: {cause}")
    if status:
        raise failure
    return failure if status is None and output else None


async def _run(program: str, directory: str, driver: Driver, timeouts: Timeouts) -> tuple[int | None, str]:
    with contextlib.closing(_Command(program, directory)) as command:
        try:
            output = await _output(command, driver, timeouts)
        except TimedOut:
            raise TimedOut("the program is still starting: call again, or use a longer timeout") from None
    return command.status, output


class _Command:
    """A running `concord serve`. It uses `posix`, because gevent starts processes only in the main thread."""

    def __init__(self, program: str, directory: str) -> None:
        # Negative for a signal. It stays `None` if the application has taken it.
        self.status: int | None = None
        self._has_ended = False
        self.errors, writing = os.pipe()
        try:
            self._pid = _spawn(program, directory, writing)
        except OSError as error:
            os.close(self.errors)
            raise OpenError("open_failed", f"cannot run {program}: {error.strerror}; {_REMEDY}") from error
        finally:
            os.close(writing)

    def has_ended(self) -> bool:
        if not self._has_ended:
            self._reap(os.WNOHANG)
        return self._has_ended

    def close(self) -> None:
        os.close(self.errors)
        if not self.has_ended():
            with contextlib.suppress(ProcessLookupError):
                os.kill(self._pid, signal.SIGKILL)
            self._reap(0)

    def _reap(self, options: int) -> None:
        try:
            pid, status = posix.waitpid(self._pid, options)
        except ChildProcessError:
            self._has_ended = True
            return
        if pid:
            self._has_ended = True
            self.status = os.waitstatus_to_exitcode(status)


def _spawn(program: str, directory: str, errors: int) -> int:
    return posix.posix_spawn(
        program,
        [program, "serve", directory],
        {name: value for name, value in os.environ.items() if not name.startswith("CONCORD_")},
        file_actions=[
            (os.POSIX_SPAWN_DUP2, errors, 2),
            (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
            (os.POSIX_SPAWN_OPEN, 1, os.devnull, os.O_WRONLY, 0),
        ],
        # Ctrl-C is for the application.
        setpgroup=0,
        setsigmask=(),
        setsigdef=(signal.SIGCHLD, signal.SIGPIPE, signal.SIGTERM, signal.SIGXFSZ),
    )


async def _output(command: _Command, driver: Driver, timeouts: Timeouts) -> str:
    """Waits for the end of the process, not for that of its pipe, which a concurrent fork may have copied."""
    pipe = command.errors
    output = b""
    while True:
        has_ended = command.has_ended()
        pause = min(_POLL_SECONDS, timeouts.next_wait())
        if await driver.is_ready(pipe, select.POLLIN, pause) and (chunk := os.read(pipe, _OUTPUT_BYTES_MAX)):
            output = (output + chunk)[-_OUTPUT_BYTES_MAX:]
        elif has_ended:
            return output.decode(errors="replace").strip()
        else:
            await driver.sleep(pause)
