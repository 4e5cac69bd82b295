"""Discovery requests and responses on the wire, delta and state of the world."""

import struct
import sys
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, Final

from google.protobuf.json_format import MessageToDict
from google.protobuf.message import DecodeError
from google.protobuf.struct_pb2 import Struct

from sextant._shared.wire.proto.classes import messages
from sextant._shared.wire.proto.codec import Fields, ProtoError, Schema
from sextant._systems.mesh.xds.interning import shared_names, shared_versions
from sextant._systems.mesh.xds.listings import Listings
from sextant._systems.mesh.xds.resources import VIRTUAL_HOST, Resource, canonical_name

SCHEMA: Final = Schema("""
Locality: 1 region string, 2 zone string, 3 sub_zone string
Node: 1 id string, 2 cluster string, 3 metadata bytes, 4 locality Locality, 6 user_agent_name string, \
    7 user_agent_version string
Status: 1 code int32, 2 message string
Version: 1 key string, 2 value string
Locator: 1 name string
DiscoveryRequest: 1 version_info string, 2 node Node, 3 resource_names *string, 4 type_url string, \
    5 response_nonce string, 6 error_detail Status, 7 resource_locators *Locator
DeltaDiscoveryRequest: 1 node Node, 2 type_url string, 3 resource_names_subscribe *string, \
    4 resource_names_unsubscribe *string, 5 initial_resource_versions *Version, 6 response_nonce string, \
    7 error_detail Status, 8 resource_locators_subscribe *Locator, 9 resource_locators_unsubscribe *Locator
DiscoveryTail: 1 version_info string, 4 type_url string, 5 nonce string
DeltaDiscoveryTail: 4 type_url string, 5 nonce string, 6 removed_resources *string
""")
_LISTS: Final = messages(
    "sextant.xds",
    """
    Versions: 1 names *string, 2 versions *string
    DiscoveryRequest: 3 names *string
    DeltaDiscoveryRequest: 3 names *string, 5 initial *bytes
    MergedDeltaRequest: 3 last_name bytes, 5 initial Versions
    """,
)
"""The fields of a request that list every resource, which Google's library decodes far faster than ``SCHEMA``.

Where the version map is declared as one message, protobuf merges its entries into a list of keys and one of values.
"""
_version_lists: Final = Listings[Mapping[str, str]]()
_name_lists: Final = Listings[frozenset[str]]()
_PREFIX: Final = struct.Struct("!BI")


@dataclass(frozen=True, slots=True)
class Node:
    """A client's self-reported node. It is unauthenticated; identity comes from the certificate or token."""

    id: str = ""
    cluster: str = ""
    metadata: Mapping[str, Any] = field(default_factory=dict)
    region: str = ""
    zone: str = ""
    sub_zone: str = ""
    user_agent: str = ""


@dataclass(frozen=True, slots=True)
class Request:
    """A request of either protocol.

    ``subscribe`` has all names in a state-of-the-world request, new ones in a delta request.
    """

    type_url: str
    node: Node | None = None
    subscribe: Collection[str] = ()
    unsubscribe: Collection[str] = ()
    versions: Mapping[str, str] = field(default_factory=dict)
    """The resource versions that the client has from an earlier connection."""
    nonce: str = ""
    error: str | None = None
    """The NACK's error message, or None if this is not a NACK."""


def decode_request(data: bytes) -> Request:
    """Read a ``DiscoveryRequest``.

    Raises:
        ProtoError: the input is invalid.

    """
    lists = _lists("DiscoveryRequest", data)
    names = lists.names[:]
    found = _other_fields(lists)
    return Request(
        type_url=found.get("type_url", ""),
        node=_node(found.get("node")),
        subscribe=_names(names, found.get("resource_locators", ())),
        nonce=found.get("response_nonce", ""),
        error=_error(found),
    )


def decode_delta_request(data: bytes) -> Request:
    """Read a ``DeltaDiscoveryRequest``.

    Raises:
        ProtoError: the input is invalid.

    """
    return _short_request(data) if len(data) < 128 else _delta_request(data)


@lru_cache(maxsize=64)
def _short_request(data: bytes) -> Request:
    """Decode a short request with caching, as all clients ACK a shared response with the same bytes."""
    return _delta_request(data)


def _delta_request(data: bytes) -> Request:
    lists = _lists("DeltaDiscoveryRequest", data)
    versions = _versions(data, lists.initial[:]) if lists.initial else {}
    names = lists.names[:]
    found = _other_fields(lists)
    return Request(
        type_url=sys.intern(found.get("type_url", "")),
        node=_node(found.get("node")),
        subscribe=_names(names, found.get("resource_locators_subscribe", ())),
        unsubscribe=_names(found.get("resource_names_unsubscribe", ()), found.get("resource_locators_unsubscribe", ())),
        versions=versions,
        nonce=found.get("response_nonce", ""),
        error=_error(found),
    )


