"""The xDS discovery server: the served resources, the connected clients and the gRPC services.

A few lines make a control plane::

    discovery = Discovery()
    discovery.set(yaml.safe_load_all(text))            # documents as in Envoy's manual, each with its "@type"
    async with discovery.listening("127.0.0.1", 18000):
        ...                                            # later: discovery.set([...]) again; clients get the difference
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from functools import partial
from operator import attrgetter
from typing import Any, Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.timeslices import TimeSlice
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.grpc.calls import StreamCall
from sextant._shared.wire.grpc.framing import GrpcError, Status
from sextant._shared.wire.grpc.server import GrpcServer, Services
from sextant._shared.wire.http.accept import TCPListener
from sextant._shared.wire.http.messages import Peer, Response
from sextant._shared.wire.http.messages import Request as HttpRequest
from sextant._shared.wire.limits import H2Limits, Limits
from sextant._shared.wire.proto.codec import ProtoError
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.mesh.xds.documents import resource_from
from sextant._systems.mesh.xds.exchange import Exchange, SubscriptionError
from sextant._systems.mesh.xds.messages import Node, Request, decode_delta_request, decode_request, slow_bytes
from sextant._systems.mesh.xds.planning import Planner
from sextant._systems.mesh.xds.quarantine import Quarantine
from sextant._systems.mesh.xds.resources import (
    CLUSTER,
    EMPTY,
    ENDPOINTS,
    EXTENSION,
    LISTENER,
    ROUTES,
    RUNTIME,
    SECRET,
    VIRTUAL_HOST,
    Collection,
    ProtobufMessage,
    Resource,
    Snapshot,
    resource_of,
    snapshot_of,
)
from sextant._systems.mesh.xds.rest import answer_poll

SERVICES: Final = {
    "/envoy.service.discovery.v3.AggregatedDiscoveryService/{}AggregatedResources": "",
    "/envoy.service.cluster.v3.ClusterDiscoveryService/{}Clusters": CLUSTER,
    "/envoy.service.endpoint.v3.EndpointDiscoveryService/{}Endpoints": ENDPOINTS,
    "/envoy.service.listener.v3.ListenerDiscoveryService/{}Listeners": LISTENER,
    "/envoy.service.route.v3.RouteDiscoveryService/{}Routes": ROUTES,
    "/envoy.service.secret.v3.SecretDiscoveryService/{}Secrets": SECRET,
    "/envoy.service.runtime.v3.RuntimeDiscoveryService/{}Runtime": RUNTIME,
    "/envoy.service.route.v3.VirtualHostDiscoveryService/{}VirtualHosts": VIRTUAL_HOST,
    "/envoy.service.extension.v3.ExtensionConfigDiscoveryService/{}ExtensionConfigs": EXTENSION,
}
STALL_SECONDS: Final = 30.0
"""A client that reads none of its pending responses for this long is disconnected."""
MAX_EARLY_REQUESTS: Final = 16
"""How many requests a client may send before it is admitted."""
LARGE_REQUEST_BYTES: Final = 32 << 10
"""Requests larger than this are decoded in a thread.

Decoding 4 MiB of short fields takes seconds, and an unauthenticated client can send that.
"""
LARGE_LISTS_BYTES: Final = 256 << 10
"""In a delta request up to this size, the lists of names and versions do not count as large: they decode natively."""
MAX_BACKLOG_REQUESTS: Final = 1024
MAX_BACKLOG_BYTES: Final = 16 << 20
"""The maximum bytes buffered for a client while one of its earlier requests is being decoded."""
MAX_AGE_SECONDS: Final = 1800.0
CLIENTS_A_TURN: Final = 100
"""Responses sent between yields to the event loop, so that ACKs and pings are still handled during a push."""
TICK_SECONDS: Final = 1.0

logger = logging.getLogger("sextant.mesh.xds")


@dataclass(frozen=True, slots=True)
class Refusal:
    """A NACK: a response that a client rejected. The client keeps its previous versions of those resources."""

    node: Node
    type_url: str
    names: tuple[str, ...]
    reason: str


@dataclass(frozen=True, slots=True)
class Caller:
    """A connecting client: its claimed node, and its connection's credentials."""

    node: Node
    peer: Peer
    metadata: tuple[tuple[str, str | bytes], ...]


