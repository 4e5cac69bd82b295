"""Publishes the API server's CA as a ClusterTrustBundle, and cleans up old PodCertificateRequests.

Upstream counterparts: ``pkg/controller/certificates/clustertrustbundlepublisher`` and ``.../cleaner/pcrcleaner.go``.
"""

import hashlib

from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import CLUSTERTRUSTBUNDLES, PODCERTIFICATEREQUESTS
from sextant._shared.kube.client.rest import DeleteOptions, Selection
from sextant._systems.kubernetes.controllers.context import ControllerContext

SIGNER = "kubernetes.io/kube-apiserver-serving"
# A pod gets its certificate within seconds, or asks again.
REQUEST_SECONDS = 15 * 60.0


class TrustBundlePublisher:
    """Maintains one ClusterTrustBundle named after its contents, and deletes those of earlier CAs."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._bundle = context.config.root_ca
        digest = hashlib.sha256(self._bundle.encode()).hexdigest()[:24]
        self._name = f"{SIGNER.replace('/', ':')}:{digest}"
        selection = Selection(fields=f"spec.signerName={SIGNER}")
        bundles = context.informers.informer(CLUSTERTRUSTBUNDLES, selection=selection)
        self._bundles = bundles.store
        self.runner = Runner("trustbundles", self.sync, context.clock)
        self.runner.watch(bundles, lambda _bundle: (SIGNER,))

    async def run(self) -> None:
        self.runner.enqueue(SIGNER)
        await self.runner.run()

    async def sync(self, _key: str) -> Result | None:
        if not self._bundle:
            return None
        spec = {"signerName": SIGNER, "trustBundle": self._bundle}
        found = self._bundles.get(self._name)
        with suppress_status("AlreadyExists", 404):
            if found is None:
                await self._client.create(CLUSTERTRUSTBUNDLES, {"metadata": {"name": self._name}, "spec": spec})
            elif found["spec"] != spec:
                await self._client.update(CLUSTERTRUSTBUNDLES, {**found, "spec": spec})
            for name in set(self._bundles.keys()) - {self._name}:
                await self._client.delete(CLUSTERTRUSTBUNDLES, name)
        return None


class PodCertificateRequestCleaner:
    """Deletes PodCertificateRequests that are too old to be needed."""

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._clock = context.client, context.clock
        requests = context.informers.informer(PODCERTIFICATEREQUESTS)
        self._requests = requests.store
        self.runner = Runner("podcertificaterequest-cleaner", self.sync, context.clock)
        self.runner.watch(requests, when=lambda old, new: old is None and new is not None)

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        request = self._requests.get(key)
        if request is None:
            return None
        metadata = request["metadata"]
        left = parse_rfc3339(metadata["creationTimestamp"]) + REQUEST_SECONDS - self._clock.now()
        if left > 0:
            return Result(after=left)
        options = DeleteOptions(uid=metadata["uid"])
        with suppress_status(404):
            await self._client.delete(PODCERTIFICATEREQUESTS, metadata["name"], metadata["namespace"], options=options)
        return None
