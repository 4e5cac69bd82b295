"""``kubernetes_sd_configs``: targets from the objects of a cluster, kept up to date by watches."""

import asyncio
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.registry import Factory, Stability
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.cache.informer import EventHandler, SharedInformer, last_state
from sextant._shared.kube.client.cache.reflector import ReflectorSettings
from sextant._shared.kube.client.egress import read_allow_list
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import ClientConfig, KubeconfigError, in_cluster, load_client_config
from sextant._shared.kube.client.resources import (
    ENDPOINTS,
    ENDPOINTSLICES,
    INGRESSES,
    JOBS,
    NAMESPACES,
    NODES,
    PODS,
    REPLICASETS,
    SERVICES,
    ResourceType,
)
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.promlib.config.http_client import HttpClient
from sextant._shared.promlib.discovery.kubernetes_groups import GroupBuilder, Object, source_of
from sextant._shared.promlib.discovery.metrics import KUBERNETES_FAILURES
from sextant._shared.promlib.discovery.settings import KubernetesDiscovery, Role
from sextant._shared.promlib.discovery.target_group import KIND, Publish, TargetGroup
from sextant._shared.promlib.httpclient.user_agent import USER_AGENT
from sextant._shared.wire.egress import AllowList, EgressPolicy

GATHER_SECONDS: Final = 0.2
"""Changes within this window are published together."""
_RESOURCES: Final = {
    Role.POD: PODS,
    Role.SERVICE: SERVICES,
    Role.ENDPOINTS: ENDPOINTS,
    Role.ENDPOINT_SLICE: ENDPOINTSLICES,
    Role.NODE: NODES,
    Role.INGRESS: INGRESSES,
}
_ROLES: Final = {resource: role for role, resource in _RESOURCES.items()}


class UnsupportedClientError(SextantError):
    """The configuration needs an HTTP client option that the Kubernetes client does not support."""


class KubernetesDiscoverer:
    """Watches the objects of one role and those they refer to, and rebuilds a target group when any of them changes."""

    _client: RestClient

    def __init__(self, settings: KubernetesDiscovery) -> None:
        self._egress = None if settings.role is Role.NODE else EgressPolicy(self._allow_list)
        self._settings = settings
        self._primary: list[SharedInformer] = []
        self._others: dict[str, list[SharedInformer]] = {}
        self._needed_by: dict[tuple[str, str], set[str]] = {}
        """For each (kind, key), the keys of the objects that refer to it."""
        self._needs: dict[str, set[tuple[str, str]]] = {}
        """For each watched object's key, the (kind, key) of the objects that it refers to."""
        self._asking = ""
        self._changed: set[str] = set()
        self._wake = asyncio.Event()
        self._published: dict[str, TargetGroup] = {}
        self._builder = GroupBuilder(settings.role, settings.attach_metadata, self._find)

    async def run(self, publish: Publish, clock: Clock) -> None:
        """Watch the Kubernetes objects and publish changed target groups, until cancelled."""
        config = client_config(self._settings)
        client = self._client = connect(config, user_agent=USER_AGENT, clock=clock)
        factory = InformerFactory(client, settings=ReflectorSettings(on_error=KUBERNETES_FAILURES.inc))
        names = self._settings.namespaces.names or [""]
        if self._settings.namespaces.own_namespace:
            names = [*self._settings.namespaces.names, config.namespace]
        # after a failure, what the last run saw is out of date
        self._primary, self._others = [], {}
        for key in self._published:
            self._mark(key)
        self._watch(factory, dict.fromkeys(names))
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(factory.run(), name="kubernetes discovery")
                for informer in (*self._primary, *(item for items in self._others.values() for item in items)):
                    await informer.wait_synced()
                while True:
                    await self._wake.wait()
                    await clock.sleep(GATHER_SECONDS)
                    self._wake.clear()
                    self._publish(publish)
        finally:
            await client.close()

    async def _allow_list(self) -> AllowList:
        return await read_allow_list(self._client)

    def _watch(self, factory: InformerFactory, namespaces: Iterable[str]) -> None:
        role, attached = self._settings.role, self._settings.attach_metadata
        others: list[ResourceType] = []
        if role in (Role.ENDPOINTS, Role.ENDPOINT_SLICE):
            others += [PODS, SERVICES]
        if role in (Role.ENDPOINTS, Role.ENDPOINT_SLICE, Role.POD):
            others += [REPLICASETS] * attached.deployment + [JOBS] * attached.cronjob + [NODES] * attached.node
        if role is not Role.NODE:
            others += [NAMESPACES] * attached.namespace
        for namespace in namespaces:
            primary = self._informer(factory, _RESOURCES[role], namespace)
            if primary not in self._primary:
                primary.add_handler(self._handler(self._mark))
                self._primary.append(primary)
            for resource in others:
                informer = self._informer(factory, resource, namespace)
                known = self._others.setdefault(resource.plural, [])
                if informer not in known:
                    informer.add_handler(self._handler(self._marker(resource.plural)))
                    known.append(informer)

    def _informer(self, factory: InformerFactory, resource: ResourceType, namespace: str) -> SharedInformer:
        selector = next((s for s in self._settings.selectors if s.role is _ROLES.get(resource)), None)
        selection = Selection(labels=selector.label, fields=selector.field) if selector is not None else None
        return factory.informer(resource, namespace if resource.namespaced else "", selection)

    @staticmethod
    def _handler(changed: Any) -> EventHandler:
        return EventHandler(
            on_add=lambda obj, _: changed(_key(obj)),
            on_update=lambda _, obj: changed(_key(obj)),
            on_delete=lambda deleted: changed(_key(last_state(deleted))),
        )

    def _mark(self, key: str) -> None:
        self._changed.add(key)
        self._wake.set()

    def _marker(self, kind: str) -> Any:
        def changed(key: str) -> None:
            for needing in self._needed_by.get((kind, key), ()):
                self._mark(needing)

        return changed

    def _find(self, kind: str, key: str) -> Object | None:
        """Look up an object that the target group being built refers to, or return None if it is unknown.

        The dependency is recorded, so that the group is rebuilt when that object changes.
        """
        self._needed_by.setdefault((kind, key), set()).add(self._asking)
        self._needs.setdefault(self._asking, set()).add((kind, key))
        found = (informer.store.get(key) for informer in self._others.get(kind, ()))
        return next((obj for obj in found if obj is not None), None)

    def _forget_needs(self, key: str) -> None:
        for needed in self._needs.pop(key, ()):
            self._needed_by[needed].remove(key)
            if not self._needed_by[needed]:
                del self._needed_by[needed]

    def _publish(self, publish: Publish) -> None:
        changed, self._changed = self._changed, set()
        groups: list[TargetGroup] = []
        for key in sorted(changed):
            self._asking = key
            self._forget_needs(key)
            objects = (informer.store.get(key) for informer in self._primary)
            obj = next((obj for obj in objects if obj is not None), None)
            group = TargetGroup(source_of(self._settings.role, key)) if obj is None else self._builder.build(key, obj)
            if self._published.get(key, TargetGroup(group.source)) == group:
                continue
            if obj is None:
                del self._published[key]
            else:
                self._published[key] = group
            groups.append(replace(group, egress=self._egress))
        if groups:
            publish(groups)


