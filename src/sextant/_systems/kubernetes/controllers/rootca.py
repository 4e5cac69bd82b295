"""Publishes the cluster's CA bundle in every active namespace, as the ConfigMap ``kube-root-ca.crt``."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import CONFIGMAPS, NAMESPACES
from sextant._shared.kube.client.rest import Selection
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.serviceaccounts import creating_in_namespace, is_active

NAME = "kube-root-ca.crt"
DESCRIPTION = (
    "Holds the certificates of those who sign the API server's certificate: what a pod needs to verify "
    "kubernetes.default.svc. It says nothing about other servers."
)


class RootCAPublisher:
    """Publishes the root CA bundle, and restores it where it is missing or was modified."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._recorder = context.recorder
        self._data = {"ca.crt": context.config.root_ca}
        self._namespaces = context.informers.informer(NAMESPACES).store
        maps = context.informers.informer(CONFIGMAPS, selection=Selection(fields=f"metadata.name={NAME}"))
        self._maps = maps.store
        self.runner = Runner("rootca", self.sync, context.clock, concurrency=context.concurrency("rootca"))
        self.runner.watch(context.informers.informer(NAMESPACES))
        self.runner.watch(
            maps,
            lambda config: [config["metadata"]["namespace"]],
        )

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, namespace: str) -> Result | None:
        if not self._data["ca.crt"] or not is_active(self._namespaces.get(namespace)):
            return None
        existing = self._maps.get(f"{namespace}/{NAME}")
        if existing is not None and existing.get("data") == self._data:
            return None
        await self._write(namespace, existing)
        return None

    async def _write(self, namespace: str, existing: JSONObject | None) -> None:
        if existing is not None:
            await self._client.update(CONFIGMAPS, {**existing, "data": self._data})
            return
        metadata = {
            "name": NAME,
            "namespace": namespace,
            "annotations": {"kubernetes.io/description": DESCRIPTION},
        }
        with creating_in_namespace(self._recorder, "ConfigMap", namespace, NAME):
            await self._client.create(CONFIGMAPS, {"metadata": metadata, "data": self._data})
