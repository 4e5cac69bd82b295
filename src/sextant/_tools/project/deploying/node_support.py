"""Whether the local cluster's nodes honour the annotations that objects have. Another runtime may not."""

from collections.abc import Sequence
from http import HTTPStatus

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.resources import NODES
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds import docker_annotations as docker
from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.workloads import describe


async def check_node_support(client: RestClient, objects: Sequence[JSONObject], layout: Layout) -> list[str]:
    """Return warnings if a node would ignore annotations of ``objects``.

    Raises:
        DevError: it would ignore an essential one.

    """
    await _require_tmpfs_owners(client, objects, layout)
    with suppress_status(HTTPStatus.FORBIDDEN):  # without such a tmpfs, deploying takes no rights to nodes
        return await _check_runtimes(client, objects)
    return ["you may not list the nodes, so it is not checked that they keep the files of a container that restarts"]


async def _require_tmpfs_owners(client: RestClient, objects: Sequence[JSONObject], layout: Layout) -> None:
    """Raise if a node would leave a tmpfs that has an owner or mode open to all users."""
    if not (users := [obj for obj in objects if docker.annotation(pod_template(obj) or obj, docker.TMPFS_OWNERS)]):
        return
    nodes = (await client.list(NODES))["items"]
    if outdated := [node["metadata"]["name"] for node in nodes if _is_outdated(node, docker.TMPFS_FEATURE)]:
        down = to_type("down", layout=layout)
        up = to_type("up", "--detach", layout=layout)
        raise DevError(
            f"nothing is deployed, as the node {', '.join(outdated)} runs an older Sextant, and ignores "
            f"{docker.TMPFS_OWNERS}, which {describe(users[0])} needs: "
            f"restart it with this version, by '{down}' and '{up}' on its machine"
        )
    for name, runtime in (await _other_runtimes(client)).items():
        raise DevError(
            f"nothing is deployed, as the node {name} runs {runtime}, which cannot set the owner or mode of the tmpfs "
            f"of {describe(users[0])}: restate that mount without them"
        )


async def nodes_have(client: RestClient, feature: str) -> bool:
    """Whether it is known that none of Sextant's running nodes lacks a feature."""
    with suppress_status(HTTPStatus.FORBIDDEN):
        nodes = (await client.list(NODES))["items"] or ()
        return not any(_is_outdated(node, feature) for node in nodes)
    return False


async def _check_runtimes(client: RestClient, objects: Sequence[JSONObject]) -> list[str]:
    if not any(docker.annotation(pod_template(obj) or obj, docker.KEEP_FILES) for obj in objects):
        return []
    return [
        f"the node {name} runs {runtime}: there, a container that restarts loses what it wrote outside volumes"
        for name, runtime in (await _other_runtimes(client)).items()
    ]


async def _other_runtimes(client: RestClient) -> dict[str, str]:
    """Return the runtimes that are not Sextant's, by the names of their nodes."""
    runtimes = {
        node["metadata"]["name"]: ((node.get("status") or {}).get("nodeInfo") or {}).get("containerRuntimeVersion")
        for node in (await client.list(NODES))["items"]
    }
    return {name: runtime for name, runtime in runtimes.items() if runtime and not runtime.startswith("sextant")}


def _is_outdated(node: JSONObject, feature: str) -> bool:
    status = node.get("status") or {}
    is_sextant = "+sextant." in (status.get("nodeInfo") or {}).get("kubeletVersion", "")
    is_ready = condition(node, "Ready", "True") is not None
    return is_sextant and is_ready and feature not in (status.get("declaredFeatures") or ())