def _key(obj: JSONObject) -> str:
    metadata = obj["metadata"]
    namespace = metadata.get("namespace", "")
    return f"{namespace}/{metadata['name']}" if namespace else str(metadata["name"])


def client_config(settings: KubernetesDiscovery) -> ClientConfig:
    """Return the API client configuration: from the settings, in-cluster, or from the user's kubeconfig.

    Raises:
        KubeconfigError: no API server is configured.
        UnsupportedClientError: the settings use an option that the client lacks.

    """
    if settings.kubeconfig_file:
        return load_client_config([Path(settings.kubeconfig_file)])
    if problem := settings.problem():
        raise UnsupportedClientError(f"kubernetes_sd_configs {problem}")
    if settings.api_server:
        return _from_http(settings.api_server.reveal(), settings.http)
    try:
        return in_cluster()
    except KubeconfigError:
        return load_client_config()


def _from_http(server: str, http: HttpClient) -> ClientConfig:
    tls, basic, token = http.tls_config, http.basic_auth, http.authorization
    return ClientConfig(
        server=server,
        ca_data=_data(tls.ca, tls.ca_file),
        insecure=tls.insecure_skip_verify,
        server_name=tls.server_name,
        cert_data=_data(tls.cert, tls.cert_file),
        key_data=_data(tls.key.reveal(), tls.key_file),
        token="" if token is None else token.credentials.reveal(),
        token_file=Path(token.credentials_file) if token is not None and token.credentials_file else None,
        username="" if basic is None else (_data(basic.username, basic.username_file) or b"").decode().strip(),
        password="" if basic is None else (_data(basic.password.reveal(), basic.password_file) or b"").decode().strip(),
    )


def _data(text: str, file: str) -> bytes | None:
    return Path(file).read_bytes() if file else text.encode() or None


FACTORY: Final = Factory(
    KIND,
    "kubernetes",
    KubernetesDiscovery,
    lambda settings, _: KubernetesDiscoverer(settings),
    stability=Stability.BETA,
)
