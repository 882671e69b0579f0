"""Which queues get the messages of an exchange. The store has one key for each binding.

`root` is the start of the keys of a connection, with its `global_keyprefix`.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple
from urllib.parse import urlencode

from .._client import Client
from .._names import escape_name
from .._values import Fields
from ._store import read

EXCHANGE_TYPES = frozenset({"direct", "topic", "fanout"})


class Binding(NamedTuple):
    exchange: str
    type: str
    queue: str
    routing_key: str
    # Whether the queue takes broadcasts, instead of jobs.
    is_listener: bool

    def key(self, root: str) -> str:
        return f"{_prefix(root, self.exchange)}{escape_name(self.queue)}:{escape_name(self.routing_key)}"

    def value(self) -> Fields:
        return self._asdict()

    def matches(self, routing_key: str) -> bool:
        if self.type == "topic":
            return _matches_topic(self.routing_key.split("."), routing_key.split(".") if routing_key else [])
        return self.type == "fanout" or self.routing_key == routing_key


def _prefix(root: str, exchange: str | None) -> str:
    return f"{root}binding:" if exchange is None else f"{root}binding:{escape_name(exchange)}:"


def _matches_topic(pattern: Sequence[str], words: Sequence[str]) -> bool:
    """`*` stands for one word, and `#` for any number. It tracks how many words the pattern can have matched."""
    counts = {0}
    for part in pattern if pattern != [""] else []:
        if part == "#":
            counts = set(range(min(counts, default=len(words) + 1), len(words) + 1))
        else:
            counts = {count + 1 for count in counts if count < len(words) and part in ("*", words[count])}
    return len(words) in counts


def stored(client: Client, root: str, exchange: str | None) -> Iterator[tuple[str, Binding]]:
    """Gives the bindings of one exchange or of all, with their keys."""
    query = {"prefix": _prefix(root, exchange)}
    while True:
        page = read(client, f"/kv?{urlencode(query)}")
        for record in page["items"]:
            value = record["value"]
            if isinstance(value, dict) and value.keys() >= set(Binding._fields):
                yield record["key"], Binding(*(value[name] for name in Binding._fields))
        if page["next_cursor"] is None:
            return
        query["cursor"] = page["next_cursor"]


def broadcast_key(root: str, exchange: str) -> str:
    """Each broadcast overwrites this key. A watch shows every one of them."""
    return f"{root}broadcast:{escape_name(exchange)}"
