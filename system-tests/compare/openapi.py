"""Makes the bodies of requests from the old program's OpenAPI document."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Any

from values import Schema, choices


class Api:
    def __init__(self, document: dict[str, Any], random: Random) -> None:
        self.schemas = document["components"]["schemas"]
        self.random = random
        self.routes: dict[str, Any] = {
            f"{method.upper()} {path}": operation
            for path, operations in document["paths"].items()
            for method, operation in operations.items()
        }

    def body_schema(self, route: str) -> Schema:
        """The schema is empty if the route takes no JSON."""
        content = self.routes[route].get("requestBody", {}).get("content", {})
        schema: Schema = content.get("application/json", {}).get("schema", {})
        return schema

    def alternatives(self, schema: Schema) -> list[Schema]:
        """Returns the forms that a value may have, except null."""
        if "$ref" in schema:
            name = schema["$ref"].split("/")[-1]
            return self.alternatives(self.schemas[name] | {"title": name})
        inner = [each for word in ("oneOf", "anyOf", "allOf") for each in schema.get(word, [])]
        inner = [each for each in inner if each.get("type") != "null"]
        if not inner or schema.get("title") == "Duration":
            return [schema]
        return [alternative for each in inner for alternative in self.alternatives(each)]

    def smallest(self, schema: Schema, name: str = "") -> Any:
        """Returns an ordinary value that has only the required fields."""
        form = self.alternatives(schema)[0]
        if "properties" in form:
            needed = [*form.get("required", []), "key"]
            return {key: self.smallest(inner, key) for key, inner in form["properties"].items() if key in needed}
        return [] if form.get("type") == "array" else choices(name, form, self.random)[0]

    def variations(self, schema: Schema, base: Any, name: str, seen: set[tuple[str, ...]]) -> Iterator[tuple[str, Any]]:
        """Yields `base` with one field changed at a time, each with that field's name.

        `seen` has the objects that have been varied, because a schema can contain itself.
        """
        for form in self.alternatives(schema):
            if "properties" in form:
                yield from self.variations_of_object(form, base, seen)
            elif "array" in form.get("type", ""):
                yield name, []
                first = base[0] if isinstance(base, list) and base else None
                for field, item in self.variations(form.get("items", {}), first, name, seen):
                    yield field, [item]
            else:
                for value in choices(name, form, self.random):
                    yield name, value

    def variations_of_object(self, form: Schema, base: Any, seen: set[tuple[str, ...]]) -> Iterator[tuple[str, Any]]:
        properties = form["properties"]
        if tuple(properties) in seen:
            return
        seen.add(tuple(properties))
        if not isinstance(base, dict) or not set(base) <= set(properties):
            base = self.smallest(form)
        for key, inner in properties.items():
            for field, value in self.variations(inner, base.get(key), key, seen):
                yield field, base | {key: value}
