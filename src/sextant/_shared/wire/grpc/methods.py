"""Registered gRPC methods and their call counters.

The metrics have the names used by Go's gRPC Prometheus interceptors, so existing dashboards and alerts work.
"""

from collections.abc import Iterable
from typing import Final

from sextant._shared.wire.budget import UploadBudget
from sextant._shared.wire.grpc.framing import Status

_SPELLED: Final = {Status.OK: "OK", Status.CANCELLED: "Canceled"}


class Method:
    """A registered gRPC method and its call counters since the server was created.

    ``shape`` is the RPC type: unary, client_stream, server_stream or bidi_stream.
    """

    def __init__(self, path: str, shape: str, message_bytes: int) -> None:
        self.path = path
        self.shape = shape
        self.message_bytes = message_bytes
        """The maximum size of a request message, in bytes."""
        self.budget: UploadBudget | None = None
        """The server-wide limit on partially received messages."""
        self.started = 0
        self.succeeded = 0
        self.failed: dict[int, int] = {}
        """The number of failed calls, by gRPC status code."""

    def ended(self, code: int) -> None:
        if code:
            self.failed[code] = self.failed.get(code, 0) + 1
        else:
            self.succeeded += 1

    @property
    def active(self) -> int:
        """How many calls have begun and not ended."""
        return self.started - self.succeeded - sum(self.failed.values())

    @property
    def labels(self) -> str:
        _, service, name = self.path.split("/")
        return f'grpc_method="{name}",grpc_service="{service}",grpc_type="{self.shape}"'


def exposition(methods: Iterable[Method]) -> list[str]:
    """Return the call counters as lines of the Prometheus text format. Methods without calls are included."""
    known = sorted(methods, key=lambda method: method.path)
    lines = ["# HELP grpc_server_started_total RPCs begun.", "# TYPE grpc_server_started_total counter"]
    lines += [f"grpc_server_started_total{{{method.labels}}} {method.started}" for method in known]
    lines += ["# HELP grpc_server_handled_total RPCs ended, by status.", "# TYPE grpc_server_handled_total counter"]
    for method in known:
        counts = {Status.OK: method.succeeded, **method.failed}
        lines += [
            f'grpc_server_handled_total{{grpc_code="{_code(code)}",{method.labels}}} {count}'
            for code, count in sorted(counts.items())
        ]
    return lines


def _code(code: int) -> str:
    """Return the name that grpc-go uses for a status code, such as ``NotFound``."""
    status = Status(code)
    return _SPELLED.get(status, status.name.title().replace("_", ""))
