"""Parses only the fields of a pod that its table row reads, which is several times faster than parsing all."""

from typing import Any, TypedDict, cast

import msgspec

from sextant.foundation.jsonio import JSONObject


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
    metadata: _Metadata
    spec: _Spec | None
    status: Any


_DECODER = msgspec.json.Decoder(_Pod)


def parse_printed_fields(pod: bytes) -> JSONObject:
    return cast("JSONObject", _DECODER.decode(pod))
