"""Lets the functions that track owners, which cannot wait, use conversions, which may call a webhook.

Such a function is interrupted at the first conversion that is not at hand, and started again once it is.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import NamedTuple

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.owner_versions import Versions
from sextant._shared.kube.apimachinery.schema import Schema
from sextant._systems.kubernetes.apiserver.objects.slicer import AT_ONCE, Slicer


class Conversions(NamedTuple):
    """A kind's schemas by apiVersion, and its conversion to one of them, which may modify its input."""

    schemas: Mapping[str, Callable[[], Schema | None]]
    convert: Callable[[JSONObject, str], Awaitable[JSONObject]]


class _NotConvertedError(Exception):
    """Its arguments are an encoded object and the version in which it is needed."""


async def with_versions[Result](
    conversions: Conversions | None, work: Callable[..., Result], slicer: Slicer = AT_ONCE
) -> Result:
    """Return ``work(versions=...)``, which must have no effect before its last conversion."""
    if conversions is None:
        return await slicer.run(work)
    known: dict[tuple[bytes, str], JSONObject] = {}

    def convert(obj: JSONObject, version: str) -> JSONObject:
        if obj["apiVersion"] == version:
            return obj
        key = orjson.dumps(obj), version
        if key not in known:
            raise _NotConvertedError(*key)
        return known[key]

    while True:
        try:
            return await slicer.run(work, versions=Versions(conversions.schemas, convert))
        except _NotConvertedError as missing:
            encoded, wanted = missing.args
        known[encoded, wanted] = await conversions.convert(orjson.loads(encoded), wanted)
