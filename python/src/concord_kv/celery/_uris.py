"""The URIs of the adapters, as kombu and Celery pass them on and show them."""

import re

_TOKEN = re.compile(r"([a-z+]+://)(?!/)(.*)@(.*)", re.DOTALL)


def restore(uri: str) -> str:
    """Both libraries cut `concord+` off a URI."""
    return uri if uri.startswith("concord") else f"concord+{uri}"


def split_token(uri: str) -> tuple[str, str | None]:
    """Returns the URI without its token, and the token as it is written there."""
    found = _TOKEN.fullmatch(uri)
    if found is None or not found[2].startswith(":"):
        return uri, None
    return found[1] + found[3], found[2][1:]


def with_token(uri: str, token: str | None) -> str:
    """A URI without hosts takes none."""
    return uri.replace("://", f"://:{token}@", 1) if token and re.search("://[^/]", uri) else uri


def masked(uri: str, mask: str = "**") -> str:
    """Also hides the credentials of an invalid URI."""
    found = _TOKEN.fullmatch(uri)
    return uri if found is None else f"{found[1]}:{mask}@{found[3]}"
