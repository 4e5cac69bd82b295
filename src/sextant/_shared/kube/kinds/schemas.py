"""OpenAPI schemas of the built-in kinds, read from a compressed data file in the package (the asset).

The asset is loaded on first use, in a few ms, and each definition is decoded on demand. Returned dicts are shared: do
not modify them. References look like `#/components/schemas/<name>`.

`definition` omits `required`, because upstream decodes into Go structs and reports missing fields from each kind's
validation (`strategies`). `published` and the OpenAPI functions keep it.
"""

import zlib
from functools import cache, lru_cache
from importlib import resources
from typing import TYPE_CHECKING, Any

import orjson

from sextant._shared.foundation.concurrency.timeslices import checkpoint

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

REF_PREFIX = "#/components/schemas/"
_PACKED_PIECE_BYTES = 8192
_QUANTITY = "io.k8s.apimachinery.pkg.api.resource.Quantity"
_INT_OR_STRING = "io.k8s.apimachinery.pkg.util.intstr.IntOrString"
# How upstream publishes the two scalars that JSON may spell in two ways.
_PUBLISHED_SCALARS: dict[str, dict[str, Any]] = {
    _QUANTITY: {"oneOf": [{"type": "string"}, {"type": "number"}]},
    _INT_OR_STRING: {"format": "int-or-string", "oneOf": [{"type": "integer"}, {"type": "string"}]},
}


@cache
def _lines(asset: str) -> dict[str, bytes]:
    return dict(_rows(asset))


@cache
def _description_lines() -> dict[str, bytes]:
    lines = {}
    for name, text in _rows("descriptions.z"):
        checkpoint()
        lines[name] = text
    return lines


def _rows(asset: str) -> Iterator[tuple[str, bytes]]:
    """Yield the name and JSON of each line of an asset, decompressing as far as needed."""
    packed = resources.files("sextant._shared.kube.kinds").joinpath("assets").joinpath(asset).read_bytes()
    decompressor, unfinished = zlib.decompressobj(), b""
    for start in range(0, len(packed), _PACKED_PIECE_BYTES):
        lines = (unfinished + decompressor.decompress(packed[start : start + _PACKED_PIECE_BYTES])).split(b"\n")
        if not decompressor.eof:
            unfinished = lines.pop()
        for line in lines:
            name, _, text = line.partition(b"\t")
            yield name.decode(), text


def names() -> list[str]:
    return list(_lines("schemas.z"))


@lru_cache(maxsize=1024)
def published(name: str) -> dict[str, Any]:
    """Return a schema definition as published, including `required`. Raises KeyError for an unknown name."""
    node: dict[str, Any] = orjson.loads(_lines("schemas.z")[name])
    return node


@lru_cache(maxsize=1024)
def definition(name: str) -> dict[str, Any]:
    """Return the schema definition that the server uses to decode, prune, merge and type-check. It omits `required`."""
    node = _without_required(published(name))
    assert isinstance(node, dict)
    return node


def _without_required(node: Any) -> Any:
    if isinstance(node, list):
        return [_without_required(value) for value in node]
    if not isinstance(node, dict):
        return node
    # A property may itself be called "required" (JSONSchemaProps): only a list of names is the keyword.
    return {k: _without_required(v) for k, v in node.items() if not (k == "required" and isinstance(v, list))}


def name_of(ref: str) -> str:
    """Return the definition name in a `$ref` string. A bare name is returned unchanged."""
    return ref.rsplit("/", 1)[-1]


def resolve(ref: str) -> dict[str, Any]:
    return definition(name_of(ref))


@lru_cache(maxsize=256)
def descriptions(name: str) -> dict[str, str]:
    """Return the field descriptions for `kubectl explain`; the empty key describes the type. Loaded on demand."""
    text = _description_lines().get(name)
    found: dict[str, str] = orjson.loads(text) if text else {}
    return found


