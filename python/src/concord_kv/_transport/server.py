"""A server on the network: its URL, its credentials and TLS."""

import _socket
import base64
import re
import socket
import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any
from urllib.parse import SplitResult, quote, unquote, urlsplit

from .._drivers import Driver
from .._values import text
from .connection import Connection, Timeouts
from .credentials import Path, Tls, TokenFile, check_token

_NODE_PORT = 4000


@dataclass(frozen=True)
class Certificates:
    """PEM files. Without `ca_cert`, the authorities of the system apply."""

    ca_cert: Path | None
    client_cert: Path | None
    client_key: Path | None

    def demand_tls(self) -> bool:
        return bool(self.ca_cert or self.client_cert or self.client_key)


class Server:
    is_remote = True

    def __init__(self, url: str, token: str | TokenFile | None, certificates: Certificates) -> None:
        parts = _parse(text(url, "an endpoint").strip(), certificates)
        authority = parts.netloc.rpartition("@")[2]
        self.base_path = quote(parts.path.rstrip("/"), safe="/%")
        self.name = f"{parts.scheme}://{authority}{self.base_path}"
        self.headers = f"host: {authority}\r\n{_proxy_user(parts)}"
        # The user of a proxy takes the usual header.
        self.token_header = "authorization: Bearer " if parts.username is None else "x-api-key: "
        self.token_file = token if isinstance(token, TokenFile) else None
        if token is not None and not isinstance(token, TokenFile):
            self.headers += f"{self.token_header}{check_token(token)}\r\n"
        self._tls: Tls | None = None
        if parts.scheme == "https":
            self._tls = Tls(certificates.ca_cert, certificates.client_cert, certificates.client_key)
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
        try:
            # gevent would use a thread for the function of `socket`, although an address needs no lookup.
            return _socket.getaddrinfo(self._host, self._port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
        except socket.gaierror:
            resolve = partial(socket.getaddrinfo, self._host, self._port, type=socket.SOCK_STREAM)
            return await driver.offload(resolve, timeouts.next_wait())

    async def _connect_to(self, family: int, address: Any, driver: Driver, timeouts: Timeouts) -> Connection:
        sock = socket.socket(family)
        connection = Connection(driver, sock)
        try:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await connection.connect(address, timeouts)
            if self._tls:
                await connection.start_tls(self._tls.context(), self._host, timeouts)
        except BaseException:
            connection.close()
            raise
        return connection


def _parse(url: str, certificates: Certificates) -> SplitResult:
    """With certificates, no endpoint is plain: the token would cross the network before a node could refuse it."""
    if not certificates.demand_tls():
        return _split(url if "://" in url else f"http://{url}")
    if "://" not in url:
        parts = _split(f"https://{url}")
        return parts if parts.port else _split(parts._replace(netloc=f"{parts.netloc}:{_NODE_PORT}").geturl())
    parts = _split(url)
    if parts.scheme == "http":
        raise ValueError("an endpoint with http:// would send plain text, but certificates are given: use https://")
    return parts


def _split(url: str) -> SplitResult:
    try:
        parts = urlsplit(url)
        has_address = parts.hostname and parts.hostname.encode("idna") and parts.port != 0
        if has_address and parts.scheme in ("http", "https") and not re.search(r"[\s?#]", url):
            return parts
    except ValueError:
        # Its text can quote a password.
        pass
    raise ValueError("an endpoint must have the form http://HOST:PORT or https://HOST:PORT")


def _proxy_user(url: SplitResult) -> str:
    if url.username is None:
        return ""
    user = base64.b64encode(unquote(f"{url.username}:{url.password or ''}").encode()).decode()
    return f"authorization: Basic {user}\r\n"
