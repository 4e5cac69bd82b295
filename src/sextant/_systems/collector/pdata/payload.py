"""Payloads, the unit of data in pipelines: encoded telemetry that is decoded on demand, at most once.

Reading, at each decoding level::

    for resource in payload.message().resource_spans: ...   # FULL: the whole message, shared and read-only
    for entry in payload.resources().resources: ...         # RESOURCE: entry.resource is decoded, entry.scopes is not
    payload.item_count, payload.size                        # COUNT: spans, data points or records; bytes

To change data, take a message that you own, mutate it, and pass it on in a new payload::

    message = payload.editable()                            # or payload.editable_resources()
    ...
    await self.next.consume(payload.replaced(message))      # you no longer own the message

Creating a payload, as a receiver does::

    await self.next.consume(Payload.of(Signal.LOGS, logs_pb2.LogsData(...)))
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from opentelemetry.proto.logs.v1 import logs_pb2
from opentelemetry.proto.metrics.v1 import metrics_pb2
from opentelemetry.proto.profiles.v1development import profiles_pb2
from opentelemetry.proto.trace.v1 import trace_pb2

from sextant._shared.foundation.concurrency.timeslices import with_checkpoints
from sextant._systems.collector.pdata.shallow import ResourcesData, count_decoded, count_items
from sextant._systems.collector.pdata.signal import Signal

MESSAGE_TYPES: Final[Mapping[Signal, Any]] = {
    Signal.TRACES: trace_pb2.TracesData,
    Signal.METRICS: metrics_pb2.MetricsData,
    Signal.LOGS: logs_pb2.LogsData,
    Signal.PROFILES: profiles_pb2.ProfilesData,
}
"""The protobuf message type of each signal. These are wire-compatible with OTLP's export requests."""


@dataclass(frozen=True, slots=True)
class Client:
    """The client that sent a payload: its address, request metadata (lowercase names) and authentication data.

    Metadata is there only if the receiver's ``include_metadata`` is on.
    """

    address: str = ""
    metadata: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    auth: Mapping[str, Any] = field(default_factory=dict)

    @property
    def host(self) -> str:
        """The client's address without its port. IPv4-mapped IPv6 addresses are given as IPv4."""
        has_port = self.address.startswith("[") or self.address.count(":") == 1
        host = self.address.rpartition(":")[0].strip("[]") if has_port else self.address
        return host.removeprefix("::ffff:") if "." in host else host


NOBODY: Final = Client()


