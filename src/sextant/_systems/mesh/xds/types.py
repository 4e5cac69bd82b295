"""Envoy's protobuf message types, in a private descriptor pool.

No generated code is needed, and programs may load any version of their own alongside.
"""

import threading
import zlib
from functools import cache
from importlib.resources import files
from typing import Any, Final

from google.protobuf.descriptor_pb2 import FileDescriptorSet
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass

KINDS: Final = {
    "Bootstrap": "envoy.config.bootstrap.v3.Bootstrap",
    "Cluster": "envoy.config.cluster.v3.Cluster",
    "ClusterLoadAssignment": "envoy.config.endpoint.v3.ClusterLoadAssignment",
    "Listener": "envoy.config.listener.v3.Listener",
    "RouteConfiguration": "envoy.config.route.v3.RouteConfiguration",
    "Secret": "envoy.extensions.transport_sockets.tls.v3.Secret",
    "Runtime": "envoy.service.runtime.v3.Runtime",
    "TypedExtensionConfig": "envoy.config.core.v3.TypedExtensionConfig",
    "VirtualHost": "envoy.config.route.v3.VirtualHost",
}
_LOADING: Final = threading.RLock()
"""Serializes loading of the descriptor pool.

``cache`` alone would let two threads build separate pools, whose messages cannot be mixed.
"""


def pool() -> DescriptorPool:
    """Return the protobuf descriptor pool with Envoy's message types, loading it on first use."""
    with _LOADING:
        return _load_pool()


@cache
def _load_pool() -> DescriptorPool:
    found = DescriptorPool()
    data = zlib.decompress(files("sextant._systems.mesh").joinpath("assets", "envoy.z").read_bytes())
    for file in FileDescriptorSet.FromString(data).file:
        found.AddSerializedFile(file.SerializeToString())
    return found


@cache
def message_class(kind: str) -> Any:
    """Return a protobuf message class by its full name, or by a short name such as ``Cluster``.

    Raises:
        ValueError: there is no such message.

    """
    try:
        with _LOADING:
            return GetMessageClass(pool().FindMessageTypeByName(KINDS.get(kind, kind)))
    except KeyError:
        raise ValueError(f"Envoy has no message type {kind!r}") from None
