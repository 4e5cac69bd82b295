"""A cache of the ConfigMaps, Secrets, claims and tokens that pods reference.

Promises: the last known version is served while the API server is unreachable, so containers can still restart; an
object is dropped with the last pod that has read it.
Upstream counterpart: kubelet's configmap and secret managers.
"""

import copy
import logging
from collections import OrderedDict
from collections.abc import Mapping
from typing import Any, Self

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import (
    CONFIGMAPS,
    CSIDRIVERS,
    PERSISTENTVOLUMECLAIMS,
    PERSISTENTVOLUMES,
    RUNTIMECLASSES,
    SECRETS,
    VOLUMEATTACHMENTS,
    ResourceType,
)
from sextant._shared.kube.client.response_status import is_not_found
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.node.volumes.certificates import PodCertificates
from sextant._systems.kubernetes.node.volumes.tokens import TokenCache

TRUST_BUNDLES = ResourceType("certificates.k8s.io", "v1", "clustertrustbundles", "ClusterTrustBundle", namespaced=False)
GET_SECONDS = 30.0
REMEMBERED = 1000
_KINDS: dict[str, ResourceType] = {
    "ConfigMap": CONFIGMAPS,
    "Secret": SECRETS,
    "RuntimeClass": RUNTIMECLASSES,
    "CSIDriver": CSIDRIVERS,
    "VolumeAttachment": VOLUMEATTACHMENTS,
    "PersistentVolumeClaim": PERSISTENTVOLUMECLAIMS,
    "PersistentVolume": PERSISTENTVOLUMES,
    "ClusterTrustBundle": TRUST_BUNDLES,
}

logger = logging.getLogger("sextant.node.objects")


class ObjectStore:
    """Reads API objects, falling back to the last known version if the API server is unreachable."""

    def __init__(self, client: RestClient, clock: Clock) -> None:
        self._client = client
        self.tokens = TokenCache(client, clock)
        self.certificates = PodCertificates(client, clock)
        self._seen: OrderedDict[tuple[str, str, str], JSONObject] = OrderedDict()
        self._read_by: dict[str, set[tuple[str, str, str]]] = {}
        self._reads: set[tuple[str, str, str]] | None = None

    def for_pod(self, uid: str) -> Self:
        """Return a view of the same cache that records what the pod with this UID reads."""
        view = copy.copy(self)
        view._reads = self._read_by.setdefault(uid, set())  # noqa: SLF001 - of this class
        return view

    def forget(self, uid: str) -> None:
        """Drop a deleted pod's tokens and certificates, and the objects that no other pod has read."""
        self.tokens.forget(uid)
        self.certificates.forget(uid)
        for key in self._read_by.pop(uid, set()).difference(*self._read_by.values()):
            self._seen.pop(key, None)

    async def get(self, kind: str, namespace: str, name: str) -> JSONObject | None:
        """Return the API object, or None if it does not exist."""
        key = (kind, namespace, name)
        if self._reads is not None:
            self._reads.add(key)
        try:
            async with timeout(self._client.clock, GET_SECONDS):
                obj = await self._client.get(_KINDS[kind], name, namespace)
        except (StatusError, TransportError, TimeoutError) as error:
            if isinstance(error, StatusError) and is_not_found(error):
                self._seen.pop(key, None)
                return None
            if key not in self._seen or (isinstance(error, StatusError) and error.code < 500):
                raise
            logger.info("%s %s/%s is taken as it was seen last: %s", kind, namespace, name, error)
            return self._seen[key]
        self._seen[key] = obj
        self._seen.move_to_end(key)
        if len(self._seen) > REMEMBERED:
            self._seen.popitem(last=False)
        return obj

    async def token(self, pod: Mapping[str, Any], audience: str, seconds: int) -> str:
        return await self.tokens.token(pod, audience, seconds)

    async def trust_bundles(self) -> list[JSONObject]:
        async with timeout(self._client.clock, GET_SECONDS):
            return list((await self._client.list(TRUST_BUNDLES))["items"])

    async def certificate(
        self, pod: Mapping[str, Any], node: Mapping[str, Any], place: tuple[str, int]
    ) -> tuple[bytes, bytes]:
        bundle = await self.certificates.bundle(pod, node, place)
        return bundle.key, bundle.chain
