"""Functions that encode one stored object as an item of a list: as JSON, as protobuf or as a table row."""

import orjson

from sextant._shared.kube.apimachinery.protobuf import message_of
from sextant._shared.kube.apimachinery.protobuf.framing import as_item
from sextant._shared.kube.apimachinery.protobuf.from_json import encode_json
from sextant._shared.kube.kinds.printers.pod_fields import parse_printed_fields
from sextant._systems.kubernetes.apiserver.cache.encodings import Encode
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.persistence.encoded import StoredObject, _as_partial

_ROW = b'{"cells":%b,"object":%b}'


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
    carries_metadata = include not in {"None", "Object"}

    def row(cells: bytes, stored: StoredObject) -> bytes:
        return b'{"cells":%b}' % cells if carried is None else _ROW % (cells, carried(stored))

    def encode(stored: StoredObject) -> bytes:
        document = orjson.loads(stored.json(version))
        return row(orjson.dumps(cells_of(document, now)), stored)

    def encode_pod(stored: StoredObject) -> bytes:
        fields, metadata = parse_printed_fields(stored.views.get(version) or stored.value)
        cells = orjson.dumps(cells_of(fields, now))
        if carries_metadata:  # it is at hand, and a copy in the encoding cache would be over half the pod's size
            return _ROW % (cells, _as_partial(metadata, stored.revision))
        return row(cells, stored)

    return encode_pod if registered.key == ("", "v1", "pods") else encode
