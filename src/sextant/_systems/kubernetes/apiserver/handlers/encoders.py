"""Encoders of objects and watch events: as full objects, partial metadata or table rows."""

from collections.abc import Callable

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.protobuf import framing, watch_frame
from sextant._shared.kube.apimachinery.table import build_table, table_row
from sextant._systems.kubernetes.apiserver.handlers.items import protobuf_item, type_of
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.persistence.encoded import StoredObject

META_VERSION = "meta.k8s.io/v1"
INITIAL_EVENTS_END = "k8s.io/initial-events-end"


class _JsonErrors:
    def error(self, failure: JSONObject) -> bytes:
        return event_frame("ERROR", failure)


class ObjectEncoder(_JsonErrors):
    """Encodes full objects as JSON, reusing their stored bytes."""

    def __init__(self, registered: RegisteredResource) -> None:
        self._api_version = registered.api_version
        self._kind = registered.resource.kind
        self.key = f"object {self._api_version}"

    def event(self, type_: str, stored: StoredObject, *, first: bool) -> bytes:  # noqa: ARG002 - only tables care
        return b'{"type":"%b","object":%b}\n' % (type_.encode(), stored.json(self._api_version))

    def bookmark(self, revision: int, *, initial_end: bool) -> bytes:
        return event_frame("BOOKMARK", _bookmark(self._kind, self._api_version, revision, initial_end=initial_end))


class MetadataEncoder(_JsonErrors):
    """Encodes each object as PartialObjectMetadata."""

    def __init__(self, registered: RegisteredResource) -> None:
        self._api_version = registered.api_version
        self.key = f"metadata {self._api_version}"

    def object(self, stored: StoredObject) -> JSONObject:
        return meta.partial_object_metadata(orjson.loads(stored.json(self._api_version)))

    def event(self, type_: str, stored: StoredObject, *, first: bool) -> bytes:  # noqa: ARG002 - only tables care
        return b'{"type":"%b","object":%b}\n' % (type_.encode(), stored.partial(self._api_version))

    def bookmark(self, revision: int, *, initial_end: bool) -> bytes:
        partial = _bookmark("PartialObjectMetadata", META_VERSION, revision, initial_end=initial_end)
        return event_frame("BOOKMARK", partial)


class TableEncoder(_JsonErrors):
    """Encodes each object as a one-row Table.

    ``include`` is "None", "Metadata" or "Object"; ``now`` reads the wall clock, for ages.
    """

    def __init__(self, registered: RegisteredResource, include: str, now: Callable[[], float]) -> None:
        self._registered = registered
        self._include = include or "Metadata"
        self._now = now
        self.key = f"table {registered.api_version} {self._include}"

    def table(self, objects: list[JSONObject], list_metadata: JSONObject, *, with_columns: bool = True) -> JSONObject:
        rows = [self._row(item) for item in objects]
        columns = self._registered.columns()
        return build_table(columns, rows, list_metadata=list_metadata, with_columns=with_columns)

    def event(self, type_: str, stored: StoredObject, *, first: bool) -> bytes:
        item = orjson.loads(stored.json(self._registered.api_version))
        list_metadata = {"resourceVersion": str(stored.revision)}
        return event_frame(type_, self.table([item], list_metadata, with_columns=first))

    def bookmark(self, revision: int, *, initial_end: bool) -> bytes:
        kind, api_version = self._registered.resource.kind, self._registered.api_version
        carrier = _bookmark(kind, api_version, revision, initial_end=initial_end)
        row = table_row([], meta.partial_object_metadata(carrier))
        table = build_table([], [row], list_metadata={"resourceVersion": str(revision)}, with_columns=False)
        return event_frame("BOOKMARK", table)

    def _row(self, item: JSONObject) -> JSONObject:
        cells = self._registered.row(item, self._now())
        if self._include == "Object":
            return table_row(cells, item)
        if self._include == "None":
            return table_row(cells)
        return table_row(cells, meta.partial_object_metadata(item))


class ProtobufEncoder:
    """Encodes watch events as length-delimited protobuf. With ``partial``, objects are reduced to their metadata."""

    def __init__(self, registered: RegisteredResource, *, partial: bool) -> None:
        self._api_version, self._kind = type_of(registered, is_partial=partial)
        self._item = protobuf_item(registered, is_partial=partial)
        self.key = f"protobuf {registered.api_version} {partial}"

    def event(self, type_: str, stored: StoredObject, *, first: bool) -> bytes:  # noqa: ARG002 - only tables care
        return framing.event_frame(type_, framing.envelope(self._api_version, self._kind, self._item(stored)))

    def bookmark(self, revision: int, *, initial_end: bool) -> bytes:
        return watch_frame("BOOKMARK", _bookmark(self._kind, self._api_version, revision, initial_end=initial_end))

    def error(self, failure: JSONObject) -> bytes:
        return watch_frame("ERROR", failure)


def event_frame(type_: str, obj: JSONObject) -> bytes:
    return b'{"type":"%b","object":%b}\n' % (type_.encode(), orjson.dumps(obj))


def _bookmark(kind: str, api_version: str, revision: int, *, initial_end: bool) -> JSONObject:
    metadata: JSONObject = {"resourceVersion": str(revision), "creationTimestamp": None}
    if initial_end:
        metadata["annotations"] = {INITIAL_EVENTS_END: "true"}
    return {"kind": kind, "apiVersion": api_version, "metadata": metadata}
