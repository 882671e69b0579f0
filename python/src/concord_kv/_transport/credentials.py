"""Certificates and token files. Their paths are resolved once, and their files can be replaced at any time."""

import codecs
import os
import re
import ssl
import stat

from .._errors import OpenError
from .._log import log
from .._values import text

Path = str | os.PathLike[str]

_TOKEN_BYTES_MAX = 16 << 10
# Spaces, control characters, and characters without a width, such as a byte order mark.
_BLANK = r"[\s\x00-\x1f\x7f-\x9f\u061c\u200b\u200e\u200f\u202a-\u202e\u2060\u2066-\u2069\ufeff]"
# The pairs of quotes, with those that word processors write.
_QUOTES = ('""', "''", "\u201c\u201d", "\u2018\u2019")


def _absolute(path: Path) -> str:
    """Keeps symbolic links, because a renewal can change them, as it does for a secret of Kubernetes."""
    name = os.fsdecode(path)
    return name if os.path.isabs(name) else os.path.join(os.getcwd(), name)


def check_token(token: str) -> str:
    token = text(token, "the token").strip()
    if not re.fullmatch(r"[!-~]+", token):
        raise ValueError("the token must be printable ASCII without spaces")
    return token


def _decoded(content: bytes) -> str:
    """Reads UTF-8, or UTF-16 with a byte order mark, as the command line does. No error quotes the content."""
    encoding = "utf-16" if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8"
    try:
        decoded = content.decode(encoding)
    except UnicodeDecodeError:
        raise UnicodeError("is neither UTF-8 nor UTF-16 with a byte order mark") from None
    if "\0" in decoded:
        raise UnicodeError("has a zero byte, like UTF-16 without a byte order mark or UTF-32")
    return decoded


def _cleaned(saved: str) -> str:
    """Removes the blanks and quotes that other programs leave around a token, as the command line does."""
    blanks = "".join(re.findall(_BLANK, saved))
    token = saved.strip(blanks)
    while len(token) > 1 and token[0] + token[-1] in _QUOTES and token[-1] not in token[1:-1]:
        token = token[1:-1].strip(blanks)
    return token


class TokenFile:
    def __init__(self, path: Path) -> None:
        self._path = _absolute(path)
        self.token = self._read()

    def reload(self) -> None:
        """Keeps the last token while the file has none, as in the middle of its replacement."""
        # A pipe has nothing more to read, and to open it could block.
        if not os.path.isfile(self._path):
            return
        try:
            self.token = self._read()
        except OpenError as error:
            log.warning("the handle keeps its last token: %s", error.message)

    def _read(self) -> str:
        try:
            with open(self._path, "rb") as file:
                content = file.read(_TOKEN_BYTES_MAX + 1)
        except OSError as error:
            raise OpenError("open_failed", f"cannot read the token file {self._path}: {error.strerror}") from error
        reason = "must contain one token and nothing else"
        if len(content) <= _TOKEN_BYTES_MAX:
            try:
                return check_token(_cleaned(_decoded(content)))
            except UnicodeError as error:
                reason = f"{error}: save it as UTF-8"
            except ValueError:
                pass
        raise OpenError("open_failed", f"the token file {self._path} {reason}")


class Tls:
    """Gives each new connection the certificates that the files have now."""

    def __init__(self, ca_cert: Path | None, client_cert: Path | None, client_key: Path | None) -> None:
        if client_key and not client_cert:
            raise ValueError("a client key needs a client certificate")
        self._ca_cert = _absolute(ca_cert) if ca_cert else None
        self._client_cert = _absolute(client_cert) if client_cert else None
        self._client_key = _absolute(client_key) if client_key else None
        versions = self._versions()
        # One attribute, so that a race between threads cannot pair old certificates with new versions.
        self._loaded = versions, self._load()

    def context(self) -> ssl.SSLContext:
        """Keeps the last certificates while the files do not load, as between the writes of a certificate and a key."""
        loaded_versions, context = self._loaded
        versions = self._versions()
        if versions == loaded_versions:
            return context
        try:
            context = self._load()
        except OpenError as error:
            log.warning("the handle keeps its last certificates: %s", error.message)
        self._loaded = versions, context
        return context

    def _versions(self) -> list[object]:
        return [_version_of(path) for path in (self._ca_cert, self._client_cert, self._client_key) if path]

    def _load(self) -> ssl.SSLContext:
        try:
            context = ssl.create_default_context(cafile=self._ca_cert)
            if self._client_cert:
                # Without a password, OpenSSL would ask for one at the terminal.
                context.load_cert_chain(self._client_cert, self._client_key, password="")
        except OSError as error:
            message = f"cannot load the certificates: {error}; name readable PEM files, with a key without password"
            raise OpenError("open_failed", message) from error
        return context


def _version_of(path: str) -> object:
    """Returns a value that changes with the file. A pipe has none, because it can be read only once."""
    try:
        found = os.stat(path)
    except OSError:
        return None
    if not stat.S_ISREG(found.st_mode):
        return None
    return found.st_ino, found.st_size, found.st_mtime_ns, found.st_ctime_ns