class Group:
    """The configuration of a client group."""

    def __init__(self) -> None:
        self.served: Snapshot = {}
        self.is_behind = False
        """Whether some clients have not been sent ``served`` yet."""
        self.reasons: dict[Resource, str] = {}
        """The served resources that a client has NACKed, each with the latest error message."""
        self.replaced: dict[Resource, Resource | None] = {}
        """For each of those, the version before it, if that is known."""
        self._previous: dict[str, Collection] = {}

    def serve(self, snapshot: Snapshot) -> None:
        self._previous.update((key, old) for key, old in self.served.items() if snapshot.get(key) is not old)
        self.served = snapshot
        for bad in [bad for bad in self.replaced if snapshot.get(bad.type_url, EMPTY).resources.get(bad.name) != bad]:
            del self.replaced[bad], self.reasons[bad]

    def note_rejected(self, bad: Resource, reason: str) -> None:
        self.reasons[bad] = reason
        before = self._previous.get(bad.type_url, EMPTY).resources.get(bad.name)
        self.replaced.setdefault(bad, None if before == bad else before)


def server_limits(max_age_seconds: float = MAX_AGE_SECONDS) -> Limits:
    """Return a discovery server's limits. A maximum connection age rebalances replicas and forces reauthentication."""
    h2 = H2Limits(concurrent_streams=1000, max_age_seconds=max_age_seconds)
    return Limits(h2=h2, idle_seconds=float("inf"), keeps_tls_buffers=False)


def everybody(_: Caller) -> str:
    return ""


