"""The manifests that run a gateway's proxies."""

from collections.abc import Mapping, Sequence
from hashlib import sha256
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.mesh.gatewayapi.classes import CONTROLLER
from sextant._systems.mesh.gatewayapi.listeners import deployment_name, listeners_of
from sextant._systems.mesh.inject.agent import STATUS_PORT
from sextant._systems.mesh.inject.opt_in import INJECT
from sextant._systems.mesh.inject.pods import InjectionConfig, inject
from sextant._systems.mesh.model.config import PROXY_CONTAINER, Config
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.kinds import GATEWAY_API
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.workloads import GATEWAY_NAME, TEMPLATES

MANAGED: Final = "gateway.istio.io/managed"
_RBAC: Final = "rbac.authorization.k8s.io"


def _manifests(meta: JSONMapping, selector: Mapping[str, str], service: JSONMapping, account: str) -> list[JSONObject]:
    template = {
        "metadata": {
            "labels": {**meta["labels"], INJECT: "true"},
            "annotations": {**meta.get("annotations", {}), TEMPLATES: "gateway"},
        },
        "spec": {"serviceAccountName": account, "containers": [{"name": PROXY_CONTAINER, "image": "auto"}]},
    }
    return [
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {**meta, "name": account}},
        {"apiVersion": "v1", "kind": "Service", "metadata": meta, "spec": {"selector": selector, **service}},
        {
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": meta,
            "spec": {"selector": {"matchLabels": selector}, "template": template},
        },
    ]


def classic_gateway(name: str, namespace: str, service_type: str) -> list[JSONObject]:
    """Return the manifests that deploy a gateway proxy for Istio's own ``Gateway`` kind.

    Its labels, service account and ports match Istio's samples.
    """
    account = f"{name}-service-account"
    labels = {"app": name, "istio": name.removeprefix("istio-")}
    meta = {"name": name, "namespace": namespace, "labels": labels}
    numbers = {
        "status-port": (STATUS_PORT, STATUS_PORT),
        "http2": (80, 8080),
        "https": (443, 8443),
        "tcp": (31400, 31400),
    }
    ports = [{"name": key, "port": port, "targetPort": target} for key, (port, target) in numbers.items()]
    binding = {
        "roleRef": {"apiGroup": _RBAC, "kind": "Role", "name": name},
        "subjects": [{"kind": "ServiceAccount", "name": account, "namespace": namespace}],
    }
    return [
        {
            "apiVersion": f"{_RBAC}/v1",
            "kind": "Role",
            "metadata": meta,
            "rules": [{"apiGroups": [""], "resources": ["secrets"], "verbs": ["list"]}],
        },
        {"apiVersion": f"{_RBAC}/v1", "kind": "RoleBinding", "metadata": meta, **binding},
        *_manifests(meta, labels, {"type": service_type, "ports": ports}, account),
    ]


@derived
def managed_gateway(world: World, gateway: Config, installation: InjectionConfig) -> Sequence[JSONObject]:
    """Return the manifests that deploy a Gateway API Gateway.

    They inherit its labels and annotations unless it sets ``spec.infrastructure``.
    """
    infrastructure, selector = gateway.spec.get("infrastructure", {}), {GATEWAY_NAME: gateway.name}
    meta = {
        "name": deployment_name(gateway),
        "namespace": gateway.namespace,
        "labels": {**infrastructure.get("labels", gateway.labels), **selector, MANAGED: CONTROLLER.replace("/", "-")},
        "annotations": infrastructure.get("annotations", gateway.annotations),
        "ownerReferences": [
            {"apiVersion": f"{GATEWAY_API}/v1", "kind": "Gateway", "name": gateway.name, "uid": gateway.uid}
        ],
    }
    names = {(STATUS_PORT, "TCP"): "status-port"}
    for listener in listeners_of(world, gateway):
        if "Accepted" not in listener.problems:
            names.setdefault(
                (listener.port, "UDP" if listener.protocol == "UDP" else "TCP"),
                f"{listener.protocol.lower()}-{listener.port}",
            )
    status, *others = [{"name": name, "port": port, "protocol": protocol} for (port, protocol), name in names.items()]
    service = {
        "type": {**gateway.annotations, **meta["annotations"]}.get("networking.istio.io/service-type", "LoadBalancer"),
        "ports": [status | {"appProtocol": "tcp"}, *others],
        **next(
            (
                {"loadBalancerIP": address["value"]}
                for address in gateway.spec.get("addresses", ())
                if "value" in address
            ),
            {},
        ),
    }
    account, entrance, deployment = _manifests(meta, selector, service, deployment_name(gateway))
    template = deployment["spec"]["template"] = inject(
        world,
        installation,
        deployment["spec"]["template"],
        gateway.namespace,
        owner=deployment_name(gateway),
        drain_token=sha256(gateway.uid.encode()).hexdigest()[:32],  # the same at every reconciliation
    )
    template["metadata"]["labels"][INJECT] = "false"
    # the Service is last, so a gateway that is Programmed has its Deployment
    return [account, deployment, entrance]