def _versions(data: bytes, entries: Sequence[bytes]) -> Mapping[str, str]:
    """Return the interned version map of the request ``data``, whose encoded entries are ``entries``."""
    # where a name is repeated, the order counts
    return _version_lists.decoded(entries, lambda: _decode_versions(data), lambda found: len(found) == len(entries))


def _decode_versions(data: bytes) -> Mapping[str, str]:
    merged = _lists("MergedDeltaRequest", data).initial
    names, versions = merged.names[:], merged.versions[:]
    if len(names) != len(versions):  # an encoder may omit an empty version
        pairs = SCHEMA["DeltaDiscoveryRequest"].decode(data)["initial_resource_versions"]
        return shared_versions((pair.get("key", ""), pair.get("value", "")) for pair in pairs)
    return shared_versions(zip(names, versions, strict=True))


def slow_bytes(data: bytes) -> int:
    """Return how much of a ``DeltaDiscoveryRequest`` is decoded field by field, rather than by Google's library."""
    try:
        lists = _lists("MergedDeltaRequest", data)
    except ProtoError:
        return len(data)
    return len(_without_lists(lists) if len(lists.initial.names) == len(lists.initial.versions) else data)


def _lists(kind: str, data: bytes) -> Any:
    try:
        return _LISTS[kind].FromString(data)
    except DecodeError as error:
        raise ProtoError(f"{kind}: {error}") from error


def _other_fields(lists: Any) -> Fields:
    return SCHEMA[lists.DESCRIPTOR.name].decode(_without_lists(lists))


def _without_lists(lists: Any) -> bytes:
    """Empty a message of ``_LISTS``, and return the fields that it has kept as unknown."""
    for declared, _ in lists.ListFields():
        lists.ClearField(declared.name)
    return bytes(lists.SerializeToString())


def encode_response(type_url: str, version: str, nonce: str, resources: Iterable[Resource]) -> bytes:
    tail = {"version_info": version, "type_url": type_url, "nonce": nonce}
    return b"".join((*(resource.any_field for resource in resources), SCHEMA["DiscoveryTail"].encode(tail)))


def frame_delta_response(type_url: str, nonce: str, entries: Iterable[bytes], removed: Sequence[str] = ()) -> bytes:
    """Encode a ``DeltaDiscoveryResponse`` with gRPC message framing, copying its encoded ``entries`` only once."""
    tail = {"type_url": type_url, "nonce": nonce, "removed_resources": removed}
    # a request that waits for a virtual host on demand goes on only when its alias comes back
    denied = [Resource(type_url, name, b"").entry() for name in removed if type_url == VIRTUAL_HOST]
    pieces = [*entries, *denied, SCHEMA["DeltaDiscoveryTail"].encode(tail)]
    return b"".join([_PREFIX.pack(0, sum(map(len, pieces))), *pieces])


def _names(names: Sequence[str], locators: Sequence[Fields]) -> frozenset[str]:
    """Return the interned set of a request's resource names and locators.

    Resource locators are reduced to their names, since dynamic parameters are not used here.
    """
    if locators:
        names = [*names, *(locator.get("name", "") for locator in locators)]
    if not names:
        return frozenset()

    def decode() -> frozenset[str]:
        return shared_names(frozenset(map(canonical_name, names)))

    return _name_lists.decoded(names, decode) if "".join(names).isascii() else decode()


def _error(found: Mapping[str, Any]) -> str | None:
    status = found.get("error_detail")
    return None if status is None else status.get("message", "") or f"code {status.get('code', 0)}"


def _node(found: Mapping[str, Any] | None) -> Node | None:
    if found is None:
        return None
    locality = found.get("locality", {})
    agent = " ".join(filter(None, (found.get("user_agent_name", ""), found.get("user_agent_version", ""))))
    return Node(
        id=found.get("id", ""),
        cluster=found.get("cluster", ""),
        metadata=_metadata(found.get("metadata", b"")),
        region=locality.get("region", ""),
        zone=locality.get("zone", ""),
        sub_zone=locality.get("sub_zone", ""),
        user_agent=agent,
    )


@lru_cache(maxsize=16)
def _metadata(encoded: bytes) -> Mapping[str, Any]:
    try:
        return MessageToDict(Struct.FromString(encoded))
    except DecodeError:
        return {}
