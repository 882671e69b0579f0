"""Varies a call, one argument, flag, header or field at a time."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace
from random import Random
from typing import Any

from calls import Call
from help_pages import Commands
from openapi import Api
from values import HEADERS, TEXTS, Schema, choices

# These flags would leave the node, name other files, or change the form of the answer.
FIXED_FLAG = re.compile(r"--(help|dir|forever|.*file|etcd-snapshot|output)$")
NUMBER = re.compile("N|BY|LIMIT|OFFSET|BYTES|.*REVISION")


def variants(call: Call, api: Api, commands: Commands, random: Random) -> list[Call]:
    more = of_request(call, api, random) if call.is_request else of_flags(call, commands, random)
    return [*of_arguments(call, random), *more]


def of_arguments(call: Call, random: Random) -> Iterator[Call]:
    # Its arguments can name files.
    if call.route == "diff":
        return
    part = "path" if call.is_request else "arguments"
    for at, word in enumerate(call.parts[part]):
        if not call.is_request or "$" in word:
            for value in (TEXTS[0], random.choice(TEXTS[1:])):
                yield call.having(part, at, value, f"argument {at + 1}")


def of_flags(call: Call, commands: Commands, random: Random) -> Iterator[Call]:
    for flag, about in commands[call.route].items():
        if about["connection"] or FIXED_FLAG.search(flag):
            continue
        values = [True]
        if about["takes"]:
            values = choices(flag, schema_of_flag(f"{call.route} {flag}", about), random, random.randrange(2))
        for value in values:
            yield call.having("flags", flag, value, flag)


def schema_of_flag(words: str, about: dict[str, Any]) -> Schema:
    if about["values"]:
        return {"enum": list(about["values"])}
    is_lease = about["takes"] == "ID" and "lease" in words
    return {"type": "integer" if is_lease or NUMBER.fullmatch(about["takes"]) else "string"}


def of_request(call: Call, api: Api, random: Random) -> Iterator[Call]:
    for parameter in api.routes[call.route].get("parameters", []):
        name, part = parameter["name"], parameter["in"]
        if part != "path":
            schema = api.alternatives(parameter.get("schema", {"type": "string"}))[0]
            for value in choices(name, schema, random, 1):
                yield call.having(part, name, value, name)
    for name, values in HEADERS.items():
        yield call.having("header", name, random.choice(values), name)
    if schema := api.body_schema(call.route):
        for field, body in api.variations(schema, call.parts["body"], "", set()):
            yield replace(call, parts=call.parts | {"body": body}, varied=field)
