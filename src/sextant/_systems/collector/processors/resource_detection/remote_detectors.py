"""Detectors that query Docker, Kubernetes or a cloud metadata server. None has a built-in address."""

import json
import socket
from collections.abc import Mapping, Sequence
from typing import Any, Final, Protocol

from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.collector.cluster import RestClient, StatusError
from sextant._systems.collector.ottl.values import Value
from sextant._systems.collector.processors.resource_detection.environment import DetectionError

_KEY: Final = "x-aws-ec2-metadata-token"
_GOOGLE: Final = [("metadata-flavor", "Google")]


class MetadataRequest(Protocol):
    """Sends a request for a path and returns the answer's text, or raises ``DetectionError``."""

    async def __call__(self, path: str, headers: Sequence[tuple[str, str]] = (), method: str = "GET") -> str: ...


async def _json(ask: MetadataRequest, path: str, headers: Sequence[tuple[str, str]] = ()) -> Mapping[str, Any]:
    try:
        answer = json.loads(await ask(path, headers))
    except ValueError as error:
        raise DetectionError(f"{path}: the answer is no JSON: {error}") from error
    if not isinstance(answer, dict):
        raise DetectionError(f"{path}: the answer is no JSON object")
    return answer


async def docker(ask: MetadataRequest, wanted: frozenset[str]) -> dict[str, Value]:
    """Detect host and container attributes from the Docker daemon, to which ``ask`` sends requests.

    The container is inspected only if ``wanted``, the enabled attributes, includes its name or image.
    """
    info = await _json(ask, "/info")
    found: dict[str, Value] = {"os.type": str(info.get("OSType", "")).lower(), "host.name": info.get("Name", "")}
    if wanted & {"container.name", "container.image.name"}:
        container = await _json(ask, f"/containers/{socket.gethostname()}/json")
        found["container.name"] = str(container.get("Name", "")).removeprefix("/")
        found["container.image.name"] = (container.get("Config") or {}).get("Image", "")
    return found


async def ec2(ask: MetadataRequest, tags: Sequence[str]) -> dict[str, Value]:
    """Detect EC2 attributes from the instance metadata service, to which ``ask`` sends requests.

    ``tags`` are regular expressions for the instance tags to add.
    """
    token = await ask("/latest/api/token", [(f"{_KEY}-ttl-seconds", "60")], "PUT")
    headers = [(_KEY, token)]
    document = await _json(ask, "/latest/dynamic/instance-identity/document", headers)
    keys = {
        "region": "cloud.region",
        "accountId": "cloud.account.id",
        "availabilityZone": "cloud.availability_zone",
        "instanceId": "host.id",
        "imageId": "host.image.id",
        "instanceType": "host.type",
    }
    found: dict[str, Value] = {key: document[name] for name, key in keys.items() if name in document}
    found |= {"cloud.provider": "aws", "cloud.platform": "aws_ec2"}
    found["host.name"] = await ask("/latest/meta-data/hostname", headers)
    if tags:
        patterns = [Regex(text) for text in tags]
        for name in (await ask("/latest/meta-data/tags/instance", headers)).split():
            if any(pattern.search(name) for pattern in patterns):
                found[f"ec2.tag.{name}"] = await ask(f"/latest/meta-data/tags/instance/{name}", headers)
    return found


async def eks(ask: MetadataRequest, wanted: frozenset[str]) -> dict[str, Value]:
    """Detect EKS attributes from the EC2 instance metadata service, to which ``ask`` sends requests.

    The cluster's name is read from the instance's tags, if ``k8s.cluster.name`` is among the ``wanted`` attributes.
    """
    found = await ec2(ask, ["^(aws:)?eks:cluster-name$"] if "k8s.cluster.name" in wanted else [])
    named = {"k8s.cluster.name" if key.startswith("ec2.tag.") else key: value for key, value in found.items()}
    return named | {"cloud.platform": "aws_eks"}


async def aks(ask: MetadataRequest) -> dict[str, Value]:
    """Detect AKS attributes from Azure's instance metadata service, to which ``ask`` sends requests.

    The cluster's name comes from the resource group, ``MC_group_cluster_location``.
    """
    group = (await azure(ask, [])).get("azure.resourcegroup.name", "")
    parts = group.split("_")
    name = parts[2] if len(parts) == 4 and parts[0].upper() == "MC" else group
    return {"cloud.provider": "azure", "cloud.platform": "azure_aks", "k8s.cluster.name": name}


