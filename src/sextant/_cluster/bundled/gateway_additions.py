"""What the ingress gateway gets beside its manifests, whoever has installed it."""

from datetime import timedelta
from typing import Final

from sextant._cluster.bundled.node_role import CONTROL_PLANE_LABEL
from sextant._cluster.bundled.objects import MANAGED_BY, ensure_bundled, is_bundled
from sextant._cluster.ports import INGRESS_HTTP_PORT, INGRESS_HTTPS_PORT, INGRESS_NAMESPACE
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.hostports import PORTS_ANNOTATION
from sextant._shared.kube.kinds.ingress_annotations import DEFAULT_CERTIFICATE, LOCALHOST_SERVICE
from sextant._shared.kube.kinds.loadbalancers import PUBLISHED_PORTS_ANNOTATION
from sextant._shared.wire.selfsigned import self_signed

_LOCAL_PORTS: Final = {80: INGRESS_HTTP_PORT, 443: INGRESS_HTTPS_PORT}


async def ensure_default_certificate(client: RestClient) -> None:
    """Create a self-signed certificate for the hosts that have none, with the name that ingress-nginx's has."""
    chain, key = self_signed(["ingress.local"], client.clock.now(), owner="Sextant Ingress", valid=timedelta(days=3650))
    secret = {
        "metadata": {"name": DEFAULT_CERTIFICATE, "namespace": INGRESS_NAMESPACE},
        "type": "kubernetes.io/tls",
        "stringData": {"tls.crt": chain.decode(), "tls.key": key.decode()},
    }
    await ensure_bundled(client, resources.SECRETS, secret)


async def ensure_local_ports(client: RestClient, gateway: JSONObject) -> bool:
    """Give the local ports of Ingresses to the gateway with the Service ``gateway``, and return whether it has them.

    A user's Service stays as it is, with its own local ports, and gets a companion that no other machine reaches.
    """
    if PORTS_ANNOTATION in meta.annotations(gateway):
        return True
    ports = [
        {key: value for key, value in port.items() if key != "nodePort"}
        for port in gateway["spec"].get("ports") or ()
        if port["port"] in _LOCAL_PORTS and port["protocol"] == "TCP"
    ]
    selector = gateway["spec"].get("selector")
    if is_bundled(gateway) or not (ports and selector):
        return False
    pairs = ",".join(f"{port['port']}:{_LOCAL_PORTS[port['port']]}" for port in ports)
    owner = {"apiVersion": "v1", "kind": "Service", "name": meta.name(gateway), "uid": meta.uid(gateway)}
    companion = {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "name": LOCALHOST_SERVICE,
            "namespace": INGRESS_NAMESPACE,
            "labels": MANAGED_BY,
            "annotations": {PORTS_ANNOTATION: pairs, PUBLISHED_PORTS_ANNOTATION: ""},
            "ownerReferences": [owner],
        },
        "spec": {
            "type": "LoadBalancer",
            "allocateLoadBalancerNodePorts": False,
            "loadBalancerSourceRanges": ["127.0.0.1/32"],  # for another load balancer
            "selector": selector,
            "ports": ports,
        },
    }
    await client.apply(resources.SERVICES, companion, field_manager="sextant-ingress", force=True)
    return True


async def pin_to_control_plane(client: RestClient, deployment: JSONObject) -> None:
    """Keep the bundled gateway on the control plane's node, even a cordoned one, unless a user has placed it."""
    pod = deployment["spec"]["template"]["spec"]
    required = "requiredDuringSchedulingIgnoredDuringExecution"
    is_placed = (
        pod.get("nodeSelector") or pod.get("nodeName") or required in pod.get("affinity", {}).get("nodeAffinity", {})
    )
    if is_placed or not is_bundled(deployment):
        return
    term = {"matchExpressions": [{"key": CONTROL_PLANE_LABEL, "operator": "Exists"}]}
    placement = {
        "affinity": {"nodeAffinity": {required: {"nodeSelectorTerms": [term]}}},
        "tolerations": [*pod.get("tolerations", ()), {"operator": "Exists", "effect": "NoSchedule"}],
    }
    patch = {"spec": {"template": {"spec": placement}}}
    await client.patch(resources.DEPLOYMENTS, meta.name(deployment), patch, INGRESS_NAMESPACE)
