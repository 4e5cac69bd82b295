"""The per-request context passed along the handler chain."""

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.http.messages import Reply, Request
from sextant._systems.kubernetes.apiserver.objects.slicer import Slicer
from sextant._systems.kubernetes.apiserver.request.path import RequestInfo
from sextant._systems.kubernetes.apiserver.request.transfer import Transfer
from sextant._systems.kubernetes.apiserver.request.user import UserInfo

# Of one reply. Each becomes a header, and looking for one among them costs time: a body decides how many there are.
MAX_WARNINGS = 32

MAX_WARNING_LENGTH = 1024


@dataclass(slots=True)
class RequestContext:
    """The state of one request in the handler chain. ``warnings`` become Warning headers of the response."""

    request: Request
    info: RequestInfo
    query: dict[str, list[str]]
    user: UserInfo
    audit_id: str
    clock: Clock
    warnings: list[str] = field(default_factory=list)

    audit_annotations: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    """The request body, set once a handler has read it."""
    on_reply: list[Callable[[Reply], None]] = field(default_factory=list)
    """Callbacks that receive the response, including an error response, before it is sent."""
    is_terminated: bool = False
    """Whether the server gave the request up to protect itself: at its deadline, or at a limit on concurrency."""
    needs_whole_reply: bool = False
    """Set by whoever reads the reply's body, so that a large one is not streamed."""
    transfer: Transfer | None = None
    """The body of a streamed list."""
    body_as_json: bytes | None = None
    """The JSON of a large YAML body, which spares the audit log parsing it again. Empty if it has none."""
    before_reply: list[Callable[[Reply], Awaitable[None]]] = field(default_factory=list)
    """Callbacks that do the long part of an ``on_reply``'s work. They are skipped if the client has left."""
    on_large_list: Callable[[JSONObject, Iterable[bytes]], Awaitable[None]] | None = None
    """Receives a list that is too large to be read back from the reply: as if empty, and the JSON of its items."""
    slicer: Slicer = field(init=False)

    def __post_init__(self) -> None:
        self.slicer = Slicer(self.clock)

    def finish_with(self, callback: Callable[[], object]) -> None:
        """After the handler: call ``callback`` now, or when a streamed list has been sent."""
        if self.transfer is None:
            callback()
        else:
            self.transfer.at_end(callback)

    def param(self, name: str, default: str = "") -> str:
        """The first value of a query parameter."""
        values = self.query.get(name)
        return values[0] if values else default

    def warn(self, text: str) -> None:
        """Add a warning, ignoring duplicates and any beyond the response's header limit."""
        if len(self.warnings) < MAX_WARNINGS and text not in self.warnings:
            self.warnings.append(text[:MAX_WARNING_LENGTH])


type ApiHandler = Callable[[RequestContext], Awaitable[Reply]]
