"""A TCP relay on loopback, by which a test interrupts, delays or slows the way to its bucket."""

import contextlib
import math
import socket
import threading
import time
from collections.abc import Callable, Iterator


class Relay:
    def __init__(self, target: str, delay_s: float = 0, upload_bytes_per_s: float = math.inf) -> None:
        self.delay_s, self.upload_bytes_per_s = delay_s, upload_bytes_per_s
        host, port = target.split(":")
        self.target, self.listener = (host, int(port)), socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.is_broken, self.flows = False, threading.Event()
        self.flows.set()
        threading.Thread(target=self.accept, daemon=True).start()

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    @contextlib.contextmanager
    def broken(self) -> Iterator[None]:
        """Closes each connection that sends something."""
        self.is_broken = True
        try:
            yield
        finally:
            self.is_broken = False

    @contextlib.contextmanager
    def silent(self) -> Iterator[None]:
        """Holds all bytes back. They arrive afterwards, also if their sender has given up."""
        self.flows.clear()
        try:
            yield
        finally:
            self.flows.set()

    def accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError), client, socket.create_connection(self.target) as server:
            asked = threading.Event()

            def ask(size: int) -> None:
                asked.set()
                time.sleep(size / self.upload_bytes_per_s)

            def delay_once(_size: int) -> None:
                if asked.is_set():
                    asked.clear()
                    time.sleep(self.delay_s)

            answers = threading.Thread(target=self.copy, args=(server, client, delay_once), daemon=True)
            answers.start()
            self.copy(client, server, ask)
            answers.join()

    def copy(self, source: socket.socket, sink: socket.socket, on_data: Callable[[int], None]) -> None:
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (data := source.recv(1 << 16)) and self.flows.wait() and not self.is_broken:
                on_data(len(data))
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
