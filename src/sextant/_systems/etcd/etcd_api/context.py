"""The context shared by the etcd API's services, and their result types."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field

from sextant._shared.foundation.component import Host
from sextant._shared.wire.proto.codec import Fields
from sextant._systems.etcd.auth.access import DOCUMENT, TOKEN_SECONDS, AuthStore, Caller
from sextant._systems.etcd.auth.directory import UsersAndRoles
from sextant._systems.etcd.embedded import EmbeddedEngine
from sextant._systems.etcd.engine import Operation, PutRequest, TxnRequest
from sextant._systems.etcd.etcd_api.lease_access import LeaseAccess
from sextant._systems.etcd.etcd_proto.convert import Reply
from sextant._systems.etcd.etcd_proto.encode import Headers
from sextant._systems.etcd.transaction import writes_of
from sextant._systems.etcd.validation import MAX_REQUEST_BYTES

RAFT_TERM = 1
type Answer = Fields | Reply
type Unary = Callable[[Caller, Fields], Awaitable[Answer]]


@dataclass(slots=True)
class ApiContext:
    """The context of the API's services: the member's engine, auth state and identity."""

    engine: EmbeddedEngine
    access: AuthStore
    host: Host
    headers: Headers
    name: str = "sextant"
    client_urls: list[str] = field(default_factory=list)
    changing_access: asyncio.Lock = field(default_factory=asyncio.Lock)
    exposition: list[Callable[[], Iterable[str]]] = field(default_factory=list)
    """Callbacks that supply additional lines for ``/metrics``."""
    peer_urls: list[str] = field(default_factory=list)

    @classmethod
    def over(cls, engine: EmbeddedEngine, host: Host, token_seconds: float = TOKEN_SECONDS) -> ApiContext:
        """Create the API context for a started engine, loading its stored users and roles.

        ``token_seconds`` is the lifetime of auth tokens.
        """
        stored = engine.documents.get(DOCUMENT)
        access = AuthStore(host.clock, UsersAndRoles.load(stored) if stored else None, token_seconds)
        return cls(engine, access, host, Headers(*engine.identity, RAFT_TERM))

    @property
    def request_bytes(self) -> int:
        """The size of the largest request to read. The engine refuses writes above its limit, which may be lower."""
        return max(self.engine.limits.max_request_bytes, MAX_REQUEST_BYTES)

    def header(self, revision: int | None = None) -> Fields:
        """Return the fields of an etcd ResponseHeader for ``revision``. None means the store's current revision."""
        return {
            "cluster_id": self.headers.cluster_id,
            "member_id": self.headers.member_id,
            "revision": self.engine.revision if revision is None else revision,
            "raft_term": self.headers.raft_term,
        }

    def require(self, caller: Caller, request: Operation) -> None:
        """Authorize a request: raise if the caller lacks permission for it."""
        if self.access.is_enabled:
            self.access.require_operation(caller, request, self.keys_of_lease)

    async def authorize(self, caller: Caller, request: PutRequest | TxnRequest) -> None:
        """Like ``require``, but other requests are served while the keys of a large lease are checked."""
        if not self.access.is_enabled:
            return
        leases = LeaseAccess(self.engine, self.access, caller, self.access.require_writes)
        for write in writes_of(request) if isinstance(request, TxnRequest) else [request]:
            if isinstance(write, PutRequest):
                await leases.check_ahead(write.lease)
        self.access.require_operation(caller, request, leases.unchecked_keys)

    def keys_of_lease(self, lease_id: int) -> Iterable[bytes]:
        return self.engine.keys_of_lease(lease_id)
