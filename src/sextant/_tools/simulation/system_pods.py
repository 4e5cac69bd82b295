"""Simulated pods with the names and labels that kubeadm, and so kind, gives those of kube-system. They do nothing."""

from collections.abc import Collection, Iterator

from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import DAEMONSETS, DEPLOYMENTS, PODS, SERVICES, ResourceType
from sextant._shared.kube.client.response_status import is_already_exists
from sextant._shared.kube.client.rest import RestClient

_CONTROLLERS = ("deployment", "replicaset", "daemonset")
_DNS_REPLICAS = 2
_CONTROL_PLANE = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")


def check_system_pods(node_count: int, controllers: Collection[str]) -> None:
    """Raise ConfigError if the pods could not run in such a cluster."""
    if not node_count or any(f"{name}-controller" not in controllers for name in _CONTROLLERS):
        raise ConfigError(f"system pods need a simulated node and the controllers {','.join(_CONTROLLERS)}")


def system_pod_count(node_count: int) -> int:
    return len(_CONTROL_PLANE) + _DNS_REPLICAS + node_count


async def create_system_pods(client: RestClient, node: str, image: str = "") -> None:
    """Create the objects that are missing. The control plane's pods are bound to ``node``; all run ``image``."""
    for resource, obj in _objects(node, image):
        try:
            await client.create(resource, obj, "kube-system")
        except StatusError as error:
            if not is_already_exists(error):
                raise


def _objects(node: str, image: str) -> Iterator[tuple[ResourceType, JSONObject]]:
    on_host = {"hostNetwork": True, "tolerations": [{"operator": "Exists"}]}
    for name in _CONTROL_PLANE:
        metadata = {"name": f"{name}-{node}", "labels": {"component": name, "tier": "control-plane"}}
        yield PODS, {"metadata": metadata, "spec": {**_pod_spec(name, image), **on_host, "nodeName": node}}
    yield DAEMONSETS, _workload("kube-proxy", {"k8s-app": "kube-proxy"}, _pod_spec("kube-proxy", image) | on_host)
    dns = {"k8s-app": "kube-dns"}
    yield DEPLOYMENTS, _workload("coredns", dns, _pod_spec("coredns", image), replicas=_DNS_REPLICAS)
    ports = [{"name": "dns", "port": 53, "protocol": "UDP"}, {"name": "dns-tcp", "port": 53}]
    yield SERVICES, {"metadata": {"name": "kube-dns", "labels": dns}, "spec": {"selector": dns, "ports": ports}}


def _workload(name: str, labels: dict[str, str], pod_spec: JSONObject, **spec: int) -> JSONObject:
    template = {"metadata": {"labels": labels}, "spec": pod_spec}
    return {
        "metadata": {"name": name, "labels": labels},
        "spec": {"selector": {"matchLabels": labels}, "template": template, **spec},
    }


def _pod_spec(name: str, image: str) -> JSONObject:
    return {"containers": [{"name": name, "image": image or f"{name}:simulated"}]}
