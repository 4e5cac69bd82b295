"""Applies the cluster's admission webhooks and policies to an extension's objects.

The aggregation layer runs no admission, so each extension API server does, with the API server's own plug-ins. A
standalone one reads their configuration for every write, and refuses the write if it cannot.
"""

import asyncio
import builtins
import random
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import status
from sextant._shared.kube.client import lookup
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.resources import ENDPOINTS, ENDPOINTSLICES, NAMESPACES, SERVICES, ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.apiserver.admission.chain import AdmissionChain, AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.apiserver.admission.config_cache import KINDS, ConfigCache
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister
from sextant._systems.kubernetes.apiserver.admission.matching import GROUP, Matcher
from sextant._systems.kubernetes.apiserver.admission.versions import VersionConverter
from sextant._systems.kubernetes.apiserver.objects.contract import WatchEvent
from sextant._systems.kubernetes.apiserver.objects.resources import ResourceRegistry
from sextant._systems.kubernetes.apiserver.policies.dispatcher import PolicyDispatcher
from sextant._systems.kubernetes.apiserver.policies.mutating import MutatingPolicies
from sextant._systems.kubernetes.apiserver.policies.parameters import ParamResolver
from sextant._systems.kubernetes.apiserver.policies.validating import ValidatingPolicies
from sextant._systems.kubernetes.apiserver.request.authorization import Authorizer
from sextant._systems.kubernetes.apiserver.webhooks.admission import (
    MutatingWebhooks,
    ValidatingWebhooks,
    WebhookDispatcher,
)
from sextant._systems.kubernetes.apiserver.webhooks.calls import WebhookClient
from sextant._systems.kubernetes.apiserver.webhooks.services import ServiceResolver

_MISSING_ROLE: Final = (
    f"The extension API server's account needs a ClusterRole to list all resources of {GROUP}, "
    "and to get and list namespaces, services, endpoints and endpointslices"
)
_CONFIGURABLE: Final = (MutatingPolicies, MutatingWebhooks, ValidatingPolicies, ValidatingWebhooks)


def configurable_plugins(chain: AdmissionChain) -> AdmissionChain:
    """Return the part of an API server's chain that runs webhooks and policies."""
    return AdmissionChain([plugin for plugin in chain.plugins if isinstance(plugin, _CONFIGURABLE)])


class ClusterAdmission(BasePlugin):
    """The admission ``chain`` of a standalone server. It is itself the first plug-in, which reads the configuration."""

    name = "ClusterAdmission"

    def __init__(self, client: RestClient, authorizer: Authorizer) -> None:
        self._client = client
        self._configured = {plural: ConfigCache() for plural in KINDS}
        objects = _RemoteLister(client)
        versions = VersionConverter(ResourceRegistry())  # an extension serves one version
        matcher = Matcher(objects, versions)
        self._calls = WebhookClient(ServiceResolver(objects, random.SystemRandom()), client.clock)
        webhooks = WebhookDispatcher(self._configured, matcher, versions, self._calls, authorizer)
        policies = PolicyDispatcher(self._configured, matcher, versions, _RemoteParameters(objects), authorizer)
        mutating = (MutatingPolicies(policies), MutatingWebhooks(webhooks))
        self.chain = AdmissionChain([self, *mutating, ValidatingPolicies(policies), ValidatingWebhooks(webhooks)])

    async def mutate(self, request: AdmissionRequest) -> None:
        if request.is_repeated:
            return
        try:
            caches = await asyncio.gather(*map(self._read, KINDS))
        except (status.StatusError, TransportError, TimeoutError) as error:
            message = f"cannot read the admission webhooks and policies: {error}"
            if isinstance(error, status.StatusError) and error.code == 403:
                message += f". {_MISSING_ROLE}"
            raise status.service_unavailable(message) from error
        self._configured.update(zip(KINDS, caches, strict=True))

    async def close(self) -> None:
        await self._calls.close()

    async def _read(self, plural: str) -> ConfigCache:
        cache = ConfigCache()
        for version in ("v1", "v1beta1", "v1alpha1"):
            with status.suppress_status(404):  # an older cluster has the policies in an earlier version, or not at all
                listing = await self._client.list(ResourceType(GROUP, version, plural, "", namespaced=False))
                for obj in listing["items"]:
                    cache.observe(WatchEvent("ADDED", obj))
                break
        return cache


class _RemoteLister(ObjectLister):
    """Reads what the plug-ins consult through a client."""

    def __init__(self, client: RestClient) -> None:
        super().__init__(ResourceRegistry())
        self._client = client
        self._resources = {(one.group, one.plural): one for one in (ENDPOINTS, ENDPOINTSLICES, NAMESPACES, SERVICES)}

    async def discover(self, api_version: str, kind: str) -> ResourceType | None:
        """Return a kind's resource, which can be read from then on; None if the cluster does not serve it."""
        for served in await Discovery(self._client).mapper():
            if (served.type.api_version, served.type.kind) == (api_version, kind):
                self._resources[served.type.group, served.type.plural] = served.type
                return served.type
        return None

    async def find(self, group: str, plural: str, namespace: str, name: str) -> JSONObject | None:
        return await lookup.find(self._client, self._resources[group, plural], name, namespace)

    async def list(
        self,
        group: str,
        plural: str,
        namespace: str = "",
        *,
        fresh: bool = False,  # noqa: ARG002 - every listing is fresh
    ) -> builtins.list[JSONObject]:
        return [*(await self._client.list(self._resources[group, plural], namespace))["items"]]


class _RemoteParameters(ParamResolver):
    def __init__(self, objects: _RemoteLister) -> None:
        super().__init__(ResourceRegistry(), objects)
        self._objects = objects

    async def _resource(self, api_version: str, kind: str) -> tuple[str, str, bool] | None:
        resource = await self._objects.discover(api_version, kind)
        return (resource.group, resource.plural, resource.namespaced) if resource else None
