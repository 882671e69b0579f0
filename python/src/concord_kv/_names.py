"""The names of locks, elections, rate limiters and queues."""

import re
from urllib.parse import quote

from ._errors import Error
from ._transport.messages import segment
from ._values import text

# Half of what a name may have.
_ESCAPED_BYTES_MAX = 256
_is_of_tenant = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.@-]*#[^#]*").fullmatch


def escape_name(part: str) -> str:
    """Turns any text, such as that of a request, into a part of the name of a lock, rate limiter or queue.

    Different texts give different results. Letters, digits and `_.-~` stay, the rest is percent-encoded, and a result
    of more than 256 bytes becomes a hash. So the text cannot select a tenant, or make the name invalid.
    """
    escaped = quote(text(part, "the text"), safe="", errors="surrogatepass")
    if len(escaped) > _ESCAPED_BYTES_MAX:
        # Its import would slow down each start.
        import hashlib

        return f"sha256={hashlib.sha256(escaped.encode()).hexdigest()}"
    return escaped


def name_segment(name: str, what: str) -> str:
    """Returns a name as a part of a path."""
    if "#" in text(name, what) and not _is_of_tenant(name):
        message = f"{what} can have `#` only after the id of a tenant: pass other text through concord_kv.escape_name"
        raise Error("invalid_request", message)
    return segment(name, what)
