"""Whether the local cluster's nodes honour the annotations that objects have. Those of older releases do not."""

import stat
from collections.abc import Collection, Sequence
from http import HTTPStatus

from sextant._project.errors import DevError
from sextant._project.manifests.workloads import describe
from sextant.api import docker_annotations as docker
from sextant.api._workloads.rollout import condition
from sextant.api._workloads.templates import pod_template
from sextant.apimachinery.status import suppress_status
from sextant.client.resources import NODES
from sextant.client.rest import RestClient
from sextant.cluster.invocation import to_type
from sextant.cluster.layout import Layout
from sextant.foundation.jsonio import JSONObject
from sextant.foundation.kernel_modules import BRIDGE_NETFILTER, is_loaded

_ESSENTIAL = (docker.SHARED_FOLDERS, docker.FILL_VOLUMES, docker.USER)
"""Without these a bind mount lacks its limits, a volume its files, and a container its user."""
_OTHERS = (docker.STAYS_COMPLETED, docker.STOP_SIGNAL, docker.ALL_PORTS, docker.DNS_ALIASES)
_LATER = (docker.RESTART, docker.UNHEALTHY_AFTER, docker.ULIMITS, docker.LOCAL_UDP, docker.KEEP_FILES)
"""Those of ``LIFECYCLE_FEATURE`` whose loss is worth a warning."""
_OWNERS = (docker.FILE_OWNERS,)
_TMPFS = (docker.TMPFS_OWNERS,)


async def check_node_support(
    client: RestClient, objects: Sequence[JSONObject], layout: Layout, dispensable: Collection[str] = ()
) -> list[str]:
    """Return warnings if a node would ignore annotations of ``objects``, or the ``dispensable`` NetworkPolicies.

    Raises:
        DevError: it would ignore an essential one, or not separate their networks.

    """
    return [*_check_separation(objects, dispensable), *await _check_nodes(client, objects, layout)]


def _check_separation(objects: Sequence[JSONObject], dispensable: Collection[str]) -> list[str]:
    """Raise or warn if this machine cannot enforce the NetworkPolicies that stand for Compose's networks."""
    policies = [describe(obj) for obj in objects if docker.annotation(obj, docker.BEST_EFFORT)]
    if not policies or is_loaded(BRIDGE_NETFILTER):
        return []
    cause = f"the kernel module {BRIDGE_NETFILTER} is missing, and '{to_type('doctor', '--fix')}' loads it"
    if all(name in dispensable for name in policies):
        return [f"other projects can reach the services' unpublished ports: {cause}"]
    harm = "every container of the cluster would reach the services, whatever its network"
    raise DevError(f"nothing is deployed, as {harm}: {cause}")


async def _check_nodes(client: RestClient, objects: Sequence[JSONObject], layout: Layout) -> list[str]:
    warnings = await _check(client, objects, layout, docker.NODE_FEATURE, (*_ESSENTIAL, *_OTHERS))
    await _require_tmpfs_owners(client, objects, layout)
    with suppress_status(HTTPStatus.FORBIDDEN):  # without the annotations above, deploying takes no rights to nodes
        private = [obj for obj in objects if _has_private_files(obj)]
        await _check(client, private, layout, docker.OWNERS_FEATURE, _OWNERS, essential=_OWNERS)
        warnings = warnings or await _check(client, objects, layout, docker.LIFECYCLE_FEATURE, _LATER)
        warnings = warnings or await _check(client, objects, layout, docker.OWNERS_FEATURE, _OWNERS)
        return warnings or await _check_runtimes(client, objects)
    return ["you may not list the nodes, so it is not checked that they keep the files of a container that restarts"]


async def _require_tmpfs_owners(client: RestClient, objects: Sequence[JSONObject], layout: Layout) -> None:
    """Raise if a node would leave a tmpfs that has an owner or mode open to all users."""
    if not (users := [obj for obj in objects if docker.annotation(pod_template(obj) or obj, docker.TMPFS_OWNERS)]):
        return
    await _check(client, users, layout, docker.TMPFS_FEATURE, _TMPFS, essential=_TMPFS)
    for name, runtime in (await _other_runtimes(client)).items():
        raise DevError(
            f"nothing is deployed, as the node {name} runs {runtime}, which cannot set the owner or mode of the tmpfs "
            f"of {describe(users[0])}: restate that mount without them"
        )


def _has_private_files(obj: JSONObject) -> bool:
    """Whether ``FILE_OWNERS`` names a volume whose mode would shut its owner out, if the files stayed root's."""
    template = pod_template(obj) or obj
    if not (owned := {entry.partition("=")[0] for entry in docker.listed_names(template, docker.FILE_OWNERS)}):
        return False
    volumes = (volume for volume in template.get("spec", {}).get("volumes") or () if volume["name"] in owned)
    sources = (volume.get(kind) or {} for volume in volumes for kind in ("secret", "configMap", "projected"))
    return any(not source.get("defaultMode", stat.S_IROTH) & stat.S_IROTH for source in sources)


async def nodes_lend_ports(client: RestClient) -> bool:
    """Whether the nodes are known to lend the registry's port, which came with ``LIFECYCLE_FEATURE``."""
    return await nodes_have(client, docker.LIFECYCLE_FEATURE)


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


async def _check(
    client: RestClient,
    objects: Sequence[JSONObject],
    layout: Layout,
    feature: str,
    keys: Sequence[str],
    essential: Sequence[str] = _ESSENTIAL,
) -> list[str]:
    users = {key: describe(obj) for obj in objects for key in keys if docker.annotation(pod_template(obj) or obj, key)}
    nodes = (await client.list(NODES))["items"] if users else []
    if not (outdated := [node["metadata"]["name"] for node in nodes if _is_outdated(node, feature)]):
        return []
    cause = f"the node {', '.join(outdated)} runs an older Sextant, and ignores"
    down, up = to_type("down", layout=layout), to_type("up", "--detach", layout=layout)
    remedy = f"restart it with this version, by '{down}' and '{up}' on its machine"
    if key := next((key for key in essential if key in users), None):
        raise DevError(f"nothing is deployed, as {cause} {key}, which {users[key]} needs: {remedy}")
    return [f"{cause} {', '.join(users)}: {remedy}"]


def _is_outdated(node: JSONObject, feature: str) -> bool:
    status = node.get("status") or {}
    is_sextant = "+sextant." in (status.get("nodeInfo") or {}).get("kubeletVersion", "")
    is_ready = condition(node, "Ready", "True") is not None
    return is_sextant and is_ready and feature not in (status.get("declaredFeatures") or ())
