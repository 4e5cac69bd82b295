"""Creates the bootstrap objects at startup: namespaces, default roles, priority classes, the API's Service.

Missing objects are created, and missing default rules and subjects are restored unless a role opts out. Nothing else is
changed, and the default storage class is created only once. A restart costs one list per kind. Writes are concurrent,
so they share one group commit.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.kinds import bootstrap as policy
from sextant._shared.kube.kinds.bootstrap.rules import RBAC_GROUP
from sextant._shared.kube.kinds.ip_families import family_of
from sextant._systems.kubernetes.apiserver.objects.contract import ResourceStore
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource, ResourceRegistry
from sextant._systems.kubernetes.apiserver.pki.credentials import FrontProxy

AUTOUPDATE = "rbac.authorization.kubernetes.io/autoupdate"
SERVICE_NAME = "kubernetes"
DNS_NAMESPACE, DNS_SERVICE = "kube-system", "kube-dns"
_RUNTIME_CLASSES = ("node.k8s.io", "runtimeclasses")
_LABELS = {"component": "apiserver", "provider": "kubernetes"}
# Puts into the live object what is missing of the wished one; returns whether anything was.
type Repair = Callable[[JSONObject, JSONObject], bool]

_log = logging.getLogger("sextant.apiserver")


@dataclass(frozen=True, slots=True)
class BootstrapConfig:
    """Bootstrap settings.

    ``advertise`` is where pods and nodes reach this server; None leaves the kubernetes Service without endpoints. With
    ``advertise`` and ``has_own_nodes``, a cluster DNS Service is created too, since the nodes' DNS servers listen on
    the same host.
    """

    service_address: str = "10.96.0.1"
    dns_address: str = "10.96.0.10"
    advertise: tuple[str, int] | None = None
    client_ca: bytes = b""
    front_proxy_ca: bytes = b""
    service_network: str = "10.96.0.0/16"
    request_headers: Mapping[str, str] = field(default_factory=FrontProxy().published)
    has_own_nodes: bool = True
    system_roles: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Rules by user name. Each user gets a ClusterRole and a ClusterRoleBinding of that name."""
    is_only_server: bool = True
    """Whether this is the only API server.

    If not, the endpoint reconciler manages the kubernetes Service's endpoints.
    """
    has_cluster_dns: bool = True
    has_storage_class: bool = True
    secondary_service_network: str = ""


