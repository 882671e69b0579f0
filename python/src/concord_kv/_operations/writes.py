"""The writes of a transaction before its commit. Each key has one, into which later ones are merged."""

import re
from dataclasses import dataclass
from typing import Any

from .._errors import Error
from .._results import Record
from .._times import Duration
from .._values import Fields, decode_value, document, integer, text
from .keys import put_fields


@dataclass
class Put:
    fields: Fields

    def value(self) -> Any:
        return decode_value(document(self.fields))


@dataclass
class Add:
    delta: int


class Delete:
    pass


class Writes:
    def __init__(self) -> None:
        self.by_key: dict[str, Put | Add | Delete] = {}

    def put(self, key: str, value: object, ttl: Duration | None) -> None:
        earlier = self.by_key.get(text(key, "a key"))
        fields = put_fields(value, ttl)
        if ttl is None:
            fields.update(_lifetime_after(earlier))
        self.by_key[key] = Put(fields)

    def delete(self, key: str) -> None:
        self.by_key[text(key, "a key")] = Delete()

    def add(self, key: str, delta: int) -> None:
        integer(delta, "delta")
        match self.by_key.get(text(key, "a key")):
            case None:
                self.by_key[key] = Add(delta)
            case Add() as earlier:
                earlier.delta += delta
            case Put() as earlier:
                self.put(key, _sum(key, earlier.value(), delta), None)
            case Delete():
                self.put(key, delta, None)

    def replaces(self, key: str) -> bool:
        """Whether the stored value no longer matters."""
        return isinstance(self.by_key.get(key), Put | Delete)

    def apply(self, key: str, stored: Record | None) -> Record | None:
        """Returns a record as the transaction sees it. Its revision and deadline change only with the commit."""
        before = stored or Record(key, 0, 0, None)
        match self.by_key.get(key):
            case None:
                return stored
            case Delete():
                return None
            case Put() as put:
                value = put.value()
            case Add(delta):
                value = _sum(key, before.value, delta)
        return Record(key, value, before.mod_revision, before.expires_at)

    def steps(self) -> list[Fields]:
        return [_step(key, write) for key, write in self.by_key.items()]


def _lifetime_after(earlier: Put | Add | Delete | None) -> Fields:
    if isinstance(earlier, Put):
        return {name: earlier.fields[name] for name in ("ttl", "keep_ttl") if name in earlier.fields}
    return {} if isinstance(earlier, Delete) else {"keep_ttl": True}


def _sum(key: str, value: object, delta: int) -> int | str:
    """Text stays text, as in the store. The command line writes numbers that way."""
    if isinstance(value, str) and re.fullmatch(r"[+-]?[0-9]{1,19}", value):
        return str(int(value) + delta)
    if isinstance(value, bool) or not isinstance(value, int):
        raise Error("invalid_value", "cannot add to a value that is no integer", {"key": key})
    return value + delta


def _step(key: str, write: Put | Add | Delete) -> Fields:
    match write:
        case Put(fields):
            return {"put": {"key": key, **fields}}
        case Add(delta):
            return {"add": {"key": key, "delta": delta}}
        case Delete():
            return {"delete": {"key": key}}
