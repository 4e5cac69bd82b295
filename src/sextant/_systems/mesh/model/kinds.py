"""The resource kinds that the mesh reads, and the CRDs of those that are not built into Kubernetes."""

import zlib
from functools import cache
from importlib.resources import files
from typing import Final

import orjson

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.client.resources import (
    CONFIGMAPS,
    ENDPOINTSLICES,
    INGRESSES,
    NAMESPACES,
    NODES,
    PODS,
    SECRETS,
    SERVICES,
    ResourceType,
)

NETWORKING: Final = "networking.istio.io"
SECURITY: Final = "security.istio.io"
GATEWAY_API: Final = "gateway.networking.k8s.io"
KUBERNETES_GATEWAY: Final = "KubernetesGateway"
"""Istio's name for the Gateway API's ``Gateway``, which distinguishes it from Istio's own kind."""
KEY_SET: Final = "JSONWebKeySet"
"""The pseudo-kind of a fetched JWKS, which is named by its URI."""
ROUTE_KINDS: Final = ("HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute", "UDPRoute")

_INGRESS_CLASSES: Final = ResourceType(INGRESSES.group, "v1", "ingressclasses", "IngressClass", namespaced=False)
CORE_KINDS: Final = {
    resource_type.kind: resource_type
    for resource_type in (
        CONFIGMAPS,
        ENDPOINTSLICES,
        INGRESSES,
        _INGRESS_CLASSES,
        NAMESPACES,
        NODES,
        PODS,
        SECRETS,
        SERVICES,
    )
}
ISTIO_KINDS: Final = {
    resource_type.kind: resource_type
    for resource_type in (
        ResourceType(NETWORKING, "v1", "virtualservices", "VirtualService"),
        ResourceType(NETWORKING, "v1", "destinationrules", "DestinationRule"),
        ResourceType(NETWORKING, "v1", "gateways", "Gateway"),
        ResourceType(NETWORKING, "v1", "serviceentries", "ServiceEntry"),
        ResourceType(NETWORKING, "v1", "sidecars", "Sidecar"),
        ResourceType(NETWORKING, "v1", "workloadentries", "WorkloadEntry"),
        ResourceType(NETWORKING, "v1alpha3", "envoyfilters", "EnvoyFilter"),
        ResourceType(NETWORKING, "v1beta1", "proxyconfigs", "ProxyConfig"),
        ResourceType(SECURITY, "v1", "peerauthentications", "PeerAuthentication"),
        ResourceType(SECURITY, "v1", "requestauthentications", "RequestAuthentication"),
        ResourceType(SECURITY, "v1", "authorizationpolicies", "AuthorizationPolicy"),
        ResourceType("extensions.istio.io", "v1alpha1", "wasmplugins", "WasmPlugin"),
        ResourceType("telemetry.istio.io", "v1", "telemetries", "Telemetry"),
    )
}
GATEWAY_KINDS: Final = {
    "GatewayClass": ResourceType(GATEWAY_API, "v1", "gatewayclasses", "GatewayClass", namespaced=False),
    KUBERNETES_GATEWAY: ResourceType(GATEWAY_API, "v1", "gateways", "Gateway"),
    "BackendTLSPolicy": ResourceType(GATEWAY_API, "v1", "backendtlspolicies", "BackendTLSPolicy"),
    **{
        kind: ResourceType(GATEWAY_API, "v1", f"{kind.lower()}s", kind)
        for kind in (*ROUTE_KINDS, "ListenerSet", "ReferenceGrant")
    },
}
CUSTOM_KINDS: Final = ISTIO_KINDS | GATEWAY_KINDS
KINDS: Final = CORE_KINDS | CUSTOM_KINDS


def kind_of(document: JSONMapping) -> str:
    """Return the key of ``KINDS`` for a manifest; "" if the mesh does not read it."""
    kind, version = str(document.get("kind")), str(document.get("apiVersion", ""))
    group = version.rpartition("/")[0]
    if (group, kind) == (GATEWAY_API, "Gateway"):
        return KUBERNETES_GATEWAY
    return kind if kind in KINDS and (not version or group == KINDS[kind].group) else ""


@cache
def definitions() -> dict[str, JSONObject]:
    """Return the CustomResourceDefinition of each of ``CUSTOM_KINDS``."""
    found = orjson.loads(
        zlib.decompress(files("sextant._systems.mesh").joinpath("assets", "definitions.z").read_bytes())
    )
    return {kind: found[f"{one.plural}.{one.group}"] for kind, one in CUSTOM_KINDS.items()}
