"""Requests and responses of the HTTP API."""

import json
from dataclasses import dataclass, field
from urllib.parse import quote

from .._errors import Error, OutcomeUnknown, Unavailable, from_server
from .._values import Fields, text

# Proxies commonly end a request after 50 or 60 seconds of silence, and nginx then avoids its node.
POLL_SECONDS_MAX = 20

_encode = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode
# Unlike `json.loads`, it does not search for white space around the answer.
_decode = json.JSONDecoder().raw_decode


def segment(name: str, what: str) -> str:
    """Returns a name as a part of a path. An empty one would select another route."""
    if not text(name, what):
        raise Error("invalid_request", f"{what} must not be empty")
    return quote(name, safe=":")


def encode_request(method: str, base_path: str, path: str, headers: str, body: str = "") -> bytes:
    return f"{method} {base_path}/api/v1{path} HTTP/1.1\r\n{headers}\r\n{body}".encode()


def _check_unicode(body: Fields) -> None:
    try:
        json.dumps(body, ensure_ascii=False).encode("utf-16", "surrogatepass").decode("utf-16")
    except UnicodeError:
        message = "a str has a lone surrogate, which is not Unicode: replace it, or store bytes"
        raise Error("invalid_value", message) from None


@dataclass(slots=True, repr=False)
class Request:
    method: str
    # Below /api/v1, with the query.
    path: str
    body: Fields | None = None
    # Whether a repetition could do harm. Such a request gets a write id.
    is_write: bool = False
    # Whether it may exceed the limit of concurrent requests, as those of leases and workers must.
    is_urgent: bool = False
    # How long the server may hold a long poll. The caller repeats it, because it knows how long it still waits.
    wait: float = 0
    # Replaces the timeout of the handle.
    timeout: float | None = None
    # Replaces a new write id.
    write_id: str | None = None
    # Whether it tries each endpoint only once.
    is_probe: bool = False
    # Whether it is a probe while an outage is known.
    fails_fast: bool = False
    # Whether it is repeated until its timeout after `rate_limited` and `overloaded` too.
    outlasts_throttling: bool = False
    # Whether a closed handle still sends it. A release can be under way when its handle is closed.
    outlasts_close: bool = False
    # Whether the token file is read again after `forbidden` too. Only for reads.
    reloads_token_if_forbidden: bool = False
    # Whether its first failure ends it.
    is_tried_once: bool = False
    # A larger answer ends it with `AnswerTooLarge`.
    answer_bytes_max: int | None = None
    # Further lines of its head.
    headers: str = ""
    _content: str = field(init=False, default="")

    def __post_init__(self) -> None:
        if self.body is not None:
            self._content = _encode(self.body)
            if "\\ud" in self._content:
                _check_unicode(self.body)

    def encode(self, base_path: str, headers: str) -> bytes:
        headers += self.headers
        if self.body is not None:
            # The text is ASCII, so its length is that of its bytes.
            headers += f"content-type: application/json\r\ncontent-length: {len(self._content)}\r\n"
        return encode_request(self.method, base_path, self.path, headers, self._content)


@dataclass(slots=True, repr=False)
class Response:
    status: int
    headers: dict[bytes, bytes]
    body: bytes

    def data(self, has_answered: bool) -> Fields:
        """Returns the data of a success, or raises the error. `has_answered`: a node has answered at this address."""
        try:
            answer, _ = _decode(self.body.decode())
            if self.status == 200:
                data: Fields = answer["data"]
                return data
            found = answer["error"]
            error = from_server(found["code"], found["message"], dict(found["details"]))
        except (ValueError, KeyError, TypeError):
            raise self._foreign(has_answered) from None
        raise error

    def revision(self) -> int | None:
        return self._number(b"x-concord-revision")

    def required_revision(self) -> int:
        revision = self.revision()
        if revision is None:
            raise Error("bad_response", "the answer lacks X-Concord-Revision: let the proxy pass on this header")
        return revision

    def age(self) -> float | None:
        """Returns how many seconds the data of an eventual read can be behind, or `None` for another read."""
        age_ms = self._number(b"x-concord-staleness-ms")
        return None if age_ms is None else age_ms / 1000

    def _number(self, header: bytes) -> int | None:
        for name, value in self.headers.items():
            if name.lower() == header and value.isdigit():
                return int(value)
        return None

    def _foreign(self, has_answered: bool) -> Error:
        """Returns the error for the answer of a proxy, or of another program."""
        message = f"the answer with HTTP status {self.status} is not one of Concord"
        details = {"status": self.status}
        if self.status in (413, 414, 431):
            return Error("invalid_request", "the request is too large for the server or its proxy", details)
        # A proxy does not forward what it rejects. It may have done so before its timeout.
        if not 300 <= self.status < 500 or self.status == 408:
            return OutcomeUnknown("bad_response", message, details)
        if has_answered:
            return Unavailable("bad_response", f"{message}: check the proxy", details)
        return Error("bad_response", f"{message}: check the endpoint", details)
