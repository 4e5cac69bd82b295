"""Ingress: Kubernetes Ingress objects, gateway addresses, and the load balancers in front of gateways."""

from collections.abc import Sequence
from typing import Annotated, Any, Final, Literal

import msgspec

from sextant.foundation import yamlio
from sextant.foundation.jsonio import JSONMapping, JSONObject
from sextant.mesh.model.config import Config
from sextant.mesh.model.graph import derived
from sextant.mesh.model.push_context import World
from sextant.mesh.model.service_registry import services_named
from sextant.mesh.model.services import Service
from sextant.mesh.model.settings import SettingsError
from sextant.mesh.model.workloads import ROUTER, Workload

LOCALHOST_NAMES_LABEL: Final = "sextant.dev/localhost-names"
"""A label for gateway pods that makes them also serve each Ingress under the host ``NAME.localhost``."""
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


def _is_ours(world: World, ingress: Config) -> bool:
    if _CLASS_ANNOTATION in ingress.annotations:
        return ingress.annotations[_CLASS_ANNOTATION] == "istio"
    name = ingress.spec.get("ingressClassName")
    classes = [
        found
        for found in world.all("IngressClass")
        if (found.name == name if name else found.annotations.get(_DEFAULT_CLASS_ANNOTATION) == "true")
    ]
    return {found.spec.get("controller") for found in classes} == {"istio.io/ingress-controller"}


def ingresses_of(world: World, proxy: Workload) -> Sequence[Config]:
    """Return the Ingresses that a proxy serves.

    The root namespace's ingress gateway serves all Ingresses of the mesh's class; other proxies serve none.
    """
    if (proxy.type, proxy.namespace, proxy.labels.get("istio")) != (
        ROUTER,
        world.settings.root_namespace,
        "ingressgateway",
    ):
        return ()
    return [ingress for ingress in world.all("Ingress") if _is_ours(world, ingress)]


def ingress_certificates(world: World, proxy: Workload) -> list[JSONMapping]:
    """Return the ``tls`` entries of the Ingresses that a proxy serves.

    As in Istio, their Secrets are in the gateway's namespace.
    """
    return [
        tls for ingress in ingresses_of(world, proxy) for tls in ingress.spec.get("tls") or () if tls.get("secretName")
    ]


def ingress_status(world: World, ingress: Config) -> JSONObject:
    """Return an Ingress's ``status.loadBalancer``, with the addresses of the ingress gateway."""
    home = world.settings.root_namespace
    services = services_named(world, world.hostname("istio-ingressgateway", home), home)
    found = [address for service in services for address in entrances(service)]
    return {"loadBalancer": {"ingress": found}} if found and _is_ours(world, ingress) else {}
