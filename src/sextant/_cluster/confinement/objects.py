"""Finds the host paths that API objects refer to, for mounting into a system's sandbox.

The supervisor looks them up, not the sandboxed system.
"""

from pathlib import Path
from urllib.parse import unquote, urlsplit

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import CONFIGMAPS, PERSISTENTVOLUMES, ResourceType
from sextant._shared.kube.client.response_status import is_not_found
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.wire.egress import ALLOW_LIST_NAME, ALLOW_LIST_NAMESPACE, AllowList
from sextant._systems.kubernetes.node.volumes.claims import host_directory

_INFERENCE_SERVICES = ResourceType("serving.kserve.io", "v1beta1", "inferenceservices", "InferenceService")
_CLUSTER_POLICIES = ResourceType(
    "policies.kubewarden.io", "v1", "clusteradmissionpolicies", "ClusterAdmissionPolicy", namespaced=False
)


async def model_paths(client: RestClient, own_volumes: Path | None = None) -> list[Path]:
    """Return the host paths to mount into the inference server's sandbox.

    Those are the paths that the egress policy allows, and the volumes that InferenceServices name with ``pvc://``.
    ``own_volumes`` is the directory of the node's provisioned volumes.
    """
    claims = {
        (service["metadata"]["namespace"], uri.removeprefix("pvc://").partition("/")[0])
        for service in await _items(client, _INFERENCE_SERVICES)
        for holder in (*service["spec"]["predictor"].values(), *(service.get("status") or {}).values())
        if isinstance(holder, dict) and (uri := holder.get("storageUri", "")).startswith("pvc://")
    }
    volumes = await _items(client, PERSISTENTVOLUMES) if claims else []
    return await _allowed_paths(client) + [
        directory
        for volume in volumes
        if (claim := volume["spec"].get("claimRef")) and (claim.get("namespace"), claim.get("name")) in claims
        if (directory := host_directory(volume, own_volumes))
    ]


async def module_paths(client: RestClient) -> list[Path]:
    """Return the host paths to mount into the policy server's sandbox.

    Those are the paths that the egress policy allows, and the module files of ClusterAdmissionPolicies, which only
    administrators can write.
    """
    modules = [policy["spec"]["module"] for policy in await _items(client, _CLUSTER_POLICIES)]
    files = [Path(unquote(urlsplit(module).path)) for module in modules if module.lower().startswith("file:///")]
    return await _allowed_paths(client) + list(filter(Path.is_file, files))


async def _allowed_paths(client: RestClient) -> list[Path]:
    """Return the host paths on the egress policy's allow-list, to which namespaced objects may refer."""
    return list(AllowList.parse((await _data(client, ALLOW_LIST_NAME)).get("allow", "")).paths)


async def _data(client: RestClient, name: str) -> dict[str, str]:
    found = await _items(client, CONFIGMAPS, ALLOW_LIST_NAMESPACE, f"metadata.name={name}")
    return dict(found[0].get("data") or {}) if found else {}


async def _items(client: RestClient, resource: ResourceType, namespace: str = "", fields: str = "") -> list[JSONObject]:
    try:
        return list((await client.list(resource, namespace, selection=Selection(fields=fields)))["items"])
    except StatusError as error:
        if not is_not_found(error):
            raise
        return []  # the system has not defined its kind yet
