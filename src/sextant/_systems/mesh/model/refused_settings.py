"""The fields of Istio's MeshConfig that protect something or change a result, and are not applied here."""

import re
from collections.abc import Iterator, Mapping
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.foundation.reasons import by_name

REFUSED_MESH_FIELDS: Final = by_name(
    {
        "the proxy's ports are fixed": "proxyListenPort proxyInboundListenPort",
        "detection waits without a limit; declare the ports where the server speaks first": "protocolDetectionTimeout",
        "IngressClasses decide what `istio-ingressgateway` serves": """
            ingressClass ingressService ingressControllerMode ingressSelector
        """,
        "a Sidecar's `defaultEndpoint` chooses where the application is called": "inboundTrafficPolicy",
        "objects come from the cluster and `--configDir`": "configSources",
        "the built-in CA signs; put other roots into its `root-cert.pem`": "ca caCertificates certificates",
        "only DestinationRules set this": "h2UpgradePolicy defaultTrafficPolicy",
        "servers are verified, unless a DestinationRule has `insecureSkipVerify`": "verifyCertificateAtClient",
        "all namespaces are read; limit what proxies see with `exportTo` or a Sidecar": """
            discoverySelectors serviceEntryVisibility
        """,
    }
)
REFUSED_PROXY_FIELDS: Final = by_name(
    {
        "Envoy's bootstrap is fixed": "customConfigFile proxyBootstrapTemplatePath runtimeValues sds",
        "the proxy's ports are fixed": "proxyAdminPort statusPort",
        "put other roots into the CA's `root-cert.pem`": "caCertificatesPem",
        "listeners have fixed headers and limits; change them with an EnvoyFilter": "connectionSettings proxyHeaders",
    }
)
"""Those of ``defaultConfig``, and of a pod's annotation ``proxy.istio.io/config``."""
_DONE_ANYWAY: Final[Mapping[str, object]] = {
    "proxyListenPort": 15001,
    "proxyInboundListenPort": 15006,
    "proxyAdminPort": 15000,
    "statusPort": 15020,
    "protocolDetectionTimeout": "0s",
    "ingressClass": "istio",
    "ingressService": "istio-ingressgateway",
    "ingressSelector": "ingressgateway",
    "ingressControllerMode": "STRICT",
    "inboundTrafficPolicy": {"mode": "PASSTHROUGH"},
    "configSources": [{"address": "k8s://"}],
    "h2UpgradePolicy": "DO_NOT_UPGRADE",
    "verifyCertificateAtClient": True,
}


def json_name(name: str) -> str:
    """Return the JSON form of a field's name. Protobuf's own, such as ``outbound_traffic_policy``, is as valid."""
    return re.sub(r"_(.)", lambda match: match[1].upper(), name)


def mesh_refusals(fields: JSONMapping) -> list[str]:
    """Return why fields of a MeshConfig are refused. One that is empty, or asks for what is done anyway, is not."""
    defaults = fields.get("defaultConfig")
    of_proxies = proxy_refusals(defaults) if isinstance(defaults, dict) else ()
    return [*_refusals(fields, REFUSED_MESH_FIELDS), *(f"defaultConfig.{reason}" for reason in of_proxies)]


def proxy_refusals(fields: JSONMapping) -> list[str]:
    """Return why fields of a ProxyConfig are refused."""
    return list(_refusals(fields, REFUSED_PROXY_FIELDS))


def _refusals(fields: JSONMapping, reasons: Mapping[str, str]) -> Iterator[str]:
    for spelling, value in fields.items():
        name = json_name(spelling)
        if name in reasons and value not in (None, "", [], {}, _DONE_ANYWAY.get(name)):
            yield f"{name} is not supported, so remove it: {reasons[name]}"
