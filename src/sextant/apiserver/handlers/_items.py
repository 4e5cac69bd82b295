"""Functions that encode one stored object as an item of a list: as JSON, as protobuf or as a table row."""

from collections.abc import Callable

import orjson

from sextant.api.printers._pod_fields import parse_printed_fields
from sextant.apimachinery.protobuf import message_of
from sextant.apimachinery.protobuf._framing import as_item
from sextant.apimachinery.protobuf._from_json import encode_json
from sextant.apiserver.cache._encodings import Encode
from sextant.apiserver.objects.resources import RegisteredResource
from sextant.apiserver.persistence.encoded import StoredObject
from sextant.foundation.jsonio import JSONObject


def json_item(registered: RegisteredResource, *, is_partial: bool) -> Encode:
    """``is_partial`` asks for PartialObjectMetadata."""
    version, encodings = registered.api_version, registered.store.kind.cache.encodings
    if is_partial:
        return encodings.cached(f"json metadata {version}", lambda stored: stored.partial(version))
    return encodings.cached(f"json {version}", lambda stored: stored.json(version))


def protobuf_item(registered: RegisteredResource, *, is_partial: bool) -> Encode:
    version = registered.api_version
    message = message_of(*type_of(registered, is_partial=is_partial))

    def encode(stored: StoredObject) -> bytes:
        text = stored.partial(version) if is_partial else stored.json(version)
        return as_item(encode_json(message, text))

    return registered.store.kind.cache.encodings.cached(f"{message} {version}", encode)


def type_of(registered: RegisteredResource, *, is_partial: bool) -> tuple[str, str]:
    """Return the apiVersion and kind of an item."""
    if is_partial:
        return "meta.k8s.io/v1", "PartialObjectMetadata"
    return registered.api_version, registered.resource.kind


def row_item(registered: RegisteredResource, include: str, now: float) -> Encode:
    """``include`` is the ``includeObject`` parameter. Cells hold ages, so they are not kept."""
    version, cells_of = registered.api_version, registered.row
    carried = None if include == "None" else json_item(registered, is_partial=include != "Object")
    parse: Callable[[StoredObject], JSONObject] = (
        (lambda stored: parse_printed_fields(stored.value))
        if registered.key == ("", "v1", "pods")
        else (lambda stored: orjson.loads(stored.json(version)))
    )

    def encode(stored: StoredObject) -> bytes:
        cells = orjson.dumps(cells_of(parse(stored), now))
        if carried is None:
            return b'{"cells":%b}' % cells
        return b'{"cells":%b,"object":%b}' % (cells, carried(stored))

    return encode
