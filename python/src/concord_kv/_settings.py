"""Where a handle finds its store: by arguments, by environment variables, or by the URI of an adapter.

No error quotes an endpoint or a URI, because they can contain a password.
"""

import os
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from urllib.parse import unquote

from ._errors import OpenError
from ._times import Duration, seconds
from ._transport.connection import Endpoint
from ._transport.credentials import Path, TokenFile
from ._transport.directory import Directory
from ._transport.server import Certificates, Server

TIMEOUT_DEFAULT = 10
_UNIT_SECONDS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600}


@dataclass(frozen=True)
class Settings:
    endpoints: Sequence[Endpoint]
    timeout: float
    # Whether they are those of the URI `concord://`. An adapter keeps its client for the life of the process.
    is_of_variables: bool = False

    def __post_init__(self) -> None:
        if not self.endpoints:
            raise ValueError("name at least one endpoint")
        if self.timeout <= 0:
            raise ValueError("the timeout must be positive")

    def shares_endpoint(self, other: "Settings") -> bool:
        return any(mine.name == theirs.name for mine in self.endpoints for theirs in other.endpoints)

    def sends_plain_text(self) -> bool:
        """The socket of a directory does not count, because it does not leave the machine."""
        return any(endpoint.is_remote and not endpoint.name.startswith("https:") for endpoint in self.endpoints)

    def __str__(self) -> str:
        return ", ".join(endpoint.name for endpoint in self.endpoints)


def of_directory(directory: Path, timeout: Duration) -> Settings:
    return Settings([Directory(os.fsdecode(directory))], seconds(timeout))


def of_servers(
    urls: str | Iterable[str],
    token: str | None,
    timeout: Duration,
    certificates: Certificates,
    token_file: Path | None = None,
) -> Settings:
    if token is not None and token_file is not None:
        raise ValueError("give either token or token_file")
    source = token if token_file is None else TokenFile(token_file)
    if isinstance(urls, str):
        urls = [url for url in urls.split(",") if url.strip()]
    return Settings([Server(url, source, certificates) for url in urls], seconds(timeout))


def of_environment(certificates: Certificates | None = None) -> Settings:
    endpoints = _variable("ENDPOINTS")
    directory = _variable("DATA_DIR")
    if endpoints and not directory:
        token = _variable("TOKEN")
        token_file = None if token else _variable("TOKEN_FILE")
        return of_servers(endpoints, token, _timeout(), _certificates(certificates), token_file)
    if directory and not endpoints:
        return of_directory(directory, _timeout())
    raise OpenError("open_failed", "set exactly one of the variables CONCORD_ENDPOINTS and CONCORD_DATA_DIR")


def of_uri(uri: str, certificates: Certificates | None = None) -> Settings:
    """A URI has no options. The timeout comes from the variables, and so do the certificates that are not given."""
    if uri == "concord://":
        return replace(of_environment(certificates), is_of_variables=True)
    if directory := re.fullmatch(r"concord://(/[^?#]*)", uri):
        return of_directory(unquote(directory[1]), _timeout())
    servers = re.fullmatch(r"concord(?:\+(https))?://(?::([^@]+)@)?([^@/?#.][^@/?#]*)/?", uri)
    if servers is None and re.fullmatch(r"concord(\+https)?://[^/]+/\d+/?", uri):
        raise ValueError(
            "the URI must not end with the number of a database, because a store has none: separate caches by the "
            "option TENANT, and applications of Celery by the transport option global_keyprefix"
        )
    if servers is None:
        raise ValueError(
            "the URI must have one of the forms concord:///absolute/directory, concord://a:4000,b:4000, "
            "concord+https://:TOKEN@a:4000 and concord://"
        )
    scheme, token, hosts = servers.groups()
    urls = [f"{scheme}://{host}" if scheme else host for host in hosts.split(",")]
    return of_servers(urls, unquote(token) if token else None, _timeout(), _certificates(certificates))


def _variable(name: str) -> str | None:
    return os.environ.get(f"CONCORD_{name}") or None


def _certificates(given: Certificates | None) -> Certificates:
    ca_cert = (given and given.ca_cert) or _variable("CA_CERT")
    if given and (given.client_cert or given.client_key):
        return replace(given, ca_cert=ca_cert)
    return Certificates(ca_cert, _variable("CLIENT_CERT"), _variable("CLIENT_KEY"))


def _timeout() -> float:
    written = _variable("TIMEOUT")
    if written is None:
        return TIMEOUT_DEFAULT
    if written.isdecimal():
        return int(written)
    part = r"(\d+)(ms|s|m|h)"
    if not re.fullmatch(f"({part})+", written):
        raise OpenError("open_failed", "CONCORD_TIMEOUT must be a duration such as 10s or 500ms")
    return sum(int(number) * _UNIT_SECONDS[unit] for number, unit in re.findall(part, written))