class Payload:
    """An immutable batch of telemetry of one signal.

    ``parts`` are the encoded requests that it consists of; concatenated, they form one OTLP message. Their boundaries
    are kept, so that one bad request can be separated from the others.
    """

    __slots__ = (
        "_counts",
        "_is_lent",
        "_is_shared",
        "_message",
        "_parts",
        "_remake",
        "_resources",
        "_view",
        "client",
        "signal",
    )

    def __init__(
        self,
        signal: Signal,
        parts: Sequence[bytes] | None,
        client: Client = NOBODY,
        *,
        counts: Sequence[int] | None = None,
        message: Any = None,
        is_lent: bool = False,
    ) -> None:
        """Create a payload from the encoded requests ``parts`` or, if that is None, from the decoded ``message``.

        ``counts`` has the number of items in each part, if known. ``is_lent`` promises that the payload is passed on
        only once, so that the next component may take ``message`` over.
        """
        self.signal = signal
        self.client = client
        self._parts = None if parts is None else tuple(parts)
        self._counts = None if counts is None else tuple(counts)
        has_resources = isinstance(message, ResourcesData)
        self._message: Any = None if has_resources else message
        self._resources: Any = message if has_resources else None
        self._view: Any = None
        self._remake: Callable[[], Any] | None = None
        self._is_shared = False
        self._is_lent = is_lent

    @classmethod
    def of(cls, signal: Signal, message: Any, client: Client = NOBODY) -> Payload:
        """Wrap a decoded message (``TracesData``, ``MetricsData``, ``LogsData`` or the request of OTLP's service).

        The message belongs to the payload from now on.
        """
        return cls(signal, None, client, message=message)

    @property
    def parts(self) -> tuple[bytes, ...]:
        """The encoded OTLP requests that the payload consists of. Concatenated, they form one OTLP message."""
        if self._parts is None and self._remake is not None:
            self._parts = tuple((self._view or self._remake()).parts())
            self._view = self._remake = None
        if self._parts is None:
            message = self._message if self._message is not None else self._resources
            if message is None:
                raise RuntimeError("this payload was passed on, and its message is being changed by whoever got it")
            self._parts = (message.SerializeToString(),)
        return self._parts

    @property
    def data(self) -> bytes:
        """The whole payload as one encoded OTLP message."""
        parts = self.parts
        return parts[0] if len(parts) == 1 else b"".join(parts)

    @property
    def size(self) -> int:
        """The encoded size of the payload, in bytes."""
        return sum(map(len, self.parts))

    @property
    def counts(self) -> tuple[int, ...]:
        """The number of items in each of the encoded requests in ``parts``."""
        if self._counts is None:
            if self._message is not None and (self._parts is None or len(self._parts) == 1):
                self._counts = (count_decoded(self.signal, self._message),)
            else:
                self._counts = tuple(count_items(self.signal, part) for part in self.parts)
        return self._counts

    @property
    def item_count(self) -> int:
        """The number of spans, data points or log records in the payload."""
        return sum(self._counts or self.counts)

    def message(self) -> Any:
        """Return the decoded message, read-only. It is valid until the payload is passed on.

        To keep it longer, call ``shared()`` first.
        """
        if self._message is None:
            self._message = self._decoded()
        return self._message

    def editable(self) -> Any:
        """Return a decoded message that the caller owns and may mutate."""
        message = self._taken(self._message)
        if message is None:
            return self._decoded()
        self._message = None
        return message

    def resources(self) -> Any:
        """Return the payload decoded only to the resource level, read-only.

        Each entry of ``resources`` has ``resource``, ``scopes`` (still bytes) and ``schema_url``.
        """
        if self._resources is None:
            self._resources = ResourcesData.FromString(self.data)
        return self._resources

    def editable_resources(self) -> Any:
        """Return the payload decoded only to the resource level, as a message that the caller owns and may mutate.

        Each entry of its ``resources`` has ``resource``, ``scopes`` (still bytes) and ``schema_url``.
        """
        message = self._taken(self._resources)
        if message is None:
            return ResourcesData.FromString(self.data)
        self._resources = None
        return message

    def replaced(self, message: Any) -> Payload:
        """Return a payload for a changed message, which comes from ``editable`` or ``editable_resources``, or is new.

        Pass the result on only once: the next component may reuse the same message.
        """
        return Payload(self.signal, None, self.client, message=message, is_lent=True)

    def with_view(self, view: Any, counts: Sequence[int], remake: Callable[[], Any]) -> Payload:
        """Return a payload for a ``wireplan`` view with these item ``counts``. It is encoded unless it is taken.

        ``remake`` makes the view again, in case the payload is needed after that.
        """
        made = Payload(self.signal, None, self.client, counts=counts, is_lent=True)
        made._view, made._remake = view, remake
        return made

    def taken_view(self) -> Any:
        """Return the view from ``with_view``, which the caller then owns, or None if there is none to take over."""
        if self._is_shared:
            return None
        view, self._view = self._view, None
        return view

    def with_client(self, client: Client) -> Payload:
        """Return the same telemetry with another client."""
        return Payload(self.signal, self.parts, client, counts=self._counts)

    def shared(self) -> Payload:
        """Mark this payload as shared and return it. Its decoded messages are then never handed out for mutation."""
        self._is_shared = True
        return self

    def retained(self) -> Payload:
        """Return this payload, whose ``parts`` from now on stay available even after its message is taken over."""
        self._is_lent = False
        return self

    def _taken(self, message: Any) -> Any:
        """Return the cached decoded ``message`` if the caller may take it over for mutation, and otherwise None.

        A payload that may be used again first saves its encoded form.
        """
        if message is None or self._is_shared:
            return None
        if not self._is_lent:
            _ = self.parts
        return message

    def _decoded(self) -> Any:
        message = MESSAGE_TYPES[self.signal]()
        for part in with_checkpoints(self.parts):
            message.MergeFromString(part)
        return message

    def __repr__(self) -> str:
        return f"<Payload of {self.signal}>"
