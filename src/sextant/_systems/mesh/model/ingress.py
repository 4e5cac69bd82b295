"""Ingress: Kubernetes Ingress objects, gateway addresses, and the load balancers in front of gateways."""

from collections.abc import Sequence
from contextlib import suppress
from ipaddress import ip_network
from typing import Annotated, Any, Final, Literal

import msgspec

from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds import bundled
from sextant._shared.kube.kinds.hostports import PORTS_ANNOTATION, local_ports
from sextant._shared.kube.kinds.ingress_annotations import LOCALHOST_SERVICE, STAND_IN
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.service_registry import services_named
from sextant._systems.mesh.model.services import Service
from sextant._systems.mesh.model.settings import SettingsError
from sextant._systems.mesh.model.workloads import LOOPBACK, ROUTER, Workload

LOCALHOST_NAMES_LABEL: Final = "sextant.dev/localhost-names"
"""A label for gateway pods that makes them also serve each Ingress under the host ``NAME.localhost``."""
NGINX_CLASS: Final = "nginx"
_BUNDLED: Final = {"app.kubernetes.io/managed-by": "sextant"}
_CLASS_ANNOTATION: Final = "kubernetes.io/ingress.class"
_DEFAULT_CLASS_ANNOTATION: Final = "ingressclass.kubernetes.io/is-default-class"


class Topology(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    """Istio's ``gatewayTopology``."""

    num_trusted_proxies: Annotated[int, msgspec.Meta(ge=0)] = 0
    forward_client_cert_details: Literal[
        "SANITIZE", "FORWARD_ONLY", "APPEND_FORWARD", "SANITIZE_SET", "ALWAYS_FORWARD_ONLY"
    ] = "SANITIZE_SET"
    proxy_protocol: dict[str, Any] | None = None


@derived
def topology(world: World, gateway: Workload) -> Topology:
    """Return the gateway topology from the pod's annotation, or else from the mesh configuration.

    Raises:
        SettingsError: it is malformed.

    """
    try:
        own = msgspec.convert(yamlio.load(gateway.proxy_config) or {}, dict[str, Any])
        return msgspec.convert((world.settings.default_config | own).get("gatewayTopology") or {}, Topology)
    except (yamlio.YAMLError, msgspec.ValidationError) as error:
        raise SettingsError(f"invalid gatewayTopology: {error}") from error


def entrances(service: Service) -> list[JSONObject]:
    """Return a gateway Service's load balancer addresses (``ip`` or ``hostname``), or else its cluster IP."""
    found = service.source.spec.get("ingress") or [{"ip": address} for address in service.addresses]
    return [{key: entry[key] for key in ("ip", "hostname") if entry.get(key)} for entry in found]


def rule_hosts(ingress: Config) -> list[str]:
    """Return the host of each of an Ingress's rules; ``*`` for a rule without one."""
    return [rule.get("host") or "*" for rule in ingress.spec.get("rules") or ()]


def is_nginx_class(ingress: Config) -> bool:
    return bool(ingress.annotations.get(_CLASS_ANNOTATION, ingress.spec.get("ingressClassName")) == NGINX_CLASS)


def is_served(world: World, ingress: Config) -> bool:
    """Whether an Ingress is the ingress gateway's.

    The bundled gateway also stands in for ingress-nginx, unless there is an IngressClass ``nginx``.
    """
    if is_nginx_class(ingress) and world.get("IngressClass", "", NGINX_CLASS) is None:
        own = world.get("IngressClass", "", "istio")
        is_bundled = own is not None and _BUNDLED.items() <= own.labels.items()
        return is_bundled and ingress.annotations.get(STAND_IN) != "false"
    if _CLASS_ANNOTATION in ingress.annotations:
        return ingress.annotations[_CLASS_ANNOTATION] == "istio"
    name = ingress.spec.get("ingressClassName")
    classes = [
        found
        for found in world.all("IngressClass")
        if (found.name == name if name else found.annotations.get(_DEFAULT_CLASS_ANNOTATION) == "true")
    ]
    return {found.spec.get("controller") for found in classes} == {"istio.io/ingress-controller"}


@derived
def served_ingresses(world: World, namespace: str) -> Sequence[Config]:
    """Return the ingress gateway's Ingresses in a namespace, or in all for "", oldest first."""
    return [ingress for ingress in world.all("Ingress", namespace) if is_served(world, ingress)]


def is_ingress_gateway(world: World, proxy: Workload) -> bool:
    identity = proxy.type, proxy.namespace, proxy.labels.get("istio")
    return identity == (ROUTER, world.settings.root_namespace, "ingressgateway")


def ingresses_of(world: World, proxy: Workload) -> Sequence[Config]:
    """Return the Ingresses that a proxy serves.

    The root namespace's ingress gateway serves all Ingresses of the mesh's class; other proxies serve none.
    """
    return served_ingresses(world, "") if is_ingress_gateway(world, proxy) else ()


def gateway_services(world: World) -> Sequence[Service]:
    root = world.settings.root_namespace
    return services_named(world, world.hostname("istio-ingressgateway", root), root)


def localhost_ports(world: World) -> dict[int, int]:
    """Map the bundled gateway's ports to those at which its machine has them on 127.0.0.1."""
    root = world.settings.root_namespace
    for service in (*gateway_services(world), *services_named(world, world.hostname(LOCALHOST_SERVICE, root), root)):
        if PORTS_ANNOTATION in service.source.annotations:
            with suppress(ValueError):  # the node publishes none then, and says why
                return local_ports(
                    {"metadata": {"annotations": service.source.annotations}, "spec": service.source.spec}
                )
    return {}


@derived
def localhost_clients(world: World) -> Sequence[str]:
    """Return the networks that may use the added names under ``.localhost``: those of the nodes and their pods.

    It is empty, for no limit, while the bundled gateway has only its cluster IP, which other machines do not reach.
    """
    outer: list[str] = []
    has_node_port = False
    for service in gateway_services(world):
        spec = service.source.spec
        outer += (name for entry in entrances(service) for name in entry.values() if name not in service.addresses)
        outer += spec.get("externalIPs") or ()
        has_node_port |= any(port.get("nodePort") for port in spec.get("ports") or ())
    if not outer and not has_node_port:
        return ()
    own = {text for node in world.all("Node") for text in node.spec["networks"] if _is_network(text)}
    if not _has_bundled_network(world):
        # Another network may ignore the ranges, or give any address in them to a node that masquerades outsiders.
        ranges = {text for text in own if "/" in text}
        bridges = {str(ip_network(text, strict=False).network_address + 1) for text in ranges}
        pods = {pod.spec["address"] for pod in world.all("Pod") if not pod.spec["hostNetwork"]}
        own = (own - ranges) | bridges | set(filter(_is_network, pods))
    return sorted({LOOPBACK, *own})


def _has_bundled_network(world: World) -> bool:
    record = world.get("ConfigMap", bundled.NAMESPACE, bundled.CONFIG_MAP)
    return record is not None and "pod-network" not in record.spec.get(bundled.DISABLED_KEY, "").split()


def _is_network(text: str) -> bool:
    try:
        ip_network(text, strict=False)
    except ValueError:  # a node's addresses include its host name
        return False
    return True


def ingress_status(world: World, ingress: Config) -> JSONObject:
    """Return an Ingress's ``status.loadBalancer``, with the addresses of the ingress gateway."""
    addresses = [address for service in gateway_services(world) for address in entrances(service)]
    return {"loadBalancer": {"ingress": addresses}} if addresses and is_served(world, ingress) else {}
