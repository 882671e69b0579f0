"""Child processes and their ports."""

import os
import pathlib
import socket
import subprocess


class Port:
    """A free port on loopback. It is bound but does not listen, so Linux gives it only to a process that names it."""

    def __init__(self) -> None:
        self.socket = socket.socket()
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.socket.bind(("127.0.0.1", 0))
        self.number = self.socket.getsockname()[1]
        self.address = f"127.0.0.1:{self.number}"

    def close(self) -> None:
        self.socket.close()


def environment(home: pathlib.Path, variables: dict[str, str]) -> dict[str, str]:
    """Inherits only PATH, so that no setting or credential of the caller reaches a process."""
    return {"PATH": os.environ["PATH"], "HOME": str(home), "NO_COLOR": "1"} | variables


def spawn(words: list[str], log: pathlib.Path, variables: dict[str, str]) -> subprocess.Popen:
    """Starts a process in the directory of its log."""
    with log.open("a") as output:
        env = environment(log.parent, variables)
        return subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=env, cwd=log.parent)
