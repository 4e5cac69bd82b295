"""The gRPC health checking service, grpc.health.v1.Health."""

from enum import IntEnum

from sextant._shared.wire.grpc.calls import ServerCall, StreamCall
from sextant._shared.wire.grpc.framing import GrpcError, Status
from sextant._shared.wire.grpc.server import Services
from sextant._shared.wire.proto.codec import ProtoError, Schema

_PREFIX = "/grpc.health.v1.Health/"
_SCHEMA = Schema("Request: 1 service string\nResponse: 1 status ?int32")


class Serving(IntEnum):
    """The serving status of a service in the gRPC health protocol, with the protocol's enum values."""

    UNKNOWN = 0
    SERVING = 1
    NOT_SERVING = 2
    SERVICE_UNKNOWN = 3


class Health:
    """Holds a serving status per service name ("" for the whole server) and notifies watchers of changes."""

    def __init__(self) -> None:
        self._states: dict[str, Serving] = {"": Serving.SERVING}
        self._watchers: dict[str, set[_Watch]] = {}

    def register(self, services: Services) -> None:
        services.unary(_PREFIX + "Check", self._check)
        services.stream(_PREFIX + "Watch", self._watch)

    def set(self, service: str, state: Serving) -> None:
        self._states[service] = state
        for watch in list(self._watchers.get(service, ())):
            watch.tell(state)

    def state(self, service: str) -> Serving:
        return self._states.get(service, Serving.SERVICE_UNKNOWN)

    def _check(self, request: bytes, call: ServerCall) -> bytes:
        del call
        service = service_of(request)
        if service not in self._states:
            raise GrpcError(Status.NOT_FOUND, f"unknown service {service!r}")
        return _SCHEMA["Response"].encode({"status": self._states[service]})

    def _watch(self, call: StreamCall) -> _Watch:
        return _Watch(self, call)

    def add(self, service: str, watch: _Watch) -> None:
        self._watchers.setdefault(service, set()).add(watch)
        watch.tell(self.state(service))

    def remove(self, service: str, watch: _Watch) -> None:
        self._watchers.get(service, set()).discard(watch)


class _Watch:
    """One Health.Watch call. It sends the current serving status and then every change."""

    def __init__(self, health: Health, call: StreamCall) -> None:
        self._health = health
        self._call = call
        self._service: str | None = None

    def tell(self, state: Serving) -> None:
        self._call.send(_SCHEMA["Response"].encode({"status": state}))

    def on_message(self, message: bytes) -> None:
        if self._service is None:
            self._service = service_of(message)
            self._health.add(self._service, self)

    def on_half_close(self) -> None:
        """Ignore the half-close: the watch continues until it is cancelled."""

    def on_end(self, error: GrpcError | None) -> None:
        del error
        if self._service is not None:
            self._health.remove(self._service, self)

    def on_writable(self) -> None:
        """Do nothing: status changes are too rare to need backpressure."""


def service_of(request: bytes) -> str:
    """Return the service name in an encoded HealthCheckRequest.

    Raises:
        GrpcError: the request is malformed.

    """
    try:
        return str(_SCHEMA["Request"].decode(request).get("service", ""))
    except ProtoError as error:
        raise GrpcError(Status.INVALID_ARGUMENT, f"invalid HealthCheckRequest: {error}") from error
