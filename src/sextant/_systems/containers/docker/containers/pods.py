"""The pods in which containers run: one for each start."""

import secrets
from dataclasses import replace
from typing import NoReturn

from sextant._shared.cri.annotations import DOCKER_SOCKET, NEEDS_HOOKS
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.cgroups import Limits
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.names import random_suffix
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.resources import EVENTS, PODS
from sextant._shared.kube.client.rest import DeleteOptions, Selection
from sextant._shared.kube.client.retries import retrying
from sextant._shared.kube.kinds.containers import CONTAINER_LABEL, SCHEDULER, STATE_ANNOTATION, is_engine_pod
from sextant._shared.kube.kinds.projects import HOME_LABEL, PROJECT_LABEL
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.containers.names import dns_label
from sextant._systems.containers.docker.containers.parts import Parts
from sextant._systems.containers.docker.containers.states import encode_state
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import ConflictError, DockerError
from sextant._systems.containers.docker.model.pod import pod_template
from sextant._systems.containers.docker.objects import NAMESPACE, create_object
from sextant._systems.containers.runtime.pods.state import Sandbox

_RANDOM = secrets.SystemRandom()
_NAME_LABEL = "app.kubernetes.io/name"
_CORE_EVENTS = replace(EVENTS, group="")
_FATAL_WARNINGS = ("FailedMount", "FailedCreatePodSandBox")


class DeletedNamespaceError(ConflictError):
    """A project's container can have no pod."""

    def __init__(self, namespace: str) -> None:
        super().__init__(f"the project's namespace {namespace} has been deleted: 'sextant compose up' makes it again")


def new_pod(container: Container, parts: Parts, node: str) -> JSONObject:
    """Return the pod of a run on ``node``, or without one a placeholder, whose image may be missing."""
    labels = {_NAME_LABEL: dns_label(container.name), "sidecar.istio.io/inject": "false"}
    annotations = {}
    if extension := container.extension:
        labels |= extension.pod_labels | {PROJECT_LABEL: extension.project, HOME_LABEL: extension.namespace}
        annotations = dict(extension.pod_annotations)
        if extension.socket_views:
            annotations[DOCKER_SOCKET] = ",".join(extension.socket_views)
    name = dns_label(labels[_NAME_LABEL])
    image = container.config["Image"]
    if node or parts.images.find(container.image_id):
        image = parts.images.pod_reference(container)
    pod = pod_template(container.config, container.host_config, name=name, image=image)
    pod["metadata"] |= {
        "name": f"{name}-{random_suffix(_RANDOM)}-{random_suffix(_RANDOM)}",  # dashboards group pods by this form
        "namespace": container.namespace,
        "labels": labels | {CONTAINER_LABEL: container.id[:12]},
    }
    pod["metadata"]["annotations"] |= annotations | {STATE_ANNOTATION: encode_state(container, parts.networks)}
    pod["spec"] |= {
        "nodeName": node,
        "schedulerName": SCHEDULER,
        "restartPolicy": "Never",
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "tolerations": [{"operator": "Exists"}],
    }
    pod["spec"]["containers"][0]["imagePullPolicy"] = "Never"
    parts.volumes.add_to_pod(container, pod)
    parts.networks.add_to_pod(container, pod)
    return pod


async def create(daemon: Daemon, pod: JSONObject) -> JSONObject:
    namespace = meta.namespace(pod)
    if namespace == NAMESPACE:
        return await create_object(daemon.client, PODS, pod)
    with suppress_status(404):
        return await daemon.client.create(PODS, pod, namespace)
    raise DeletedNamespaceError(namespace)


