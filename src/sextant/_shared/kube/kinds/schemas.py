"""OpenAPI schemas of the built-in kinds, read from a compressed data file in the package (the asset).

The asset is loaded on first use, in a few ms, and each definition is decoded on demand. Returned dicts are shared: do
not modify them. References look like `#/components/schemas/<name>`.

`definition` omits `required`, because upstream decodes into Go structs and reports missing fields from each kind's
validation (`strategies`). `published` and the OpenAPI functions keep it.
"""

import re
import zlib
from functools import cache, lru_cache
from importlib import resources
from typing import TYPE_CHECKING, Any

import orjson

from sextant._shared.foundation.concurrency.timeslices import checkpoint

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

REF_PREFIX = "#/components/schemas/"
_REFERENCE = re.compile(rb'"\$ref":"#/components/schemas/([^"]+)"')
"""Finds references in the asset's compact JSON, which takes a tenth of the time of a walk."""
_INTERNAL_MARKER = re.compile(rb',?"x-kubernetes-preserve-unknown-fields":true')
_PACKED_PIECE_BYTES = 8192
_QUANTITY = "io.k8s.apimachinery.pkg.api.resource.Quantity"
_INT_OR_STRING = "io.k8s.apimachinery.pkg.util.intstr.IntOrString"
# How upstream publishes the two scalars that JSON may spell in two ways.
_PUBLISHED_SCALARS: dict[str, dict[str, Any]] = {
    _QUANTITY: {"oneOf": [{"type": "string"}, {"type": "number"}]},
    _INT_OR_STRING: {"format": "int-or-string", "oneOf": [{"type": "integer"}, {"type": "string"}]},
}
_SCALARS_IN_V2 = {_QUANTITY: {"type": "string"}, _INT_OR_STRING: {"type": "string", "format": "int-or-string"}}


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


def references(name: str) -> set[str]:
    """Return the names of the definitions that the definition ``name`` references directly."""
    return {found.decode() for found in _REFERENCE.findall(_lines("schemas.z")[name])}


def closure(roots: Iterable[str]) -> list[str]:
    """Return the sorted names of the ``roots`` definitions and of all that they reference, transitively."""
    seen: set[str] = set()
    queue = list(roots)
    while queue:
        name = queue.pop()
        if name not in seen:
            checkpoint()
            seen.add(name)
            queue.extend(references(name))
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


@lru_cache(maxsize=64)  # every group's document has the definitions of metadata
def _with_texts(name: str, *, wrap_refs: bool) -> dict[str, Any]:
    checkpoint()
    texts = descriptions(name)
    node = _for_document(name, wrap_refs=wrap_refs)
    for field, sub in node.get("properties", {}).items():
        if field in texts:
            sub["description"] = texts[field]
    for field, values in enums(name).items():
        if sub := node.get("properties", {}).get(field):
            (sub.get("items") or sub.get("additionalProperties") or sub)["enum"] = list(values)
    return {"description": texts[""], **node} if "" in texts else node


def _for_document(name: str, *, wrap_refs: bool) -> dict[str, Any]:
    """Return a new copy of a definition for an OpenAPI document, without Sextant's internal markers.

    References are written in the v3 form if ``wrap_refs`` is set, otherwise in the v2 form.
    """
    if name in _PUBLISHED_SCALARS:
        return dict(_PUBLISHED_SCALARS[name] if wrap_refs else _SCALARS_IN_V2[name])
    # OpenAPI 3.0 ignores what stands beside $ref, so upstream wraps it.
    reference = rb'"allOf":[{\g<0>}]' if wrap_refs else rb'"$ref":"#/definitions/\1"'
    text = _INTERNAL_MARKER.sub(b"", _lines("schemas.z")[name])
    node: dict[str, Any] = orjson.loads(_REFERENCE.sub(reference, text))
    return node
