"""Finds storage that only pods can mount. The engine needs each volume as a folder of its own node."""

from sextant._cluster.settings import ClusterSettings, load_settings
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.node_affinity import volume_fits_node
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import NODES, PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES, STORAGECLASSES
from sextant._shared.kube.kinds.defaultclass import STORAGE_DEFAULTS, default_of
from sextant._shared.kube.kinds.project_names import PROJECT_LABEL
from sextant._tools.compose.cluster.removal import anonymous_claims
from sextant._tools.compose.cluster.session import Session
from sextant._tools.project.workloads.volumes import object_name

_LOCAL_PROVISIONER = "sextant.dev/local"


async def storage_obstacle(session: Session) -> str:
    """Say why containers could not mount the project's volumes, or return ""."""
    classes = (await session.client.list(STORAGECLASSES))["items"] or []
    foreign = {meta.name(one) for one in classes if one["provisioner"] != _LOCAL_PROVISIONER}
    default = default_of(classes, STORAGE_DEFAULTS)
    if default in foreign and _mounts_volumes(session):
        return f"new volumes get the StorageClass {default}, which makes no folders of this node"
    for claim in await _existing_claims(session):
        if volume := claim["spec"].get("volumeName"):
            is_elsewhere = await _is_elsewhere(session, volume)
        else:
            is_elsewhere = claim["spec"].get("storageClassName") in foreign
        if is_elsewhere:
            return f"the claim {meta.name(claim)} is no folder of this node"
    return ""


def _mounts_volumes(session: Session) -> bool:
    assert session.definition is not None
    services = session.definition.services.values()
    return any(mount["type"] == "volume" for service in services for mount in service.get("volumes", ()))


async def _existing_claims(session: Session) -> list[JSONObject]:
    """Return the claims that the project would mount. An external one may be in any namespace."""
    definition = session.definition
    assert definition is not None
    project, namespace = session.place if session.record else (session.new_name, "default")
    claims = (await session.client.list(PERSISTENTVOLUMECLAIMS))["items"] or ()
    near = {meta.name(one): one for one in claims if meta.namespace(one) == namespace}
    found = [near[name] for name in sorted(anonymous_claims(definition, definition.services, near))]
    for entry in definition.model.document.get("volumes", {}).values():
        name = object_name(entry["name"])
        if entry.get("external"):
            found += [near[name]] if name in near else [one for one in claims if meta.name(one) == name]
        elif name in near and meta.labels(near[name]).get(PROJECT_LABEL, project) == project:
            found.append(near[name])
    return found


async def _is_elsewhere(session: Session, volume_name: str) -> bool:
    volume = await find(session.client, PERSISTENTVOLUMES, volume_name, "")
    if volume is None:  # nothing can mount it, and the engine says so
        return False
    if not volume["spec"].keys() & {"local", "hostPath"}:
        return True
    node_name = (load_settings(session.layout) or ClusterSettings()).effective_node_name
    return not volume_fits_node(volume, await session.client.get(NODES, node_name))
