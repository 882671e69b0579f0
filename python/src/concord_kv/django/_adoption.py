"""Tells the keys that an earlier cache has left from other data. A cache deletes each key that its tenant adopts."""

import re
from urllib.parse import urlencode

from .._client import Client
from .._values import Fields, decode_key, decode_value

# After the prefix: the hash that `Entries.key` makes, and for a lock also the lease of its holder.
_is_entry = re.compile(r"[0-9a-f]{32}").fullmatch
_is_lock = re.compile(r"lock:[0-9a-f]{32}#[0-9a-f]{16}").fullmatch
# Each pickle of protocol 2 or later begins with this byte, and ends with a stop.
_PICKLE_START = b"\x80"
_PICKLE_END = b"."
_PAGE_KEYS = 10_000
_SAMPLE_KEYS = 100


async def find_foreign_key(client: Client, prefix: str) -> str | None:
    """Returns a key with this prefix that no cache has written, if there is one. It holds one page at a time.

    A UUID looks like a hash, so the first values must also be those of a cache. Reading all values could take longer
    than a server allows the request that waits for this.
    """
    sample = await client.read("/kv?" + urlencode({"prefix": prefix, "limit": _SAMPLE_KEYS}))
    for record in sample["items"]:
        key = decode_key(record)
        if not _is_lock(key.removeprefix(prefix)) and not _has_value_of_entry(record):
            return key
    query = {"prefix": prefix, "limit": _PAGE_KEYS}
    while True:
        page = await client.read("/kv?keys_only&" + urlencode(query))
        for key in map(decode_key, page["items"]):
            name = key.removeprefix(prefix)
            if not _is_entry(name) and not _is_lock(name):
                return key
        if not page.get("next_cursor"):
            return None
        query["cursor"] = page["next_cursor"]


def _has_value_of_entry(record: Fields) -> bool:
    value = decode_value(record)
    if isinstance(value, bytes):
        return value.startswith(_PICKLE_START) and value.endswith(_PICKLE_END)
    return type(value) is int
