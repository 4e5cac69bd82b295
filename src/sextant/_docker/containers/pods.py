"""The pods in which containers run: one for each start."""

import secrets
from dataclasses import replace
from typing import NoReturn

from sextant._docker.container import Container
from sextant._docker.containers.names import dns_label
from sextant._docker.containers.parts import Parts
from sextant._docker.daemon import Daemon
from sextant._docker.errors import DockerError
from sextant._docker.model.pod import pod_template
from sextant._docker.objects import NAMESPACE, create_object
from sextant.apimachinery.status import suppress_status
from sextant.client.resources import EVENTS, PODS
from sextant.client.rest import DeleteOptions, Selection
from sextant.client.retries import retrying
from sextant.foundation.backoff import Backoff
from sextant.foundation.jsonio import JSONObject
from sextant.runtime.pods._hooks import NEEDS_HOOKS

CONTAINER_LABEL = "sextant.dev/docker-container"
"""Its value is the container's short ID."""
_RETRY_SECONDS = 20
_CORE_EVENTS = replace(EVENTS, group="")
_FATAL_WARNINGS = ("FailedMount", "FailedCreatePodSandBox")


def new_pod(container: Container, parts: Parts) -> JSONObject:
    name = dns_label(container.name)
    pod = pod_template(container.config, container.host_config, name=name, image=parts.images.pod_reference(container))
    pod["metadata"] |= {
        "name": f"{name}-{secrets.token_hex(5)}",
        "namespace": NAMESPACE,
        "labels": {CONTAINER_LABEL: container.id[:12], "app.kubernetes.io/name": name},
    }
    pod["metadata"]["annotations"][NEEDS_HOOKS] = "'docker start'"
    pod["spec"] |= {
        "nodeName": parts.daemon.node.name,
        "restartPolicy": "Never",
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "tolerations": [{"operator": "Exists"}],
    }
    pod["spec"]["containers"][0]["imagePullPolicy"] = "Never"
    parts.volumes.add_to_pod(container, pod)
    parts.networks.add_to_pod(container, pod)
    return pod


async def create(daemon: Daemon, pod: JSONObject) -> None:
    async def request() -> None:
        with suppress_status(409):  # the reply to an earlier attempt was lost
            await create_object(daemon.client, PODS, pod)

    await retrying("creating a container's pod", request, daemon.clock, _RETRY_SECONDS)


def delete_later(daemon: Daemon, name: str) -> None:
    """Delete a pod in which nothing runs. If the engine ends first, its next start does so."""

    async def request() -> None:
        with suppress_status(404):
            await daemon.client.delete(PODS, name, NAMESPACE, options=DeleteOptions(grace_seconds=0))

    if name:
        daemon.spawn(retrying(f"deleting the pod {name}", request, daemon.clock), "delete a pod")


async def remove_strays(daemon: Daemon, recorded: set[str]) -> None:
    """End the engine's pods that are not ``recorded``, as after a crash, or have no sandbox, as after a restore."""
    kept = set()
    for sandbox in list(daemon.metadata.state.sandboxes.values()):
        is_own = sandbox.metadata.get("namespace") == NAMESPACE and CONTAINER_LABEL in sandbox.config.get("labels", ())
        if is_own and sandbox.metadata["name"] in recorded:
            kept.add(sandbox.metadata["name"])
        elif is_own:
            await daemon.pods.sandboxes.stop(sandbox)
    async for page in daemon.client.list_pages(PODS, NAMESPACE, selection=Selection(labels=CONTAINER_LABEL)):
        for name in {pod["metadata"]["name"] for pod in page["items"]} - kept:
            delete_later(daemon, name)


async def raise_refusal(daemon: Daemon, name: str) -> NoReturn:
    """Wait until the node agent refuses a pod, of which the runtime learns nothing. A usual start ends sooner."""
    backoff = Backoff(0.5, 4.0)
    while True:
        await daemon.clock.sleep(backoff.next())
        if refusal := await retrying(f"reading the pod {name}", lambda: _refusal(daemon, name), daemon.clock):
            raise DockerError(f"the node does not run the container's pod: {refusal}")


async def _refusal(daemon: Daemon, name: str) -> str:
    pod = None
    with suppress_status(404):
        pod = await daemon.client.get(PODS, name, NAMESPACE)
    if pod is None or "deletionTimestamp" in pod["metadata"]:
        return "it was deleted"
    status = pod.get("status") or {}
    if status.get("phase") == "Failed":
        return str(status.get("message") or "it has failed")
    for container in status.get("containerStatuses") or ():
        if message := container["state"].get("waiting", {}).get("message"):
            return str(message)
    selection = Selection(fields=f"involvedObject.name={name},type=Warning")
    warnings = await daemon.client.list(_CORE_EVENTS, NAMESPACE, selection=selection)
    return next((event["message"] for event in warnings["items"] if event["reason"] in _FATAL_WARNINGS), "")
