"""xDS resources and snapshots. Versions are content hashes, so equal content has the same version everywhere."""

from collections.abc import Iterable, Mapping
from functools import cached_property
from hashlib import blake2b
from typing import Any, Final, NamedTuple, Protocol

from google.protobuf.message_factory import GetMessageClass

from sextant._shared.foundation.errors import SextantError
from sextant._shared.wire.proto.codec import encode_varint
from sextant._systems.mesh.xds.interning import Interner, shared_versions

PREFIX: Final = "type.googleapis.com/"
CLUSTER: Final = f"{PREFIX}envoy.config.cluster.v3.Cluster"
ENDPOINTS: Final = f"{PREFIX}envoy.config.endpoint.v3.ClusterLoadAssignment"
LISTENER: Final = f"{PREFIX}envoy.config.listener.v3.Listener"
ROUTES: Final = f"{PREFIX}envoy.config.route.v3.RouteConfiguration"
SECRET: Final = f"{PREFIX}envoy.extensions.transport_sockets.tls.v3.Secret"
VIRTUAL_HOST: Final = f"{PREFIX}envoy.config.route.v3.VirtualHost"
EXTENSION: Final = f"{PREFIX}envoy.config.core.v3.TypedExtensionConfig"
RUNTIME: Final = f"{PREFIX}envoy.service.runtime.v3.Runtime"
_EDS: Final = 3
_CONNECTION_MANAGER: Final = "envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager"


class ResourceError(SextantError, ValueError):
    """A resource has no name, or a duplicate name."""


class Dependency(NamedTuple):
    """A reference to another xDS resource that a client fetches before it can use this one."""

    type_url: str
    name: str


class ProtobufMessage(Protocol):
    """The interface of a generated protobuf message, such as one from the xds-protos package."""

    DESCRIPTOR: Any

    def SerializeToString(self, *, deterministic: bool = ...) -> bytes: ...  # noqa: N802 - protobuf's name


class Resource:
    """One named xDS resource, encoded once for all clients. ``body`` is the message without its type."""

    def __init__(
        self, type_url: str, name: str, body: bytes, needs: frozenset[Dependency] = frozenset(), ttl_seconds: int = 0
    ) -> None:
        self.type_url = type_url
        self.name = canonical_name(name)
        self.body = body
        self.needs = needs
        self.ttl_seconds = ttl_seconds
        self.version = blake2b(body, digest_size=8, salt=encode_varint(ttl_seconds)).hexdigest()

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Resource) and (self.version, self.name, self.type_url) == (
            other.version,
            other.name,
            other.type_url,
        )

    def __hash__(self) -> int:
        return hash(self.version)

    @property
    def kind(self) -> str:
        return self.type_url.rpartition(".")[2]

    @cached_property
    def any_field(self) -> bytes:
        """The resource as one entry of ``DiscoveryResponse.resources``."""
        return _field(2, _field(1, self.type_url.encode()) + _field(2, self.body))

    @cached_property
    def delta_field(self) -> bytes:
        """The resource as one entry of ``DeltaDiscoveryResponse.resources``."""
        return self.entry(self.any_field)

    def entry(self, content: bytes = b"") -> bytes:
        """Encode this resource as an entry of a delta response.

        Without ``content``, the entry is a TTL heartbeat, or says that an on-demand virtual host does not exist.
        """
        name = self.name.encode()
        alias = _field(4, name) if self.type_url == VIRTUAL_HOST else b""
        ttl = _field(6, b"\x08" + encode_varint(self.ttl_seconds)) if self.ttl_seconds else b""
        return _field(2, _field(1, self.version.encode()) + content + _field(3, name) + alias + ttl)

    def __repr__(self) -> str:
        return f"Resource({self.kind} {self.name!r} {self.version})"


