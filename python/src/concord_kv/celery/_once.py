"""Makes the writes of a block apply once, although several workers may run that block.

Each write has a number. Its transaction stores a key with that number, and runs only if that key is absent.
"""

import contextlib
from collections.abc import Iterator
from contextvars import ContextVar
from dataclasses import dataclass

from .._client import Client
from .._values import Fields


@dataclass
class _Block:
    client: Client
    prefix: str
    # Once this key exists, the block has ended, and its other keys may be gone.
    end_key: str
    ttl: Fields
    writes: int = 0


_block: ContextVar[_Block | None] = ContextVar("concord_once", default=None)


@contextlib.contextmanager
def block(client: Client, prefix: str, end_key: str, ttl: Fields) -> Iterator[None]:
    token = _block.set(_Block(client, prefix, end_key, ttl))
    try:
        yield
    finally:
        _block.reset(token)


@contextlib.contextmanager
def guarded(client: Client, steps: list[Fields]) -> Iterator[Fields]:
    """Gives the transaction for these steps. A write that fails keeps its number for its retry."""
    current = _block.get()
    if current is None or not client.settings.shares_endpoint(current.client.settings):
        yield {"success": steps}
        return
    key = f"{current.prefix}{current.writes}"
    compares = [{"key": key, "exists": False}, {"key": current.end_key, "exists": False}]
    yield {"compare": compares, "success": [*steps, {"put": {"key": key, "value": None, **current.ttl}}]}
    current.writes += 1
