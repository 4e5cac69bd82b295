"""Whether the local cluster's nodes honour the annotations that objects have. Those of older releases do not."""

from collections.abc import Sequence

from sextant.api import docker_annotations as docker
from sextant.api._workloads.rollout import condition
from sextant.api._workloads.templates import pod_template
from sextant.client.resources import NODES
from sextant.client.rest import RestClient
from sextant.cluster.invocation import to_type
from sextant.cluster.layout import Layout
from sextant.dev.errors import DevError
from sextant.dev.workloads import describe
from sextant.foundation.jsonio import JSONObject

_ESSENTIAL = (docker.SHARED_FOLDERS, docker.FILL_VOLUMES, docker.USER)
"""Without these a bind mount lacks its limits, a volume its files, and a container its user."""
_OTHERS = (docker.STAYS_COMPLETED, docker.STOP_SIGNAL, docker.ALL_PORTS, docker.DNS_ALIASES)


async def check_node_support(client: RestClient, objects: Sequence[JSONObject], layout: Layout) -> list[str]:
    """Return a warning if a node would ignore annotations of ``objects``.

    Raises:
        DevError: it would ignore an essential one.

    """
    users = {
        key: describe(obj)
        for obj in objects
        for key in (*_ESSENTIAL, *_OTHERS)
        if docker.annotation(pod_template(obj) or obj, key)
    }
    nodes = (await client.list(NODES))["items"] if users else []
    if not (outdated := [node["metadata"]["name"] for node in nodes if _is_outdated(node)]):
        return []
    cause = f"the node {', '.join(outdated)} runs an older Sextant, and ignores"
    down, up = to_type("down", layout=layout), to_type("up", "--detach", layout=layout)
    remedy = f"restart it with this version, by '{down}' and '{up}' on its machine"
    if key := next((key for key in _ESSENTIAL if key in users), None):
        raise DevError(f"nothing is deployed, as {cause} {key}, which {users[key]} needs: {remedy}")
    return [f"{cause} {', '.join(users)}: {remedy}"]


def _is_outdated(node: JSONObject) -> bool:
    status = node.get("status") or {}
    is_sextant = "+sextant." in (status.get("nodeInfo") or {}).get("kubeletVersion", "")
    is_ready = condition(node, "Ready", "True") is not None
    return is_sextant and is_ready and docker.NODE_FEATURE not in (status.get("declaredFeatures") or ())
