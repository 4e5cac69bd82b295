"""Enumerates the ways to spoil or vary a valid object, one field at a time, from its OpenAPI schema."""

import copy
from typing import Any, NamedTuple

from sextant._shared.kube.kinds import schemas

REMOVE = "<remove>"
_SERVER_METADATA = {"managedFields", "resourceVersion", "uid", "creationTimestamp", "selfLink", "namespace"}
_SAMPLES = {"quantity": "1", "date-time": "2020-01-01T00:00:00.000000Z", "byte": "YQ=="}


class Mutation(NamedTuple):
    """Sets the value at a path of field names and list indexes, or removes it."""

    path: tuple
    value: Any

    def __str__(self):
        return f"{'.'.join(map(str, self.path))} = {self.value!r:.70}"

    def applied_to(self, obj):
        holder = obj = copy.deepcopy(obj)
        if not self.path:
            return obj
        *steps, last = self.path
        try:
            for step in steps:
                holder = holder[step]
            if self.value == REMOVE:
                del holder[last]
            else:
                holder[last] = self.value
        except LookupError, TypeError:
            pass  # the server dropped that part when it stored the object
        return obj


def mutations_of(obj, definition):
    """Yield the unchanged object's mutation, then every mutation of its fields and of the fields that it lacks."""
    yield Mutation((), None)
    yield from _below(obj, schemas.published(definition), definition, ())


def resolved(node):
    name = schemas.name_of(node.get("$ref", ""))
    return (schemas.published(name) if name else node), name


def _below(value, node, definition, path, enum=()):
    if isinstance(value, list) and "items" in node:
        for position, item in enumerate(value):
            yield from _at(item, node["items"], (*path, position), enum)
    elif isinstance(value, dict) and "additionalProperties" in node:
        for key, item in value.items():
            yield from _at(item, node["additionalProperties"], (*path, key), enum)
    elif isinstance(value, dict):
        for name, child in node.get("properties", {}).items():
            if (not path and name in ("apiVersion", "kind")) or (
                path[-1:] == ("metadata",) and name in _SERVER_METADATA
            ):
                continue
            allowed = schemas.enums(definition).get(name, ())
            if name in value:
                yield from _at(value[name], child, (*path, name), allowed)
            elif not definition.endswith("JSONSchemaProps") or "$ref" not in child:
                added = [_zero(child), sample(child, allowed, 3)]
                if len(node["properties"]) < 20 or "$ref" not in child:  # not every volume source on every volume
                    added += _variants(added[1], resolved(child)[0], allowed)[1:3]
                yield from (Mutation((*path, name), new) for new in _distinct(added, None))


def _at(value, reference, path, enum):
    node, definition = resolved(reference)
    for new in _distinct([REMOVE, *_variants(value, node, enum)], value):
        yield Mutation(path, new)
    yield from _below(value, node, definition, path, enum)


def _distinct(values, old):
    return [value for position, value in enumerate(values) if value != old and value not in values[:position]]


def _zero(reference):
    node, _ = resolved(reference)
    zeros = {"string": "", "boolean": False, "array": [], "object": {}}
    return _SAMPLES.get(node.get("format")) or zeros.get(node.get("type"), 0)


def sample(reference, enum, depth):
    """Return a plausible value of a schema, with every field set down to ``depth``."""
    node, definition = resolved(reference)
    if "items" in node:
        return [sample(node["items"], enum, depth)]
    if "additionalProperties" in node:
        return {"cpu": sample(node["additionalProperties"], enum, depth)}
    if node.get("type") == "object":
        fields = node.get("properties", {}) if depth else {}
        wanted = [
            name for name in fields if name != "metadata" and (len(fields) < 9 or name in node.get("required", ()))
        ]
        return {name: sample(fields[name], schemas.enums(definition).get(name, ()), depth - 1) for name in wanted}
    return (
        enum[-1]
        if enum
        else _SAMPLES.get(node.get("format")) or {"string": "abc", "boolean": True}.get(node.get("type"), 2)
    )


def _variants(value, node, enum):
    """Return empty, negative, huge, miscased, malformed, overlong, repeated and other values in place of ``value``."""
    if node.get("x-kubernetes-int-or-string"):
        return [0, -1, "Bad_Name", 70000, "", "0%", "50%", "150%", "http"]
    if node.get("format") in _SAMPLES:
        others = {"quantity": ["0", "-1", "1500m", "100u", "900Ti", "lots"], "byte": ["", "YQ==", "*"]}
        return others.get(node["format"], ["2019-01-01T00:00:00.000000Z", "2021-01-01T01:00:00.000000+01:00", "today"])
    if isinstance(value, bool):
        return [not value]
    if isinstance(value, int):
        return [0, -1, 2**31 - 1, value + 1, 1, 101, 70000, 2**40]
    if isinstance(value, str):
        spoilt = [
            "",
            "Bad value!",
            "a" * 300,
            value.swapcase(),
            "a" * 64,
            "other",
            f"{value}.x",
            f"/{value}",
            f"../{value}",
            f"{value}-",
            f"{value}_x",
            f"{value} ",
            f"{value}/x",
            "123",
            "*",
        ]
        return [*spoilt[:4], *enum[:8]] if enum else spoilt
    if isinstance(value, list):
        return [[], value + value[:1], value[::-1], value[:1] * 40]
    if isinstance(value, dict) and "additionalProperties" in node and value:
        entry = next(iter(value.values()))
        return [{}, *({**value, key: entry} for key in ("Bad key!", "", "example.com/more", "more", "a" * 300))]
    return [{}]
