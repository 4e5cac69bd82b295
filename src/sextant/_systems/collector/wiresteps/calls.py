"""Reads from a span what the ``service_graph`` connector needs: one side of a call between two services."""

from collections.abc import Callable
from typing import Any, Final, final

from sextant._systems.collector.wireplan.attributes import Attributes
from sextant._systems.collector.wireplan.nodes import RESOURCE, Cursor, Node
from sextant._systems.collector.wireplan.views import (
    SPAN_END_TIME,
    SPAN_ID,
    SPAN_KIND,
    SPAN_PARENT_ID,
    SPAN_START_TIME,
    SPAN_TRACE_ID,
    View,
    status_code,
)

_SERVER: Final = 2
_CLIENT: Final = 3
_PRODUCER: Final = 4
_CONSUMER: Final = 5
_STATUS_ERROR: Final = 2


@final
class CallReader(Node):
    """Adds the visited spans of one payload to their edges, by a ``ServiceGraphConfig``.

    ``put`` takes an edge's key and the function that updates the ``Edge``. ``seconds`` gives a span's duration.
    """

    def __init__(
        self,
        config: Any,
        seconds: Callable[[View], float],
        put: Callable[[Any, Callable[[Any], None]], None],
        on_error: Callable[[Exception], None],
    ) -> None:
        self.dimensions: list[str] = list(config.dimensions)
        self.peer_attributes: list[str] = list(config.virtual_node_peer_attributes)
        self.database_attributes: list[str] = list(config.database_name_attributes)
        self._seconds = seconds
        self._put = put
        self._on_error = on_error

    def get(self, cursor: Cursor) -> object:
        try:
            self._read(cursor.item, cursor.attributes(RESOURCE))
        except Exception as error:  # noqa: BLE001 - the connector decides
            self._on_error(error)
        return None

    def _read(self, span: View, resource: Attributes) -> None:
        service = resource.text("service.name")
        kind = span.enum(SPAN_KIND)
        if not service or not _SERVER <= kind <= _CONSUMER:
            return
        side = _Side(self, span, resource, service, kind, self._seconds(span))
        trace_id = span.binary(SPAN_TRACE_ID)
        if kind in (_CLIENT, _PRODUCER):
            self._put((trace_id, span.binary(SPAN_ID)), side.add_as_client)
        elif kind == _CONSUMER and span.decoded().links:
            for link in span.decoded().links:
                if any(link.trace_id) and any(link.span_id):
                    self._put((trace_id, span.binary(SPAN_ID), link.trace_id, link.span_id), side.add_as_server)
        else:
            self._put((trace_id, span.binary(SPAN_PARENT_ID)), side.add_as_server)


@final
class _Side:
    """A span as one side of an ``Edge``."""

    def __init__(
        self, reader: CallReader, span: View, resource: Attributes, service: str, kind: int, seconds: float
    ) -> None:
        self._reader = reader
        self._span = span
        self._resource = resource
        self._service = service
        self._connection = "messaging_system" if kind in (_PRODUCER, _CONSUMER) else ""
        self._seconds = seconds

    def add_as_client(self, edge: Any) -> None:
        self._add(edge, "client_")
        edge.client = self._service
        edge.client_seconds = self._seconds
        for name in self._reader.peer_attributes:
            if peer := self._span.attributes().text(name):
                edge.peer[name] = peer
                break
        if database := self._first_text(self._reader.database_attributes):
            edge.connection = "database"
            edge.server = database
            edge.server_seconds = self._seconds

    def add_as_server(self, edge: Any) -> None:
        self._add(edge, "server_")
        edge.server = self._service
        edge.server_seconds = self._seconds

    def _add(self, edge: Any, prefix: str) -> None:
        edge.connection = self._connection
        if status_code(self._span) == _STATUS_ERROR:
            edge.is_failed = True
        for name in self._reader.dimensions:
            if value := self._first_text([name]):
                edge.dimensions[prefix + name] = value

    def _first_text(self, names: list[str]) -> str:
        """Return the first of these attributes that the resource or else the span has."""
        for name in names:
            value = self._resource.text(name)
            if value is None:
                value = self._span.attributes().text(name)
            if value is not None:
                return value
        return ""


def seconds_of(span: View) -> float:
    return max(0, span.fixed64(SPAN_END_TIME) - span.fixed64(SPAN_START_TIME)) / 1e9
