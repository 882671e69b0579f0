"""What the tests share: the two stores, and the wait for a condition. They run under `isolated`."""

import contextlib
import socket
import subprocess
import time
from pathlib import Path

STORES = ["redis", "concord"]
PATIENCE = 180


def wait(what, condition, seconds=PATIENCE):
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, f"not in time: {what}"
        time.sleep(0.2)
    return result


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def listens(port):
    with contextlib.suppress(ConnectionError), socket.create_connection(("127.0.0.1", port)):
        return True
    return False


def concord_uri(directory):
    return f"concord://{Path(directory).resolve()}"


class Redis:
    """A Redis that keeps its data when its process is killed. It ends with the namespace."""

    def __init__(self, directory):
        self.directory = Path(directory)
        self.directory.mkdir()
        self.port = free_port()
        self.uri = f"redis://127.0.0.1:{self.port}"
        self.start()

    def start(self):
        command = ["redis-server", "--bind", "127.0.0.1", "--port", str(self.port), "--logfile", "redis.log"]
        self.process = subprocess.Popen([*command, "--appendonly", "yes", "--save", ""], cwd=self.directory)
        wait("Redis listens", lambda: listens(self.port))