async def gcp(ask: MetadataRequest) -> dict[str, Value]:
    """Detect Google Cloud attributes from the metadata server, to which ``ask`` sends requests.

    On GKE, they include the cluster's name.
    """
    instance = await _json(ask, "/computeMetadata/v1/instance/?recursive=true", _GOOGLE)
    project = await ask("/computeMetadata/v1/project/project-id", _GOOGLE)
    zone = str(instance.get("zone", "")).rpartition("/")[2]
    name = str(instance.get("hostname", ""))
    found: dict[str, Value] = {
        "cloud.provider": "gcp",
        "cloud.account.id": project,
        "cloud.availability_zone": zone,
        "cloud.region": zone.rpartition("-")[0],
        "host.id": str(instance.get("id", "")),
        "host.name": instance.get("name", "") or name,
        "host.type": str(instance.get("machineType", "")).rpartition("/")[2],
        "gcp.gce.instance.hostname": name,
        "gcp.gce.instance.name": instance.get("name", ""),
    }
    attributes = instance.get("attributes") or {}
    if "cluster-name" in attributes:
        return found | {"cloud.platform": "gcp_kubernetes_engine", "k8s.cluster.name": attributes["cluster-name"]}
    return found | {"cloud.platform": "gcp_compute_engine"}


async def azure(ask: MetadataRequest, tags: Sequence[str]) -> dict[str, Value]:
    """Detect Azure attributes from the instance metadata service, to which ``ask`` sends requests.

    ``tags`` are patterns for the instance tags to add.
    """
    path = "/metadata/instance/compute?api-version=2020-09-01&format=json"
    compute = await _json(ask, path, [("metadata", "true")])
    keys = {
        "name": "azure.vm.name",
        "vmSize": "azure.vm.size",
        "vmScaleSetName": "azure.vm.scaleset.name",
        "resourceGroupName": "azure.resourcegroup.name",
        "location": "cloud.region",
        "subscriptionId": "cloud.account.id",
        "vmId": "host.id",
        "zone": "cloud.availability_zone",
    }
    found: dict[str, Value] = {key: compute[name] for name, key in keys.items() if compute.get(name)}
    found["host.name"] = (compute.get("osProfile") or {}).get("computerName") or compute.get("name", "")
    patterns = [Regex(text) for text in tags]
    for tag in compute.get("tagsList") or []:
        if any(pattern.search(tag.get("name", "")) for pattern in patterns):
            found[f"azure.tag.{tag['name']}"] = tag.get("value", "")
    return found | {"cloud.provider": "azure", "cloud.platform": "azure_vm"}


async def kubernetes_node(client: RestClient, name: str, wanted: frozenset[str]) -> dict[str, Value]:
    """Detect a Kubernetes node's attributes and, if permitted, its cluster's."""
    node = await client.call("GET", f"/api/v1/nodes/{name}")
    found: dict[str, Value] = {"k8s.node.name": name, "k8s.node.uid": node["metadata"]["uid"]}
    machine = node.get("status", {}).get("nodeInfo", {}).get("machineID")
    if machine:
        found["host.id"] = machine
    if "k8s.cluster.uid" in wanted:
        try:
            found["k8s.cluster.uid"] = await _cluster_uid(client)
        except StatusError as error:
            if error.code not in {401, 403}:
                raise
    return found


async def kubeadm(client: RestClient) -> dict[str, Value]:
    """Detect the cluster's name from the ConfigMap ``kubeadm-config``, and return it as a resource attribute."""
    config = await client.call("GET", "/api/v1/namespaces/kube-system/configmaps/kubeadm-config")
    lines = config.get("data", {}).get("ClusterConfiguration", "").splitlines()
    names = [line.partition(":")[2].strip() for line in lines if line.startswith("clusterName:")]
    found: dict[str, Value] = {"k8s.cluster.uid": await _cluster_uid(client)}
    return found | ({"k8s.cluster.name": names[0]} if names else {})


async def _cluster_uid(client: RestClient) -> str:
    namespace = await client.call("GET", "/api/v1/namespaces/kube-system")
    return str(namespace["metadata"]["uid"])
