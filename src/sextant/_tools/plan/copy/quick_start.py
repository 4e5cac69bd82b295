"""Starts an ordinary replica in one step, without a pod worker and a runtime.

Nearly all new pods of a rehearsal start at once and then keep running. A pod worker takes several syncs and status
writes to find that out. Here the kubelet's own code checks the volumes and builds each container's configuration, and
the final status is computed directly. A pod that fails a check is left to a pod worker, which reports why and retries.
"""

from collections.abc import Mapping
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._systems.kubernetes.node.cri import CRIError
from sextant._systems.kubernetes.node.lifecycle.containers import ContainerStarter, StartError
from sextant._systems.kubernetes.node.lifecycle.images import PresentImage
from sextant._systems.kubernetes.node.lifecycle.shared import PodServices
from sextant._systems.kubernetes.node.pod.actions import Start
from sextant._systems.kubernetes.node.pod.containerstatus import StatusInputs
from sextant._systems.kubernetes.node.pod.criconfig import kernel_hostname
from sextant._systems.kubernetes.node.pod.dns import dns_problems
from sextant._systems.kubernetes.node.pod.ignored import ignored_fields
from sextant._systems.kubernetes.node.pod.spec import app_containers, init_containers, is_mirror, is_sidecar
from sextant._systems.kubernetes.node.pod.status import pod_status
from sextant._systems.kubernetes.node.runtime_status import Container, RuntimePodStatus, Sandbox, State
from sextant._systems.kubernetes.node.volumes.claims import claim_name
from sextant._systems.kubernetes.node.volumes.sources import VolumeSourceError
from sextant._tools.simulation.runtime import simulated_image

_REPLICATING_KINDS = frozenset({"ReplicaSet", "DaemonSet", "StatefulSet", "ReplicationController"})


def is_ordinary(pod: JSONObject) -> bool:
    """Whether the pod is a new replica that needs no kubelet once it runs.

    Sextant's annotations can make a container exit or wait, and a kubelet keeps track of who uses a claim.
    """
    owner = meta.controller_of(pod)
    spec = pod["spec"]
    if owner is None or owner["kind"] not in _REPLICATING_KINDS or spec.get("restartPolicy") != "Always":
        return False
    if pod["status"].get("startTime") or spec.get("activeDeadlineSeconds") or spec.get("ephemeralContainers"):
        return False
    if is_mirror(pod) or any("sextant.dev/" in key for key in meta.annotations(pod)):
        return False
    return not any(claim_name(volume, pod) for volume in spec.get("volumes") or ())


async def running_status(pod: JSONObject, services: PodServices, addresses: tuple[str, ...]) -> JSONObject | None:
    """Return the status of an ordinary pod that has started with these IP addresses, or None if it has any trouble."""
    if any(ignored_fields(pod)) or any(dns_problems(pod, services.dns)):
        return None
    if pod["spec"].get("hostNetwork"):
        addresses = (services.host_ip, *services.other_host_ips)
    now = services.clock.now()
    sandbox = Sandbox(meta.uid(pod), attempt=0, is_ready=True, created_at=now, addresses=addresses)
    try:
        await _check_start(pod, services, RuntimePodStatus((sandbox,)))
    except CRIError, StartError, VolumeSourceError:
        return None
    finally:
        services.forget(meta.uid(pod))
    runs: dict[str, tuple[Container, ...]] = {}
    for container in init_containers(pod):
        runs[container["name"]] = (_run(container, sandbox, has_completed=not is_sidecar(container)),)
    for container in app_containers(pod):
        runs[container["name"]] = (_run(container, sandbox, has_completed=False),)
    inputs = StatusInputs(
        RuntimePodStatus((sandbox,), runs),
        host_ip=services.host_ip,
        other_host_ips=services.other_host_ips,
        pod_ips=addresses,
        runtime_name=services.runtime_name,
    )
    return pod_status(pod, inputs, now)


async def _check_start(pod: JSONObject, services: PodServices, observed: RuntimePodStatus) -> None:
    """Raise what a pod worker would meet before it asks the runtime for the sandbox and the containers."""
    kernel_hostname(pod, services.dns.domain)
    volumes = await services.make_volumes(pod)
    starter = _CheckingStarter(services, wake=lambda: None)
    for container in (*init_containers(pod), *app_containers(pod)):
        await starter.check(pod, container, volumes, observed)


class _CheckingStarter(ContainerStarter):
    async def check(
        self, pod: JSONObject, container: JSONObject, volumes: Mapping[str, Path], observed: RuntimePodStatus
    ) -> None:
        image = PresentImage(simulated_image(container["image"]), "")
        await self._config(pod, container, Start(container["name"], attempt=0), image, volumes, observed, {})


def _run(container: JSONObject, sandbox: Sandbox, *, has_completed: bool) -> Container:
    return Container(
        id=f"{sandbox.id}-{container['name']}",
        name=container["name"],
        attempt=0,
        state=State.EXITED if has_completed else State.RUNNING,
        sandbox_id=sandbox.id,
        reason="Completed" if has_completed else "",
        started_at=sandbox.created_at,
        finished_at=sandbox.created_at if has_completed else 0.0,
        image=container["image"],
        image_id=container["image"],
    )
