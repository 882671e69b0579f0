"""Values and keys in the JSON of the HTTP API: `str` is text, `bytes` is binary, and the rest is a document."""

import base64
import binascii
import math
from collections.abc import Iterable, Mapping
from typing import Any, TypeVar

from ._errors import Error

Fields = dict[str, Any]
_Item = TypeVar("_Item")


def encode_value(value: object) -> Fields:
    """Returns the fields for a value. They do not follow later changes of it."""
    if isinstance(value, bytes):
        return {"value": base64.b64encode(value).decode(), "format": "binary"}
    return {"value": document(value)}


def decode_value(fields: Fields) -> Any:
    if fields.get("format") == "binary":
        # `base64.b64decode` would copy the text first.
        return binascii.a2b_base64(fields["value"])
    return fields.get("value")


def decode_key(fields: Fields) -> str:
    """Other clients can write keys that are not UTF-8. They get surrogates, as file names do."""
    if "key" in fields:
        return str(fields["key"])
    return base64.b64decode(fields["key_base64"]).decode(errors="surrogateescape")


def document(value: object) -> Any:
    """Returns a copy of a JSON value. `json` alone would turn the field name 1 into "1", and write NaN."""
    try:
        return _copy(value)
    except RecursionError:
        raise TypeError("the value contains itself, or is nested too deeply") from None


def _copy(value: object) -> Any:
    if value is None or isinstance(value, (str, int)):
        return value
    if isinstance(value, dict):
        return {text(name, "a field name"): _copy(field) for name, field in value.items()}
    if isinstance(value, (list, tuple)):
        return [_copy(item) for item in value]
    if not isinstance(value, float):
        raise TypeError(f"{type(value).__name__} is not JSON: use dict, list, str, int, float, bool or None")
    if not math.isfinite(value):
        raise TypeError(f"{value} is not JSON")
    return value


def text(value: object, what: str) -> str:
    if not isinstance(value, str):
        raise TypeError(f"{what} must be a str, not {type(value).__name__}")
    return value


def items(values: Iterable[_Item], what: str) -> list[_Item]:
    """Refuses one value that would be taken apart, such as a key in place of a list of keys."""
    if isinstance(values, str | bytes | Mapping):
        raise TypeError(f"{what} must be a list or an iterator, not {type(values).__name__}")
    return list(values)


def check_count(count: int, limit: int, what: str) -> None:
    if count > limit:
        raise Error("batch_too_large", f"one call takes up to {limit} {what}, not {count}: send them in parts")


def integer(value: object, what: str) -> int:
    if isinstance(value, bool) or not isinstance(value, int):
        raise TypeError(f"{what} must be an int, not {type(value).__name__}")
    return int(value)