@cache
def _constraints() -> dict[str, dict[str, dict[str, list[str]]]]:
    found: dict[str, Any] = orjson.loads(
        resources.files("sextant._shared.kube.kinds").joinpath("assets/constraints.json").read_bytes()
    )
    return found


def enums(name: str) -> dict[str, list[str]]:
    """Return the allowed values of each enum field of the schema definition ``name``, by field name.

    For a list or map field, they apply to its elements.
    """
    return _constraints()["enums"].get(name, {})


def enforced(place: str) -> dict[str, list[str]]:
    """Return the `required` fields and the `enums` that Kubernetes enforces for a struct.

    `place` is the definition name of a kind, or `<definition>.<field>` for the struct in that field.
    """
    return _constraints()["enforced"].get(place, {})


def references(node: Any) -> set[str]:
    """Return the names of the definitions that a schema references directly."""
    found: set[str] = set()
    queue = [node]
    while queue:
        value = queue.pop()
        if isinstance(value, dict):
            ref = value.get("$ref")
            if isinstance(ref, str):
                found.add(name_of(ref))
            queue.extend(value.values())
        elif isinstance(value, list):
            queue.extend(value)
    return found


def closure(roots: Iterable[str]) -> list[str]:
    """Return the sorted names of the ``roots`` definitions and of all that they reference, transitively."""
    seen: set[str] = set()
    queue = list(roots)
    while queue:
        name = queue.pop()
        if name not in seen:
            checkpoint()
            seen.add(name)
            queue.extend(references(published(name)))
    return sorted(seen)


def openapi_v3_definitions(roots: Iterable[str]) -> dict[str, dict[str, Any]]:
    """Build `components.schemas` of an OpenAPI v3 document, with descriptions.

    It holds the ``roots`` definitions and all that they reference.
    """
    return {name: _with_texts(name, wrap_refs=True) for name in closure(roots)}


def openapi_v2_definitions(roots: Iterable[str]) -> dict[str, dict[str, Any]]:
    """Build `definitions` of an OpenAPI v2 document, with references in the v2 form.

    It holds the ``roots`` definitions and all that they reference.
    """
    return {name: _with_texts(name, wrap_refs=False) for name in closure(roots)}


def _with_texts(name: str, *, wrap_refs: bool) -> dict[str, Any]:
    checkpoint()
    texts = descriptions(name)
    node = published(name)
    if wrap_refs and name in _PUBLISHED_SCALARS:
        node = _PUBLISHED_SCALARS[name]
    elif name == _INT_OR_STRING:
        node = {"type": "string", "format": "int-or-string"}
    elif name == _QUANTITY:
        node = {"type": "string"}
    node = _publish(node, wrap_refs=wrap_refs)
    for field, sub in node.get("properties", {}).items():
        if field in texts:
            sub["description"] = texts[field]
        if values := enums(name).get(field):
            (sub.get("items") or sub.get("additionalProperties") or sub)["enum"] = list(values)
    return {"description": texts[""], **node} if "" in texts else node


def _publish(node: Any, *, wrap_refs: bool) -> Any:
    """Copy a schema for an OpenAPI document, without Sextant's internal markers.

    References are written in the v3 form if ``wrap_refs`` is set, otherwise in the v2 form.
    """
    if isinstance(node, list):
        return [_publish(value, wrap_refs=wrap_refs) for value in node]
    if not isinstance(node, dict):
        return node
    out = {
        key: _publish(value, wrap_refs=wrap_refs)
        for key, value in node.items()
        if not (key == "x-kubernetes-preserve-unknown-fields" and value is True)
    }
    ref = out.get("$ref")
    if isinstance(ref, str):
        if wrap_refs:  # OpenAPI 3.0 ignores what stands beside $ref, so upstream wraps it
            out = {"allOf": [{"$ref": out.pop("$ref")}], **out}
        else:
            out["$ref"] = "#/definitions/" + name_of(ref)
    return out
