"""Parses only the fields of a pod that its table row reads, which is several times faster than parsing all."""

from typing import Any, TypedDict, cast

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject


class _Metadata(TypedDict, total=False):
    name: Any
    creationTimestamp: Any
    deletionTimestamp: Any


class _Container(TypedDict, total=False):
    name: Any
    restartPolicy: Any


class _Spec(TypedDict, total=False):
    containers: list[_Container] | None
    initContainers: list[_Container] | None
    nodeName: Any
    readinessGates: Any


class _Pod(TypedDict, total=False):
    metadata: msgspec.Raw
    spec: _Spec | None
    status: Any


_DECODER = msgspec.json.Decoder(_Pod)
_METADATA_DECODER = msgspec.json.Decoder(_Metadata)


def parse_printed_fields(pod: bytes) -> tuple[JSONObject, msgspec.Raw]:
    """Return the fields for a row's cells, and the text of the whole metadata, which a row usually carries."""
    fields = cast("JSONObject", _DECODER.decode(pod))
    metadata = fields["metadata"]
    fields["metadata"] = _METADATA_DECODER.decode(metadata)
    return fields, metadata
