"""Defaulting functions for the networking, discovery, RBAC and flow control API groups, and for device claims."""

from typing import TYPE_CHECKING

from sextant._shared.kube.kinds.traits import PRESERVE_ZERO_SHARES

if TYPE_CHECKING:
    from sextant._shared.foundation.formats.jsonio import JSONObject

_RBAC_GROUP = "rbac.authorization.k8s.io"


def _fill_network_policy(obj: JSONObject) -> None:
    spec = obj.setdefault("spec", {})
    for direction in ("ingress", "egress"):
        for rule in spec.get(direction) or []:
            for port in rule.get("ports") or []:
                port.setdefault("protocol", "TCP")
    if not spec.get("policyTypes"):
        spec["policyTypes"] = ["Ingress", "Egress"] if spec.get("egress") else ["Ingress"]


def _fill_ingress_class(obj: JSONObject) -> None:
    parameters = (obj.get("spec") or {}).get("parameters")
    if isinstance(parameters, dict):
        parameters.setdefault("scope", "Cluster")


def _fill_endpoint_slice(obj: JSONObject) -> None:
    for port in obj.get("ports") or []:
        port.setdefault("name", "")
        port.setdefault("protocol", "TCP")


def _fill_binding(obj: JSONObject) -> None:
    reference = obj.get("roleRef")
    if isinstance(reference, dict) and not reference.get("apiGroup"):
        reference["apiGroup"] = _RBAC_GROUP
    for subject in obj.get("subjects") or []:
        if not subject.get("apiGroup") and subject.get("kind") in ("User", "Group"):
            subject["apiGroup"] = _RBAC_GROUP


def _fill_flow_schema(obj: JSONObject) -> None:
    spec = obj.setdefault("spec", {})
    if not spec.get("matchingPrecedence"):
        spec["matchingPrecedence"] = 1000


def _fill_priority_level(obj: JSONObject) -> None:
    spec = obj.setdefault("spec", {})
    exempt, limited = spec.get("exempt"), spec.get("limited")
    if isinstance(exempt, dict):
        exempt.setdefault("nominalConcurrencyShares", 0)
        exempt.setdefault("lendablePercent", 0)
    if isinstance(limited, dict):
        limited.setdefault("nominalConcurrencyShares", 30)
        limited.setdefault("lendablePercent", 0)
        queuing = (limited.get("limitResponse") or {}).get("queuing")
        if isinstance(queuing, dict):
            for key, value in (("queues", 64), ("handSize", 8), ("queueLengthLimit", 50)):
                if not queuing.get(key):
                    queuing[key] = value


def _fill_beta_priority_level(obj: JSONObject) -> None:
    limited = (obj.get("spec") or {}).get("limited")
    if isinstance(limited, dict) and not limited.get("nominalConcurrencyShares"):
        annotations = (obj.get("metadata") or {}).get("annotations") or {}
        limited["nominalConcurrencyShares"] = 0 if PRESERVE_ZERO_SHARES in annotations else 30
    _fill_priority_level(obj)


def _fill_resource_claim(obj: JSONObject) -> None:
    _fill_claim_spec(obj.get("spec") or {})
    for result in (((obj.get("status") or {}).get("allocation") or {}).get("devices") or {}).get("results") or ():
        _fill_tolerations(result)


def _fill_resource_claim_template(obj: JSONObject) -> None:
    _fill_claim_spec((obj.get("spec") or {}).get("spec") or {})


def _fill_claim_spec(spec: JSONObject) -> None:
    for request in (spec.get("devices") or {}).get("requests") or []:
        if isinstance(request.get("exactly"), dict):
            _fill_device_request(request["exactly"])
        for alternative in request.get("firstAvailable") or []:
            _fill_device_request(alternative)


def _fill_device_request(request: JSONObject) -> None:
    if not request.get("allocationMode"):
        request["allocationMode"] = "ExactCount"
    if request["allocationMode"] == "ExactCount" and not request.get("count"):
        request["count"] = 1
    _fill_tolerations(request)


def _fill_tolerations(request: JSONObject) -> None:
    for toleration in request.get("tolerations") or []:
        if not toleration.get("operator"):
            toleration["operator"] = "Equal"


DEFAULTS = {
    ("networking.k8s.io", "v1", "NetworkPolicy"): _fill_network_policy,
    ("networking.k8s.io", "v1", "IngressClass"): _fill_ingress_class,
    ("discovery.k8s.io", "v1", "EndpointSlice"): _fill_endpoint_slice,
    (_RBAC_GROUP, "v1", "RoleBinding"): _fill_binding,
    (_RBAC_GROUP, "v1", "ClusterRoleBinding"): _fill_binding,
    ("flowcontrol.apiserver.k8s.io", "v1", "FlowSchema"): _fill_flow_schema,
    ("flowcontrol.apiserver.k8s.io", "v1", "PriorityLevelConfiguration"): _fill_priority_level,
    ("flowcontrol.apiserver.k8s.io", "v1beta3", "FlowSchema"): _fill_flow_schema,
    ("flowcontrol.apiserver.k8s.io", "v1beta3", "PriorityLevelConfiguration"): _fill_beta_priority_level,
    ("resource.k8s.io", "v1", "ResourceClaim"): _fill_resource_claim,
    ("resource.k8s.io", "v1", "ResourceClaimTemplate"): _fill_resource_claim_template,
}