def canonical_name(name: str) -> str:
    """Sort the context parameters of an ``xdstp://`` name, whose order has no meaning."""
    if not name.startswith("xdstp:"):
        return name
    path, mark, parameters = name.partition("?")
    return path + mark + "&".join(sorted(parameters.split("&")))


def _field(number: int, value: bytes) -> bytes:
    return encode_varint(number << 3 | 2) + encode_varint(len(value)) + value


def resource_of(message: ProtobufMessage, *, ttl_seconds: int = 0) -> Resource:
    """Wrap a protobuf message, such as a Cluster or a Listener, as an xDS resource.

    Raises:
        ResourceError: it has no name.

    """
    kind = message.DESCRIPTOR.full_name
    name = getattr(message, "cluster_name" if kind.endswith(".ClusterLoadAssignment") else "name", "")
    if not name:
        raise ResourceError(f"a {kind} without a name cannot be served")
    return Resource(
        PREFIX + kind, name, message.SerializeToString(deterministic=True), frozenset(_needs(message)), ttl_seconds
    )


def _needs(message: Any) -> Iterable[Dependency]:
    type_url = PREFIX + message.DESCRIPTOR.full_name
    if type_url == CLUSTER and message.type == _EDS:
        yield Dependency(ENDPOINTS, message.eds_cluster_config.service_name or message.name)
    elif type_url == LISTENER:
        for chain in (*message.filter_chains, message.default_filter_chain):
            for network_filter in chain.filters:
                yield from _routes_of(network_filter.typed_config, message.DESCRIPTOR.file.pool)


def _routes_of(config: Any, pool: Any) -> Iterable[Dependency]:
    if config.type_url != PREFIX + _CONNECTION_MANAGER:
        return
    manager: Any = GetMessageClass(pool.FindMessageTypeByName(_CONNECTION_MANAGER)).FromString(config.value)
    if manager.HasField("rds"):
        yield Dependency(ROUTES, manager.rds.route_config_name)


class Collection:
    """An immutable set of all resources of one type."""

    def __init__(self, resources: Mapping[str, Resource], withheld: frozenset[str] = frozenset()) -> None:
        self.resources = resources
        self.withheld = withheld
        """Names that exist but have no version that can be sent. Delta clients keep their current version."""
        self.versions = shared_versions({name: resource.version for name, resource in resources.items()})

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Collection) and (self.versions, self.withheld) == (other.versions, other.withheld)

    def __hash__(self) -> int:
        return self._hash

    @cached_property
    def _hash(self) -> int:
        return hash(frozenset(self.versions.values()))

    @cached_property
    def expiring(self) -> list[Resource]:
        """The resources that have a time to live."""
        return [resource for resource in self.resources.values() if resource.ttl_seconds]


EMPTY: Final = Collection({})
shared_collection: Final = Interner[Collection](
    lambda collection: (hash(collection), next((one.type_url for one in collection.resources.values()), ""))
)
"""Interns a collection, so that the groups that are served equal resources share their responses too."""
type Snapshot = Mapping[str, Collection]
"""The resources served to one group of clients: a collection per type."""


def snapshot_of(resources: Iterable[Resource], before: Snapshot | None = None) -> Snapshot:
    """Build an xDS snapshot by grouping resources by type and name.

    Unchanged types reuse the collection objects of ``before``.

    Raises:
        ResourceError: two resources of one type have the same name.

    """
    found: dict[str, dict[str, Resource]] = {}
    for resource in resources:
        same = found.setdefault(resource.type_url, {})
        if resource.name in same:
            raise ResourceError(f"{resource.type_url.removeprefix(PREFIX)} {resource.name!r} is given twice")
        same[resource.name] = resource
    old = before or {}
    snapshot: dict[str, Collection] = {}
    for type_url, collected in found.items():
        known = old.get(type_url)
        versions = {name: resource.version for name, resource in collected.items()}
        snapshot[type_url] = (
            known if known is not None and known.versions == versions and not known.withheld else Collection(collected)
        )
    return snapshot