class Bootstrap:
    """Creates the bootstrap objects. ``is_done`` is reported through /readyz."""

    def __init__(self, registry: ResourceRegistry, config: BootstrapConfig, clock: Clock | None = None) -> None:
        self._clock = clock or SystemClock()
        self._registry = registry
        self._config = config
        self.is_done = False

    async def run(self) -> None:
        await self._ensure("", "namespaces", policy.namespaces())
        rbac, system_roles = RBAC_GROUP, self._config.system_roles
        async with asyncio.TaskGroup() as group:
            for work in (
                self._ensure(rbac, "clusterroles", policy.cluster_roles(system_roles), _repair_rules),
                self._ensure(rbac, "clusterrolebindings", policy.cluster_role_bindings(system_roles), _repair_subjects),
                self._ensure(rbac, "roles", policy.roles(), _repair_rules),
                self._ensure(rbac, "rolebindings", policy.role_bindings(), _repair_subjects),
                self._ensure("scheduling.k8s.io", "priorityclasses", policy.priority_classes()),
                self._ensure(
                    "flowcontrol.apiserver.k8s.io",
                    "prioritylevelconfigurations",
                    policy.priority_level_configurations(),
                ),
                self._ensure("flowcontrol.apiserver.k8s.io", "flowschemas", policy.flow_schemas()),
                self._ensure("", "configmaps", [self._authentication_config()], _repair_data),
                self._ensure("", "services", [self._service()], _repair_ports),
                self._ensure_service_network(),
                self._ensure_endpoints(),
                self.ensure_node_objects(),
            ):
                group.create_task(work)
        self.is_done = True

    async def _ensure_service_network(self) -> None:
        """Create the default ServiceCIDR and mark it ready. Warn if the stored one has another range."""
        cidrs = list(filter(None, (self._config.service_network, self._config.secondary_service_network)))
        network: JSONObject = {"metadata": {"name": SERVICE_NAME}, "spec": {"cidrs": cidrs}}
        await self._ensure("networking.k8s.io", "servicecidrs", [network], _repair_second_family)
        registered = self._registry.any_version("networking.k8s.io", "servicecidrs")
        assert registered is not None, "service networks are built in"
        now = meta.rfc3339(self._clock.now())

        async def transform(live: JSONObject | None) -> JSONObject:
            assert live is not None
            if not set(cidrs).issubset(stored := live["spec"]["cidrs"]):
                _log.warning(
                    "the cluster's Service range is %s, but this server grants cluster IPs of %s: start it with the "
                    "cluster's (--service-cidr, or kube-apiserver's --service-cluster-ip-range)",
                    ",".join(stored),
                    ",".join(cidrs),
                )
            status = live.setdefault("status", {})
            if not status.get("conditions") and live["spec"]["cidrs"] == cidrs:
                ready = {"type": "Ready", "status": "True", "reason": "", "lastTransitionTime": now}
                status["conditions"] = [{**ready, "message": "Kubernetes default Service CIDR is ready"}]
            return live

        await registered.store.update("", SERVICE_NAME, transform, subresource="status")

    async def _ensure_endpoints(self) -> None:
        if self._config.advertise is None or not self._config.is_only_server:
            return
        host, port = self._config.advertise
        endpoint_slice = api_endpoint_slice(SERVICE_NAME, [host], port)
        async with asyncio.TaskGroup() as group:
            group.create_task(self._ensure("", "endpoints", [api_endpoints({port: [host]})], _repair_subsets))
            group.create_task(self._ensure("discovery.k8s.io", "endpointslices", [endpoint_slice], _repair_slice))

    async def ensure_node_objects(self) -> None:
        """Create the Service of cluster DNS, the default StorageClass and the RuntimeClasses."""
        if self._config.advertise is None or not self._config.has_own_nodes:
            return
        service, runtime_classes = _dns_service(self._config.dns_address), policy.runtime_classes()
        had_node = await self._has("", "services", service) or await self._has(*_RUNTIME_CLASSES, runtime_classes[0])
        if self._config.has_storage_class and not had_node:  # whoever deletes the class does not see it again
            await self._ensure("storage.k8s.io", "storageclasses", policy.storage_classes())
        await self._ensure(*_RUNTIME_CLASSES, runtime_classes)
        if self._config.has_cluster_dns and not await self._is_dns_replaced(service):
            await self._ensure("", "services", [service])
            endpoint_slice = _dns_slice(self._config.advertise[0])
            await self._ensure("discovery.k8s.io", "endpointslices", [endpoint_slice], _repair_slice)

    async def _is_dns_replaced(self, wanted: JSONObject) -> bool:
        """Whether a user's Service selects pods under the name of cluster DNS, or has its address."""
        return any(
            live["spec"].get("selector")
            if meta.key_of(live) == meta.key_of(wanted)
            else live["spec"].get("clusterIP") == self._config.dns_address
            for live in await _all(self._registry.store_of("", "services"), "")
        )

    async def _has(self, group: str, plural: str, obj: JSONObject) -> bool:
        registered = self._registry.any_version(group, plural)
        found = await _all(registered.store, meta.namespace(obj)) if registered is not None else []
        return any(meta.name(existing_object) == meta.name(obj) for existing_object in found)

    async def _ensure(
        self, group: str, plural: str, wanted: Sequence[JSONObject], repair: Repair | None = None
    ) -> None:
        registered = self._registry.any_version(group, plural)
        if registered is None:
            return
        store = registered.store
        present = {
            meta.key_of(item): item for namespace in _namespaces(wanted) for item in await _all(store, namespace)
        }
        async with asyncio.TaskGroup() as tasks:
            for obj in wanted:
                live = present.get(meta.key_of(obj))
                if live is None:
                    tasks.create_task(_create(registered, obj))
                elif repair is not None and repair(live, obj):
                    tasks.create_task(_repair(store, obj, repair))

    def _authentication_config(self) -> JSONObject:
        return {
            "metadata": {"name": "extension-apiserver-authentication", "namespace": "kube-system"},
            "data": {
                "client-ca-file": self._config.client_ca.decode(),
                "requestheader-client-ca-file": self._config.front_proxy_ca.decode(),
                **self._config.request_headers,
            },
        }

    def _service(self) -> JSONObject:
        port = self._config.advertise[1] if self._config.advertise else 6443
        address = self._config.service_address
        return {
            "metadata": {"name": SERVICE_NAME, "namespace": "default", "labels": dict(_LABELS)},
            "spec": _service_spec(address, [{"name": "https", "port": 443, "protocol": "TCP", "targetPort": port}]),
        }


def api_endpoints(hosts: Mapping[int, Sequence[str]]) -> JSONObject:
    """Return the Endpoints of the kubernetes Service, given the servers' addresses by port."""
    return {
        "metadata": {
            "name": SERVICE_NAME,
            "namespace": "default",
            "labels": {"endpointslice.kubernetes.io/skip-mirror": "true"},
        },
        "subsets": [
            {
                "addresses": [{"ip": host} for host in hosts[port]],
                "ports": [{"name": "https", "port": port, "protocol": "TCP"}],
            }
            for port in sorted(hosts)
        ],
    }


def api_endpoint_slice(name: str, hosts: Sequence[str], port: int) -> JSONObject:
    """Return an EndpointSlice of the kubernetes Service. ``hosts`` are of one address family."""
    return {
        "metadata": {
            "name": name,
            "namespace": "default",
            "labels": {"kubernetes.io/service-name": SERVICE_NAME},
        },
        "addressType": family_of(hosts[0]),
        "endpoints": [{"addresses": [host], "conditions": {"ready": True}} for host in hosts],
        "ports": [{"name": "https", "port": port, "protocol": "TCP"}],
    }


