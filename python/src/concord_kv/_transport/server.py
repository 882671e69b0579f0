"""A server on the network: its URL, its credentials and TLS."""

import base64
import os
import re
import socket
import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any
from urllib.parse import SplitResult, quote, unquote, urlsplit

from .._drivers import Driver
from .._errors import OpenError
from .._values import text
from .connection import Connection, Timeouts

Path = str | os.PathLike[str]


@dataclass(frozen=True)
class Certificates:
    """PEM files. Without `ca_cert`, the authorities of the system apply."""

    ca_cert: Path | None
    client_cert: Path | None
    client_key: Path | None

    def load(self) -> ssl.SSLContext:
        if self.client_key and not self.client_cert:
            raise ValueError("a client key needs a client certificate")
        try:
            context = ssl.create_default_context(cafile=self.ca_cert)
            if self.client_cert:
                # Without a password, OpenSSL would ask for one at the terminal.
                context.load_cert_chain(self.client_cert, self.client_key, password="")
        except OSError as error:
            message = f"cannot load the certificates: {error}; name readable PEM files, with a key without password"
            raise OpenError("open_failed", message) from error
        return context


class Server:
    is_remote = True

    def __init__(self, url: str, token: str | None, certificates: Certificates) -> None:
        parts = _split(text(url, "an endpoint").strip())
        authority = parts.netloc.rpartition("@")[2]
        self.base_path = quote(parts.path.rstrip("/"), safe="/%")
        self.name = f"{parts.scheme}://{authority}{self.base_path}"
        self.headers = f"host: {authority}\r\n{_credentials(parts, token)}"
        self._tls = certificates.load() if parts.scheme == "https" else None
        self._host = str(parts.hostname)
        self._port = parts.port or (443 if self._tls else 80)
        self._failures = 0

    async def connect(self, driver: Driver, timeouts: Timeouts) -> Connection:
        addresses = await self._resolve(driver, timeouts)
        # A silent address can use up an attempt, so the next one begins after it.
        first = self._failures
        failure = OSError("the name has no address")
        for number in range(first, first + len(addresses)):
            family, *_, address = addresses[number % len(addresses)]
            try:
                return await self._connect_to(family, address, driver, timeouts)
            except (TimeoutError, ssl.SSLError):
                self._failures = number + 1
                raise
            except OSError as error:
                failure = error
        raise failure

    async def _resolve(self, driver: Driver, timeouts: Timeouts) -> Sequence[Any]:
        resolve = partial(socket.getaddrinfo, self._host, self._port, type=socket.SOCK_STREAM)
        try:
            return resolve(flags=socket.AI_NUMERICHOST)
        except socket.gaierror:
            return await driver.offload(resolve, timeouts.next_wait())

    async def _connect_to(self, family: int, address: Any, driver: Driver, timeouts: Timeouts) -> Connection:
        sock = socket.socket(family)
        connection = Connection(driver, sock)
        try:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await connection.connect(address, timeouts)
            if self._tls:
                await connection.start_tls(self._tls, self._host, timeouts)
        except BaseException:
            connection.close()
            raise
        return connection


def _split(url: str) -> SplitResult:
    try:
        parts = urlsplit(url if "://" in url else f"http://{url}")
        has_address = parts.hostname and parts.hostname.encode("idna") and parts.port != 0
        if has_address and parts.scheme in ("http", "https") and not re.search(r"[\s?#]", url):
            return parts
    except ValueError:
        # Its text can quote a password.
        pass
    raise ValueError("an endpoint must have the form http://HOST:PORT or https://HOST:PORT")


def _credentials(url: SplitResult, token: str | None) -> str:
    """Returns the headers for the token, and for the user of a proxy."""
    if token is not None:
        token = text(token, "the token").strip()
        if not re.fullmatch(r"[!-~]+", token):
            raise ValueError("the token must be printable ASCII without spaces")
    if url.username is None:
        return f"authorization: Bearer {token}\r\n" if token else ""
    user = base64.b64encode(unquote(f"{url.username}:{url.password or ''}").encode()).decode()
    proxy = f"authorization: Basic {user}\r\n"
    return f"{proxy}x-api-key: {token}\r\n" if token else proxy
