"""Defaulting functions for the storage API group and the core kinds other than pods and workloads."""

import base64
from typing import TYPE_CHECKING

from sextant._shared.kube.kinds.defaults.pod import fill_volume_source

if TYPE_CHECKING:
    from sextant._shared.foundation.formats.jsonio import JSONObject

NAMESPACE_LABEL = "kubernetes.io/metadata.name"


def _fill_service(obj: JSONObject) -> None:
    spec = obj.setdefault("spec", {})
    if not spec.get("sessionAffinity"):
        spec["sessionAffinity"] = "None"
    if spec["sessionAffinity"] == "None":
        spec.pop("sessionAffinityConfig", None)
    elif spec["sessionAffinity"] == "ClientIP":
        affinity = spec.setdefault("sessionAffinityConfig", {}).setdefault("clientIP", {})
        affinity.setdefault("timeoutSeconds", 10800)
    kind = spec["type"] = spec.get("type") or "ClusterIP"
    for port in spec.get("ports") or []:
        _fill_service_port(port)
    is_external = kind in ("NodePort", "LoadBalancer") or (kind == "ClusterIP" and spec.get("externalIPs"))
    if is_external and not spec.get("externalTrafficPolicy"):
        spec["externalTrafficPolicy"] = "Cluster"
    if kind in ("ClusterIP", "NodePort", "LoadBalancer"):
        spec.setdefault("internalTrafficPolicy", "Cluster")
    if kind == "LoadBalancer":
        spec.setdefault("allocateLoadBalancerNodePorts", True)
        for ingress in ((obj.get("status") or {}).get("loadBalancer") or {}).get("ingress") or []:
            if ingress.get("ip"):
                ingress.setdefault("ipMode", "VIP")


def _fill_service_port(port: JSONObject) -> None:
    if not port.get("protocol"):
        port["protocol"] = "TCP"
    if port.get("targetPort") in (None, 0, "") and "port" in port:
        port["targetPort"] = port["port"]


def _fill_endpoints(obj: JSONObject) -> None:
    for subset in obj.get("subsets") or []:
        for port in subset.get("ports") or []:
            if not port.get("protocol"):
                port["protocol"] = "TCP"


def _fill_namespace(obj: JSONObject) -> None:
    metadata = obj.setdefault("metadata", {})
    if metadata.get("name"):
        metadata.setdefault("labels", {})[NAMESPACE_LABEL] = metadata["name"]
    obj.setdefault("status", {}).setdefault("phase", "Active")


def merge_string_data(obj: JSONObject) -> None:
    """Merge ``stringData`` into ``data``, overriding equal keys. ``stringData`` is never stored."""
    plain = obj.pop("stringData", None)
    if plain:
        encoded = {key: base64.b64encode(value.encode()).decode() for key, value in plain.items()}
        obj["data"] = {**(obj.get("data") or {}), **encoded}


def _fill_secret(obj: JSONObject) -> None:
    merge_string_data(obj)  # before field management and admission, which see only `data`
    if not obj.get("type"):
        obj["type"] = "Opaque"


def _fill_node(obj: JSONObject) -> None:
    status = obj.setdefault("status", {})
    if "allocatable" not in status and status.get("capacity"):
        status["allocatable"] = dict(status["capacity"])
    spec = obj.setdefault("spec", {})
    first = next(iter(spec.get("podCIDRs") or ()), None)
    if spec.get("podCIDR") and spec["podCIDR"] != first:
        spec["podCIDRs"] = [spec["podCIDR"]]
    elif first:
        spec["podCIDR"] = first


def _fill_persistent_volume(obj: JSONObject) -> None:
    spec = obj.setdefault("spec", {})
    spec.setdefault("persistentVolumeReclaimPolicy", "Retain")
    spec.setdefault("volumeMode", "Filesystem")
    fill_volume_source(spec)
    obj.setdefault("status", {}).setdefault("phase", "Pending")


def _fill_persistent_volume_claim(obj: JSONObject) -> None:
    obj.setdefault("spec", {}).setdefault("volumeMode", "Filesystem")
    obj.setdefault("status", {}).setdefault("phase", "Pending")


def _fill_limit_range(obj: JSONObject) -> None:
    for item in (obj.get("spec") or {}).get("limits") or []:
        if item.get("type") != "Container":
            continue
        default = dict(item.get("default") or {})
        for name, value in (item.get("max") or {}).items():
            default.setdefault(name, value)
        request = dict(item.get("defaultRequest") or {})
        for source in (default, item.get("min") or {}):
            for name, value in source.items():
                request.setdefault(name, value)
        for key, values in (("default", default), ("defaultRequest", request)):
            if values:
                item[key] = values


def _fill_storage_class(obj: JSONObject) -> None:
    obj.setdefault("reclaimPolicy", "Delete")
    obj.setdefault("volumeBindingMode", "Immediate")


def _fill_csi_driver(obj: JSONObject) -> None:
    spec = obj.setdefault("spec", {})
    for key, value in (
        ("attachRequired", True),
        ("podInfoOnMount", False),
        ("storageCapacity", False),
        ("fsGroupPolicy", "ReadWriteOnceWithFSType"),
        ("requiresRepublish", False),
        ("seLinuxMount", False),
        ("preventPodSchedulingIfMissing", False),
    ):
        spec.setdefault(key, value)
    if not spec.get("volumeLifecycleModes"):
        spec["volumeLifecycleModes"] = ["Persistent"]


def _fill_token_request(obj: JSONObject) -> None:
    obj.setdefault("spec", {}).setdefault("expirationSeconds", 3600)


DEFAULTS = {
    ("", "v1", "Service"): _fill_service,
    ("", "v1", "Endpoints"): _fill_endpoints,
    ("", "v1", "Namespace"): _fill_namespace,
    ("", "v1", "Secret"): _fill_secret,
    ("", "v1", "Node"): _fill_node,
    ("", "v1", "PersistentVolume"): _fill_persistent_volume,
    ("", "v1", "PersistentVolumeClaim"): _fill_persistent_volume_claim,
    ("", "v1", "LimitRange"): _fill_limit_range,
    ("storage.k8s.io", "v1", "StorageClass"): _fill_storage_class,
    ("storage.k8s.io", "v1", "CSIDriver"): _fill_csi_driver,
    ("authentication.k8s.io", "v1", "TokenRequest"): _fill_token_request,
}
