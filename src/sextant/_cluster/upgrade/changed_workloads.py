"""Names the workloads and volumes that releases up to 0.5.0 ran in a way that this one does not."""

import asyncio
import os

from sextant._cluster.capture.disks import volume_places
from sextant._cluster.layout import Layout
from sextant._cluster.rootless.limits import expected_controllers, node_controllers
from sextant._shared.foundation.files.inventory import InventoryError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import DEPLOYMENTS, PODS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.projects import SERVICE_ANNOTATION
from sextant._systems.kubernetes.node.volumes.privacy import require_private_link

_MOST_NAMES = 10


async def open_volumes(_client: RestClient, layout: Layout) -> list[str]:
    """Return a sentence for each volume that is a link to a place that other users can reach."""
    sentences = []
    for place in await asyncio.to_thread(volume_places, layout):
        try:
            if place.parent.name == "volumes":
                require_private_link(place)
        except InventoryError as error:
            sentences.append(f"new pods will not start on one volume: {error}")
    return sentences


async def unenforced_limits(client: RestClient, layout: Layout) -> list[str]:
    """Name the pods of a rootless node whose memory limits have no effect yet, and will have."""
    if os.geteuid() == 0 or "memory" not in await asyncio.to_thread(_gained_controllers, layout):
        return []
    pods = (await client.list(PODS, ""))["items"]
    names = [meta.key_of(pod) for pod in pods if any(map(_has_memory_limit, pod["spec"]["containers"]))]
    effect = "a container that exceeds its limit is then killed"
    return (
        [f"the memory limits of {_listed(names)} will hold after the next 'down' and 'up': {effect}"] if names else []
    )


def _gained_controllers(layout: Layout) -> frozenset[str]:
    return expected_controllers() - node_controllers(layout)


def _has_memory_limit(container: JSONObject) -> bool:
    return "memory" in ((container.get("resources") or {}).get("limits") or {})


async def unfiltered_services(client: RestClient) -> list[str]:
    """Name the Compose services under ``dev`` that are yet to get a seccomp filter, and so new containers."""
    workloads = (await client.list(DEPLOYMENTS, ""))["items"]
    services = [one for one in workloads if SERVICE_ANNOTATION in meta.annotations(one)]
    names = [meta.key_of(one) for one in services if _awaits_filter(one["spec"]["template"]["spec"])]
    remedy = "copy out what their containers keep outside volumes"
    return [f"the next 'dev' will recreate {_listed(names)}, with a seccomp filter: {remedy}"] if names else []


def _awaits_filter(pod: JSONObject) -> bool:
    if pod.get("schedulerName", "default-scheduler") != "default-scheduler":  # it only describes containers
        return False
    contexts = [one.get("securityContext") or {} for one in (pod, *pod["containers"])]
    return not any(context.get("seccompProfile") or context.get("privileged") for context in contexts)


def _listed(names: list[str]) -> str:
    others = len(names) - _MOST_NAMES
    return ", ".join(names[:_MOST_NAMES]) + (f" and {others} more" if others > 0 else "")