def _service_spec(address: str, ports: list[JSONObject]) -> JSONObject:
    """Return a fully defaulted Service spec; the server's own writes skip defaulting."""
    return {
        "type": "ClusterIP",
        "clusterIP": address,
        "clusterIPs": [address],
        "ipFamilies": [family_of(address)],
        "ipFamilyPolicy": "SingleStack",
        "internalTrafficPolicy": "Cluster",
        "sessionAffinity": "None",
        "ports": ports,
    }


_DNS_PORTS: list[JSONObject] = [
    {"name": "dns", "port": 53, "protocol": "UDP"},
    {"name": "dns-tcp", "port": 53, "protocol": "TCP"},
]


def _dns_service(address: str) -> JSONObject:
    labels = {"k8s-app": "kube-dns", "kubernetes.io/cluster-service": "true", "kubernetes.io/name": "CoreDNS"}
    ports = [{**port, "targetPort": 53} for port in _DNS_PORTS]
    return {
        "metadata": {"name": DNS_SERVICE, "namespace": DNS_NAMESPACE, "labels": labels},
        "spec": _service_spec(address, ports),
    }


def _dns_slice(host: str) -> JSONObject:
    return {
        "metadata": {
            "name": DNS_SERVICE,
            "namespace": DNS_NAMESPACE,
            "labels": {"kubernetes.io/service-name": DNS_SERVICE},
        },
        "addressType": "IPv4",
        "endpoints": [{"addresses": [host], "conditions": {"ready": True}}],
        "ports": [dict(port) for port in _DNS_PORTS],
    }


def _namespaces(wanted: Iterable[JSONObject]) -> list[str]:
    return list(dict.fromkeys(meta.namespace(obj) for obj in wanted))


async def _all(store: ResourceStore, namespace: str) -> list[JSONObject]:
    listed = await store.list(namespace)
    items: list[JSONObject] = listed["items"]
    return items


async def _create(registered: RegisteredResource, obj: JSONObject) -> None:
    registered.defaults(obj)
    try:
        await registered.store.create(obj, namespace=meta.namespace(obj))
    except StatusError as error:
        # Another server may start at the same time. Its Service is reported as an address that is already allocated.
        present = await _all(registered.store, meta.namespace(obj))
        if error.reason != "AlreadyExists" and meta.name(obj) not in map(meta.name, present):
            raise


async def _repair(store: ResourceStore, obj: JSONObject, repair: Repair) -> None:
    async def transform(live: JSONObject | None) -> JSONObject:
        assert live is not None
        repair(live, obj)
        return live

    await store.update(meta.namespace(obj), meta.name(obj), transform)


def _opts_out(live: JSONObject) -> bool:
    return meta.annotations(live).get(AUTOUPDATE) == "false"


def _repair_rules(live: JSONObject, wanted: JSONObject) -> bool:
    """Add missing default rules to a bootstrap role, and return whether it changed.

    Aggregated ClusterRoles and roles that opt out are skipped.
    """
    if _opts_out(live) or wanted.get("aggregationRule"):
        return False
    return _append_missing(live, wanted, "rules")


def _repair_second_family(live: JSONObject, wanted: JSONObject) -> bool:
    """Extend the default ServiceCIDR of a single-stack cluster that has become dual-stack."""
    primary, *secondary = wanted["spec"]["cidrs"]
    if not secondary or live["spec"]["cidrs"] != [primary]:
        return False
    live["spec"]["cidrs"] = [primary, *secondary]
    return True


def _repair_subjects(live: JSONObject, wanted: JSONObject) -> bool:
    return False if _opts_out(live) else _append_missing(live, wanted, "subjects")


def _append_missing(live: JSONObject, wanted: JSONObject, key: str) -> bool:
    present = live.get(key) or []
    missing = [item for item in wanted.get(key) or [] if item not in present]
    if missing:
        live[key] = [*present, *missing]
    return bool(missing)


def _repair_key(key: str) -> Repair:
    def repair(live: JSONObject, wanted: JSONObject) -> bool:
        if live.get(key) == wanted[key]:
            return False
        live[key] = wanted[key]
        return True

    return repair


_repair_data = _repair_key("data")
_repair_subsets = _repair_key("subsets")


def _repair_ports(live: JSONObject, wanted: JSONObject) -> bool:
    spec = live.setdefault("spec", {})
    if spec.get("ports") == wanted["spec"]["ports"]:
        return False
    spec["ports"] = wanted["spec"]["ports"]
    return True


def _repair_slice(live: JSONObject, wanted: JSONObject) -> bool:
    keys = ("endpoints", "ports")
    if all(live.get(key) == wanted[key] for key in keys):
        return False
    live.update({key: wanted[key] for key in keys})
    return True
