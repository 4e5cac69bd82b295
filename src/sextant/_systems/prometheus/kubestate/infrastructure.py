"""Metrics of nodes, namespaces, quotas, networking and storage."""

from collections.abc import Iterator
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.prometheus.kubestate.fields import (
    Point,
    amount,
    at,
    conditions,
    counts,
    one_of,
    optional,
    resources,
    texts,
)

_ROLE: Final = "node-role.kubernetes.io/"


def node(obj: JSONObject) -> Iterator[Point]:
    info = texts(
        at(obj, "status.nodeInfo", {}),
        kernel_version="kernelVersion",
        os_image="osImage",
        container_runtime_version="containerRuntimeVersion",
        kubelet_version="kubeletVersion",
        system_uuid="systemUUID",
    )
    addresses = {node_address["type"]: node_address["address"] for node_address in at(obj, "status.addresses", ())}
    info["internal_ip"] = addresses.get("InternalIP", "")
    yield Point("info", 1, info | texts(obj, provider_id="spec.providerID", pod_cidr="spec.podCIDR"))
    for label in at(obj, "metadata.labels", {}):
        if label.startswith(_ROLE):
            yield Point("role", 1, {"role": label.removeprefix(_ROLE)})
    for taint in at(obj, "spec.taints", ()):
        yield Point("spec_taint", 1, texts(taint, key="key", value="value", effect="effect"))
    yield from counts(obj, spec_unschedulable="spec.unschedulable")
    yield from resources("status_capacity", at(obj, "status.capacity", {}))
    yield from resources("status_allocatable", at(obj, "status.allocatable", {}))
    yield from conditions(obj)


def namespace(obj: JSONObject) -> Iterator[Point]:
    yield from one_of("status_phase", "phase", at(obj, "status.phase"), "Active Terminating")
    yield from conditions(obj)


def quota(obj: JSONObject) -> Iterator[Point]:
    for kind in ("hard", "used"):
        for resource, quantity in at(obj, f"status.{kind}", {}).items():
            yield Point("", amount(quantity), {"resource": resource, "type": kind})


def limit_range(obj: JSONObject) -> Iterator[Point]:
    for limit in at(obj, "spec.limits", ()):
        for constraint in ("min", "max", "default", "defaultRequest", "maxLimitRequestRatio"):
            for resource, quantity in at(limit, constraint, {}).items():
                yield Point(
                    "", amount(quantity), {"resource": resource, "type": limit["type"], "constraint": constraint}
                )


def service(obj: JSONObject) -> Iterator[Point]:
    yield Point(
        "info",
        1,
        texts(
            obj, cluster_ip="spec.clusterIP", external_name="spec.externalName", load_balancer_ip="spec.loadBalancerIP"
        ),
    )
    yield Point("spec_type", 1, texts(obj, type="spec.type"))
    for entry in at(obj, "status.loadBalancer.ingress", ()):
        yield Point("status_load_balancer_ingress", 1, texts(entry, ip="ip", hostname="hostname"))


def ingress(obj: JSONObject) -> Iterator[Point]:
    yield Point("info", 1, {"ingressclass": at(obj, "spec.ingressClassName", "_default")})
    for rule in at(obj, "spec.rules", ()):
        for path in at(rule, "http.paths", ()):
            labels = texts(
                path, path="path", service_name="backend.service.name", service_port="backend.service.port.number"
            )
            yield Point("path", 1, labels | texts(rule, host="host"))


def volume(obj: JSONObject) -> Iterator[Point]:
    yield Point(
        "info",
        1,
        texts(
            obj,
            storageclass="spec.storageClassName",
            reclaim_policy="spec.persistentVolumeReclaimPolicy",
            csi_driver="spec.csi.driver",
        ),
    )
    yield from one_of("status_phase", "phase", at(obj, "status.phase"), "Pending Available Bound Released Failed")
    yield from optional(obj, capacity_bytes="spec.capacity.storage")
    if reference := at(obj, "spec.claimRef"):
        yield Point("claim_ref", 1, texts(reference, name="name", claim_namespace="namespace"))


def claim(obj: JSONObject) -> Iterator[Point]:
    info = texts(obj, storageclass="spec.storageClassName", volumename="spec.volumeName", volumemode="spec.volumeMode")
    if (annotated := at(obj, "metadata.annotations", {}).get("volume.beta.kubernetes.io/storage-class")) is not None:
        info["storageclass"] = annotated
    yield Point("info", 1, info)
    yield from one_of("status_phase", "phase", at(obj, "status.phase"), "Pending Bound Lost")
    yield from optional(obj, resource_requests_storage_bytes="spec.resources.requests.storage")
    for mode in at(obj, "spec.accessModes", ()):
        yield Point("access_mode", 1, {"access_mode": mode})


def storage_class(obj: JSONObject) -> Iterator[Point]:
    yield Point(
        "info",
        1,
        texts(obj, provisioner="provisioner", reclaim_policy="reclaimPolicy", volume_binding_mode="volumeBindingMode"),
    )
