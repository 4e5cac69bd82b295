"""Graceful node shutdown: terminates all pods using only the runtime's state, without the agent or the API server.

Each pod terminates as on deletion: preStop hooks, stop signal, grace period, sidecars last. Records and logs are kept,
so the next start can report the exit status. Upstream counterparts: kubelet's ``nodeshutdown``, and its restoring of
specs from container annotations.
"""

import asyncio
import logging
import os
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Literal

import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.node.cri import (
    GRACE_SECONDS,
    POD_NAME,
    POD_NAMESPACE,
    POD_UID,
    PORTS,
    PRE_STOP,
    RUNTIME,
    SIDECAR,
    CRIClient,
    CRIError,
)
from sextant._systems.kubernetes.node.lifecycle.termination import PodTerminator
from sextant._systems.kubernetes.node.pod.spec import DEFAULT_GRACE_SECONDS
from sextant._systems.kubernetes.node.runtime_status import State

LONGEST_SECONDS = 120
"""The cap on a pod's grace period at shutdown."""

logger = logging.getLogger("sextant.node.shutdown")


async def end_pods(
    cri: CRIClient, clock: Clock, *, longest: int = LONGEST_SECONDS, tell: Callable[[str], None] = logger.info
) -> None:
    """Terminate all pods of the runtime concurrently, with grace periods capped at ``longest`` seconds.

    ``tell`` receives one line per problem. The runtime is first told to start nothing new while this process lives.
    Idempotent, and safe while an agent is running.

    Raises:
        CRIError: a pod could not be terminated. The others were.

    """
    try:
        await cri.call(RUNTIME, "BeginShutdown", {"pid": os.getpid()})
    except CRIError as error:
        if error.code != "UNIMPLEMENTED":  # it is beyond CRI; with another runtime only an agent could start anything
            raise
    pods = restored_pods(await cri.sandboxes(), await cri.containers(), longest)
    services = _ShutdownServices(cri, clock, tell)
    async with asyncio.TaskGroup() as group:
        endings = [group.create_task(_end(pod, services), name=f"end {pod['metadata']['name']}") for pod in pods]
    for ending in endings:
        if (error_of_pod := ending.result()) is not None:
            raise error_of_pod


@dataclass(frozen=True, slots=True)
class _ShutdownServices:
    """The dependencies of pod termination during node shutdown, when there is no API server to record Events."""

    cri: CRIClient
    clock: Clock
    tell: Callable[[str], None]

    def event(
        self,
        pod: Mapping[str, Any],
        kind: Literal["Normal", "Warning"],
        reason: str,
        message: str,
        container: Mapping[str, Any] | None = None,
    ) -> None:
        del container
        if kind == "Warning":
            self.tell(f"pod {pod['metadata']['namespace']}/{pod['metadata']['name']}: {reason}: {message}")


async def _end(pod: JSONObject, services: _ShutdownServices) -> CRIError | None:
    """Terminate a pod. A failure is returned, since raising it would cancel the termination of the others."""
    try:
        await PodTerminator(services, pod).end(await services.cri.observe(pod["metadata"]["uid"]))
    except CRIError as error:
        services.event(pod, "Warning", "FailedKillPod", str(error))
        return error
    return None


def restored_pods(sandboxes: Iterable[JSONObject], containers: Iterable[JSONObject], longest: int) -> list[JSONObject]:
    """Reconstruct enough of each pod to terminate it, from the runtime's labels and annotations. No I/O.

    Grace periods are capped at ``longest`` seconds.
    """
    pods = {uid: _skeleton(sandbox) for sandbox in sandboxes if (uid := (sandbox.get("labels") or {}).get(POD_UID))}
    for container in sorted(containers, key=_order):
        notes, pod = container.get("annotations") or {}, pods.get((container.get("labels") or {}).get(POD_UID) or "")
        if pod is None or container.get("state") != _RUNNING:
            continue
        grace = min(int(notes.get(GRACE_SECONDS) or DEFAULT_GRACE_SECONDS), longest)
        pod["spec"]["terminationGracePeriodSeconds"] = grace
        place = "initContainers" if SIDECAR in notes else "containers"
        pod["spec"][place].append(_container(container, notes))
    return list(pods.values())


_RUNNING = f"CONTAINER_{State.RUNNING.name}"


def _order(container: JSONObject) -> int:
    return int((container.get("annotations") or {}).get(SIDECAR) or 0)


def _skeleton(sandbox: JSONObject) -> JSONObject:
    labels = sandbox["labels"]
    metadata = {
        "uid": labels[POD_UID],
        "namespace": labels.get(POD_NAMESPACE) or "",
        "name": labels.get(POD_NAME) or "",
    }
    return {"metadata": metadata, "spec": {"containers": [], "initContainers": []}}


def _container(item: JSONObject, notes: Mapping[str, str]) -> JSONObject:
    described: JSONObject = {"name": item["metadata"]["name"], "ports": orjson.loads(notes.get(PORTS) or b"[]")}
    if SIDECAR in notes:
        described["restartPolicy"] = "Always"
    if PRE_STOP in notes:
        described["lifecycle"] = {"preStop": orjson.loads(notes[PRE_STOP])}
    return described