class Discovery:
    """The xDS server: holds a snapshot per client group and pushes changes to the clients.

    ``group_of``, a function or coroutine, returns a caller's group or raises ``GrpcError`` to reject it. Clients of a
    group without a snapshot are rejected too, so that they keep their configuration. ``refused`` is called for every
    NACK. ``name_of`` gives the key of an admitted client's node in ``named``. This component only manages the clients;
    any gRPC server can serve its ``services``.

    One client is admitted per time slice, against ``CLIENTS_A_TURN`` that are pushed to, so a reconnect storm
    does not starve pushes.
    """

    def __init__(
        self,
        group_of: Callable[[Caller], str | Awaitable[str]] = everybody,
        refused: Callable[[Refusal], None] | None = None,
        name_of: Callable[[Node], str] = attrgetter("id"),
    ) -> None:
        self.planner = Planner()
        self.groups: dict[str, Group] = {}
        self.members: dict[str, dict[Client, None]] = {}
        self.named: dict[str, list[Client]] = {}
        self.rejecting: dict[Client, None] = {}
        """The clients that have NACKed a resource which is still being served."""
        self.timed: dict[Client, None] = {}
        """The clients whose timers may be running. Only sending a response starts one."""
        self._name_of = name_of
        self._group_of = group_of
        self._refused = refused or log_refusal
        self._pushing: dict[str, None] = {}
        self._admitting = asyncio.Lock()
        self._decoding = asyncio.Lock()
        self._host: Host | None = None

    @property
    def clients(self) -> list[Client]:
        """The xDS streams of all admitted clients."""
        return [client for group in self.members.values() for client in group]

    @property
    def is_settled(self) -> bool:
        """Whether every client has responded to its group's current snapshot."""
        return not self._pushing and all(client.exchange.is_settled for client in self.clients)

    def set(self, resources: Iterable[Resource | ProtobufMessage | Mapping[str, Any]], group: str = "") -> None:
        """Replace the xDS resources served to a client group, and push the differences to its clients.

        A resource is a JSON document with its ``@type``, or a generated protobuf message.

        Raises:
            ResourceError: a resource has no name, or a duplicate name.
            DocumentError: a document is not valid Envoy configuration.

        """
        before = self.groups[group].served if group in self.groups else None
        self.serve(snapshot_of(map(_resource, resources), before), group)

    def serve(self, snapshot: Snapshot, group: str = "") -> None:
        """Serve a prebuilt snapshot to a client group. Several groups may share one snapshot."""
        if group not in self.groups:
            self.groups[group] = Group()
        self.groups[group].serve(snapshot)
        if self._host is not None and group in self.members:
            if not self._pushing:
                self._host.spawn(self._push(self._host.clock), name="push")
            self._pushing[group] = None
            self.groups[group].is_behind = True

    async def _push(self, clock: Clock) -> None:
        """Push to the clients of each changed group in turn. A group that changes meanwhile is queued again."""
        pushed = 0
        try:
            while self._pushing:
                name = next(iter(self._pushing))
                group = self.groups.get(name) or Group()
                snapshot = group.served
                for client in list(self.members.get(name, ())):
                    client.catch_up()
                    if (pushed := pushed + 1) % CLIENTS_A_TURN == 0:
                        await TimeSlice(clock).wait()
                del self._pushing[name]
                group.is_behind = group.served is not snapshot
                if group.is_behind:
                    self._pushing[name] = None
        finally:
            self._pushing.clear()

    def services(self, services: Services | None = None) -> Services:
        """Register the xDS gRPC services in ``services``, or in a new collection, and return it."""
        served = services or Services()
        for path, type_url in SERVICES.items():
            for kind in ("Stream", "Delta"):
                served.stream(path.format(kind), partial(Client, self, type_url, kind == "Delta"))
        return served

    async def poll(self, request: HttpRequest) -> Response:
        """Handle xDS over REST. It refuses web pages itself; a server's Host guard would refuse Envoy too."""

        async def admit(node: Node) -> Snapshot:
            found = self._group_of(Caller(node, request.peer, tuple(request.headers)))
            group = found if isinstance(found, str) else await found
            if group not in self.groups:
                raise GrpcError(Status.UNAVAILABLE, "the configuration is not ready yet")
            return self.groups[group].served

        return await answer_poll(request, admit, self._decoding)

    async def start(self, host: Host) -> None:
        self._host = host
        host.spawn(self._tick(host.clock), name="timers")

    async def stop(self) -> None:
        self._host = None

    @asynccontextmanager
    async def listening(
        self, address: str = "127.0.0.1", port: int = 0, tls: ServerTLS | None = None, limits: Limits | None = None
    ) -> AsyncIterator[tuple[str, int]]:
        """Async context manager that serves xDS over gRPC and REST, and yields its bound (host, port)."""
        server = GrpcServer(
            self.services(),
            [TCPListener(address, port, tls=tls)],
            limits or server_limits(),
            handler=self.poll,
            guard=None,
        )
        async with running({"discovery": self, "server": server}, {"server": ("discovery",)}):
            bound = server.addresses[0]
            assert isinstance(bound, tuple), "it is no unix socket"
            yield bound

    async def _tick(self, clock: Clock) -> None:
        async for attempt in every(TICK_SECONDS, "xDS timers", clock, logger):
            with attempt:
                now = clock.monotonic()
                with_ttl = {
                    client: None
                    for group, clients in self.members.items()
                    if any(collection.expiring for collection in self.groups[group].served.values())
                    for client in clients
                }
                timed, self.timed = self.timed, {}
                for client in timed | with_ttl:
                    if client.is_open:
                        client.tick(now, has_ttl=client in with_ttl)

    def admit(self, client: Client, caller: Caller) -> None:
        """Add a client to its group, or end its stream with the reason for rejecting it."""
        if self._host is None:
            client.end(GrpcError(Status.UNAVAILABLE, "the server is not running"))
        else:
            self._host.spawn(self._admit(client, caller, self._host.clock), name="admission")

    async def _admit(self, client: Client, caller: Caller, clock: Clock) -> None:
        try:
            async with self._admitting:
                await TimeSlice(clock).wait()
            if client.is_open:
                group = self._group_of(caller)
                self.move(client, group if isinstance(group, str) else await group)
        except GrpcError as error:
            client.end(error)
        except Exception:  # one caller's failure must not end the server
            logger.exception("cannot admit %r", caller.node.id)
            client.end(GrpcError(Status.INTERNAL, "admission failed; see the server's log"))

    def decode_backlog(self, client: Client) -> None:
        """Decode a client's queued requests off the event loop. All clients share one decoding thread."""
        if self._host is None:
            client.end(GrpcError(Status.UNAVAILABLE, "the server is not running"))
        else:
            self._host.spawn(client.work_off_backlog(self._decoding), name="large requests")

    def move(self, client: Client, group: str) -> None:
        """Move a client to ``group``, and push the difference from its current resources."""
        if group not in self.groups:
            client.end(GrpcError(Status.UNAVAILABLE, "the configuration is not ready yet"))
        elif client.is_open:
            self.leave(client)
            self.members.setdefault(group, {})[client] = None
            self.named.setdefault(self._name_of(client.node), []).append(client)
            client.join(group)

    def leave(self, client: Client) -> None:
        if client.group is not None:
            del self.members[client.group][client]
            if not self.members[client.group]:
                del self.members[client.group]
            name = self._name_of(client.node)
            self.named[name].remove(client)
            if not self.named[name]:
                del self.named[name]
            self.rejecting.pop(client, None)
            client.group = None

    def quarantine(self, client: Client, type_url: str, resources: Sequence[Resource], reason: str) -> None:
        """Withhold the resources that a client NACKed from that client. No other client is affected."""
        if client.group is not None and resources:
            group = self.groups[client.group]
            client.withhold(group.served, resources, reason)
            for resource in resources:
                group.note_rejected(resource, reason)
        self._refused(Refusal(client.node, type_url, tuple(resource.name for resource in resources), reason))