async def report_refusal(daemon: Daemon, container: Container, pod: JSONObject, message: str) -> None:
    """Record in an event that the API server refuses a container's pods, since no pod can show that."""
    name, namespace = pod["spec"]["containers"][0]["name"], container.namespace
    kind = "Service" if container.extension else "Pod"
    event = {
        "metadata": {
            "name": _refusal_name(container),
            "labels": {CONTAINER_LABEL: container.id[:12]},
            "annotations": {STATE_ANNOTATION: meta.annotations(pod)[STATE_ANNOTATION]},
        },
        "involvedObject": {"apiVersion": "v1", "kind": kind, "namespace": namespace, "name": name},
        "type": "Warning",
        "reason": "FailedCreate",
        "message": message,
        "source": {"component": SCHEDULER},
        "lastTimestamp": meta.rfc3339(daemon.clock.now()),
    }
    await withdraw_refusal(daemon, container)
    await daemon.client.create(_CORE_EVENTS, event, namespace)


async def withdraw_refusal(daemon: Daemon, container: Container) -> None:
    with suppress_status(404):
        await daemon.client.delete(_CORE_EVENTS, _refusal_name(container), container.namespace)


def _refusal_name(container: Container) -> str:
    return f"container-{container.id[:12]}.refused"


def weigh(daemon: Daemon, sandbox: Sandbox, shares: int) -> None:
    """Give ``CpuShares`` to the pod's cgroup, which competes with the others. The container is alone within it."""
    if shares:
        daemon.context.cgroups.set_limits(sandbox.cgroup_parent, Limits(cpu_shares=shares))


def delete_later(daemon: Daemon, namespace: str, name: str) -> None:
    """Delete a pod in which nothing runs. If the engine ends first, its next start does so."""

    async def request() -> None:
        with suppress_status(404):
            await daemon.client.delete(PODS, name, namespace, options=DeleteOptions(grace_seconds=0))

    if name:
        daemon.spawn(retrying(f"deleting the pod {name}", request, daemon.clock), "delete a pod")


async def remove_strays(daemon: Daemon, containers: list[Container]) -> None:
    """End the engine's pods that no container has, as after a crash, or that lack their sandbox, as after a restore."""
    recorded = {(one.namespace, name) for one in containers for name in (one.pod, one.failed_pod)}
    kept = set()
    for sandbox in list(daemon.metadata.state.sandboxes.values()):
        key = (sandbox.metadata.get("namespace", ""), sandbox.metadata["name"])
        if key in recorded:
            kept.add(key)
        elif NEEDS_HOOKS in (sandbox.config.get("annotations") or ()):
            await daemon.pods.sandboxes.stop(sandbox)
    async for page in daemon.client.list_pages(PODS, selection=Selection(labels=CONTAINER_LABEL)):
        for pod in filter(is_engine_pod, page["items"]):
            key = (meta.namespace(pod), meta.name(pod))
            if key in recorded and not pod["spec"].get("nodeName"):
                kept.add(key)
            elif key not in kept:
                delete_later(daemon, *key)
    for container in containers:
        if (container.namespace, container.pod) not in kept:
            container.pod = ""


async def raise_refusal(daemon: Daemon, namespace: str, name: str) -> NoReturn:
    """Wait until the node agent refuses a pod, of which the runtime learns nothing. A usual start ends sooner."""
    backoff = Backoff(0.5, 4.0)
    while True:
        await daemon.clock.sleep(backoff.next())
        refusal = await retrying(f"reading the pod {name}", lambda: _refusal(daemon, namespace, name), daemon.clock)
        if refusal:
            raise DockerError(f"the node does not run the container's pod: {refusal}")


async def _refusal(daemon: Daemon, namespace: str, name: str) -> str:
    pod = None
    with suppress_status(404):
        pod = await daemon.client.get(PODS, name, namespace)
    if pod is None or "deletionTimestamp" in pod["metadata"]:
        return "it was deleted"
    status = pod.get("status") or {}
    if status.get("phase") == "Failed":
        return str(status.get("message") or "it has failed")
    for container in status.get("containerStatuses") or ():
        if message := container["state"].get("waiting", {}).get("message"):
            return str(message)
    selection = Selection(fields=f"involvedObject.name={name},type=Warning")
    warnings = await daemon.client.list(_CORE_EVENTS, namespace, selection=selection)
    return next((event["message"] for event in warnings["items"] if event["reason"] in _FATAL_WARNINGS), "")
