"""Read levels: whether a read needs a quorum, and how old its answer may be without one."""

from typing import Literal
from urllib.parse import urlencode

from .._times import Duration, encode_duration

Consistency = Literal["leader", "strong", "eventual"]


def query_of(consistency: Consistency | None, max_staleness: Duration | None) -> str:
    """Returns the parameters of a read. They are empty for the default, which is linearizable."""
    query: dict[str, str] = {}
    if consistency is not None:
        if consistency not in ("leader", "strong", "eventual"):
            raise ValueError("consistency must be one of leader, strong, eventual")
        query["consistency"] = consistency
    if max_staleness is not None:
        if consistency not in (None, "eventual"):
            raise ValueError("max_staleness applies only to an eventual read")
        query["max_staleness"] = encode_duration(max_staleness)
    return urlencode(query)


def with_level(path: str, level: str) -> str:
    """Adds a result of `query_of` to a path."""
    if not level:
        return path
    return f"{path}{'&' if '?' in path else '?'}{level}"