class Client:
    """One xDS stream, implemented as the callbacks of its gRPC call."""

    __slots__ = (
        "_backlog",
        "_call",
        "_discovery",
        "_early",
        "_stall",
        "_type_url",
        "exchange",
        "group",
        "node",
        "quarantine",
    )

    def __init__(self, discovery: Discovery, type_url: str, is_delta: bool, call: StreamCall) -> None:
        self._discovery = discovery
        self._type_url = type_url
        self._call = call
        self._backlog: list[bytes] = []
        self._early: tuple[Request, ...] = ()
        self._stall: tuple[int, float] | None = None
        self.group: str | None = None
        self.node = Node()
        self.quarantine: Quarantine | None = None
        self.exchange = Exchange(discovery.planner, self._refused, is_delta=is_delta)

    @property
    def peer(self) -> Peer:
        return self._call.peer

    @property
    def is_open(self) -> bool:
        return not self._call.is_done

    @property
    def rejected(self) -> Mapping[Resource, str]:
        """The resources of the current configuration that this client NACKed, each with its error message."""
        return self.quarantine.reasons if self.quarantine else {}

    def on_message(self, message: bytes) -> None:
        if not self._backlog and self._is_quick(message):
            self._on_request(self._decode(message))
        elif len(self._backlog) >= MAX_BACKLOG_REQUESTS or sum(map(len, self._backlog)) > MAX_BACKLOG_BYTES:
            self.end(GrpcError(Status.RESOURCE_EXHAUSTED, "too many requests wait to be decoded"))
        else:
            self._backlog.append(message)
            if len(self._backlog) == 1:
                self._discovery.decode_backlog(self)

    def _is_quick(self, message: bytes) -> bool:
        """Whether a request can be decoded without stalling the event loop."""
        if len(message) <= LARGE_REQUEST_BYTES:
            return True
        may_be_lists = self.exchange.is_delta and len(message) <= LARGE_LISTS_BYTES
        return may_be_lists and slow_bytes(message) <= LARGE_REQUEST_BYTES

    async def work_off_backlog(self, turn: asyncio.Lock) -> None:
        """Decode and handle a client's queued requests in order: a large one, and those that arrived after it.

        ``turn`` is the lock that all clients share, so that only one large request is decoded at a time.
        """
        try:
            while self._backlog:  # the end of the call empties it
                request = await self._decode_queued(turn)
                if request and self._backlog:
                    del self._backlog[0]
                    self._on_request(request)
        except Exception:  # one caller's failure must not end the server
            logger.exception("cannot handle a request of %r", self.node.id)
            self.end(GrpcError(Status.INTERNAL, "the request failed; see the server's log"))

    async def _decode_queued(self, turn: asyncio.Lock) -> Request | GrpcError | None:
        """Decode the first queued request. Return None if the call ends while that waits for its turn."""
        if len(self._backlog[0]) <= LARGE_REQUEST_BYTES:
            return self._decode(self._backlog[0])
        async with turn:
            return await asyncio.to_thread(self._decode, self._backlog[0]) if self._backlog else None

    def _decode(self, message: bytes) -> Request | GrpcError:
        try:
            return decode_delta_request(message) if self.exchange.is_delta else decode_request(message)
        except ProtoError as error:
            return GrpcError(Status.INVALID_ARGUMENT, f"this is no discovery request: {error}")

    def _on_request(self, request: Request | GrpcError) -> None:
        if isinstance(request, GrpcError):
            self.end(request)
            return
        if not request.type_url:
            request = replace(request, type_url=self._type_url)
        if not request.type_url or (self._type_url and request.type_url != self._type_url):
            self.end(GrpcError(Status.INVALID_ARGUMENT, f"type_url {request.type_url!r} is not served here"))
        elif self.group is not None:
            self._receive(request)
        elif len(self._early) >= MAX_EARLY_REQUESTS:
            self.end(GrpcError(Status.RESOURCE_EXHAUSTED, "too many requests before the stream was admitted"))
        else:
            self._early += (request,)
            if len(self._early) == 1:
                self._introduce(request.node or Node())

    def _introduce(self, node: Node) -> None:
        self.node = node
        if node.user_agent.startswith("gRPC"):
            self.exchange = Exchange(
                self._discovery.planner, self._refused, is_delta=self.exchange.is_delta, has_legacy_wildcard=False
            )
        self._discovery.admit(self, Caller(node, self._call.peer, tuple(self._call.metadata)))

    def join(self, group: str) -> None:
        self.group = group
        self.catch_up()
        early, self._early = self._early, ()
        for request in early:
            self._receive(request)

    def catch_up(self) -> None:
        if self.group is None:
            return
        snapshot = self._discovery.groups[self.group].served
        if self.quarantine is not None:
            for resource in self.quarantine.release(snapshot):
                self.exchange.resend(resource)
            self.quarantine.want(snapshot)
            snapshot = self.quarantine.served
            if self.quarantine.reasons:
                self._discovery.rejecting[self] = None
            else:
                self.quarantine = None
                self._discovery.rejecting.pop(self, None)
        self._send(self.exchange.changed(snapshot, self._call.clock.monotonic()))

    def withhold(self, snapshot: Snapshot, resources: Sequence[Resource], reason: str) -> None:
        """Quarantine resources of ``snapshot`` that this client NACKed, from the next ``catch_up`` on."""
        if self.quarantine is None:
            accepted = (one for subscription in self.exchange.subscriptions.values() for one in subscription.accepted)
            self.quarantine = Quarantine(accepted)
        self.quarantine.want(snapshot)
        self.quarantine.refuse(resources, reason)

    def tick(self, now: float, *, has_ttl: bool) -> None:
        """Handle the stream's timers: stop waiting for endpoints, and disconnect a client that reads nothing.

        With ``has_ttl``, which means that some resources have a TTL, it also sends heartbeats.
        """
        if self.exchange.due is not None and self.exchange.due <= now:
            self.catch_up()
        pending = self._call.pending
        if pending or self.exchange.due is not None:
            self._discovery.timed[self] = None
        if not pending:
            self._stall = None
            if has_ttl:
                self._send(self.exchange.heartbeats())
        elif self._stall is None or pending < self._stall[0]:
            self._stall = (pending, now)
        elif now - self._stall[1] >= STALL_SECONDS:
            self.end(GrpcError(Status.UNAVAILABLE, f"the client has read nothing for {STALL_SECONDS:g} s"))

    def end(self, error: GrpcError) -> None:
        self._call.fail(error)

    def _receive(self, request: Request) -> None:
        try:
            self._send(self.exchange.received(request, self._call.clock.monotonic()))
        except SubscriptionError as error:
            self.end(GrpcError(Status.RESOURCE_EXHAUSTED, str(error)))
        if request.error is not None:
            self.catch_up()

    def _refused(self, type_url: str, resources: Sequence[Resource], reason: str) -> None:
        self._discovery.quarantine(self, type_url, resources, reason)

    def _send(self, responses: Iterable[bytes]) -> None:
        for response in responses:
            self._discovery.timed[self] = None
            self._call.send_framed(response)

    def on_half_close(self) -> None:
        self._call.finish()

    def on_writable(self) -> None:
        """Do nothing: at most one response per type is in flight, so no flow control is needed."""

    def on_end(self, error: GrpcError | None) -> None:
        del error
        self._backlog.clear()
        self._discovery.timed.pop(self, None)
        self._discovery.leave(self)


def _resource(one: Resource | ProtobufMessage | Mapping[str, Any]) -> Resource:
    if isinstance(one, Resource):
        return one
    return resource_from(one) if isinstance(one, Mapping) else resource_of(one)


def log_refusal(refusal: Refusal) -> None:
    logger.warning(
        "%s refused %s %s: %s",
        refusal.node.id or "a client",
        refusal.type_url.rpartition(".")[2],
        ", ".join(refusal.names),
        refusal.reason,
    )
