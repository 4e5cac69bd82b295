"""The container of ``run``: a pod made from the template of its service."""

import contextlib
import json
import os
from collections.abc import Sequence
from dataclasses import replace
from signal import Signals

from sextant._cluster.invocation import to_type
from sextant._cluster.settings import load_settings
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.projects import CREATION_SECONDS
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.stdio.channels import Stdio, converse
from sextant._shared.kube.kinds.projects import SOURCES_ANNOTATION, State, replica_of
from sextant._shared.kube.kinds.workloads.rollout import find_problem
from sextant._tools.compose.cluster.blocking import BlockingSession
from sextant._tools.compose.cluster.runtime import NoContainerError
from sextant._tools.compose.cluster.session import REMOVED_BY, Container, Session
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.requests import Run
from sextant._tools.compose.signals import forwarding
from sextant._tools.compose.workloads.executing import run_in, stream_fields
from sextant._tools.compose.workloads.one_offs import OneOff, one_off_pod
from sextant._tools.compose.workloads.written_sources import NotCopiedError
from sextant._tools.project.deploying.remote_claims import remote_claims
from sextant._tools.project.workloads.volumes import claims_of

_POLL_SECONDS = 0.02
_POLLS_PER_CHECK = 25
_SILENT_POLLS = 500
_IDLE = ("/.sextant/busybox", "sleep", "inf")


def run(cluster: BlockingSession, request: Run, workload: JSONObject) -> int:
    """Run a one-off of a service's live ``workload``, and return its exit code."""
    session = cluster.session
    call = cluster.call
    one_off = _describe(session, request)
    template = workload["spec"]["template"]
    has_copy = SOURCES_ANNOTATION + template["spec"]["containers"][0]["name"] in meta.annotations(template)
    if has_copy and one_off.command and one_off.is_attached:
        return call(_run_on_copy(session, request.service, workload, one_off))
    pod = call(_create(session, workload, one_off))
    is_kept = False
    try:
        status = call(_wait_for_start(session, pod))
        if status.get("reason") == "StartError":
            raise RefusalError(status["message"])
        is_kept = not (one_off.is_attached and one_off.is_removed)
        if not one_off.is_attached:
            print(status["id"])
            return exit_codes.OK
        with _forwarding_signals(cluster, status["id"]):
            return call(_relay(session, status["id"], one_off))
    finally:
        if not is_kept:
            call(session.delete_pod(pod))


async def _relay(session: Session, container_id: str, one_off: OneOff) -> int:
    """Copy input and output until the container ends, and return its exit code."""
    has_stdin = one_off.has_stdin
    has_terminal = bool(one_off.terminal)
    streams = stream_fields(has_stdin=has_stdin, has_terminal=has_terminal)
    stream = await session.runtime.stream("Attach", {"containerId": container_id, **streams})
    return await converse(stream, Stdio.own(passes_stdin=has_stdin), is_raw=has_terminal and has_stdin)


def _forwarding_signals(cluster: BlockingSession, container_id: str) -> contextlib.AbstractContextManager[None]:
    def send(number: Signals) -> None:
        with contextlib.suppress(NoContainerError):  # it has just ended
            cluster.call(cluster.session.runtime.signal(container_id, number.name))

    return forwarding(send, kills_at_third=True)


def _describe(session: Session, request: Run) -> OneOff:
    token = os.urandom(6).hex()
    process = request.process
    return OneOff(
        request.name or f"{session.name}-{request.service}-run-{token}",
        token,
        process.command,
        _entrypoint(session, request),
        process.env,
        process.user,
        process.workdir,
        _terminal_size() if process.has_terminal else "",
        is_attached=not process.is_detached,
        has_stdin=process.has_stdin,
        is_removed=request.is_removed,
        has_aliases=request.uses_aliases,
    )


def _entrypoint(session: Session, request: Run) -> Sequence[str] | None:
    """Return the entry point before a command, unless that is the image's. Without a Compose file there is none."""
    if request.entrypoint is not None or not request.process.command:
        return request.entrypoint
    own = session.definition.services[request.service].get("entrypoint") if session.definition else []
    return own if own is None or any(own) else []


async def _run_on_copy(session: Session, service: str, workload: JSONObject, one_off: OneOff) -> int:
    """Run a command on an image's copy of the folder. The container outlives it, so that what it writes can be had."""
    idle = replace(one_off, entrypoint=_IDLE, command=(), terminal="", is_removed=False)
    pod = await _create(session, workload, idle)
    is_kept = False
    try:
        if (status := await _wait_for_start(session, pod)).get("reason") == "StartError":
            raise RefusalError(status["message"])
        patience = Patience(session.client.clock, CREATION_SECONDS, _POLL_SECONDS)
        while (replica := replica_of(pod, one_off.name)).state is State.CREATED:
            await patience.sleep_or_raise(RefusalError(f"the node has not reported the start of {service} in time"))
            pod = await session.client.get(PODS, meta.name(pod), meta.namespace(pod))
        streams = stream_fields(has_stdin=one_off.has_stdin, has_terminal=bool(one_off.terminal))
        request = {"cmd": [*(one_off.entrypoint or ()), *one_off.command], **streams}
        return await run_in(session, Container(service, replica, 0), request, {}, must_copy_back=True)
    except NotCopiedError as error:
        is_kept = True
        raise RefusalError(f"{error}\n{_how_to_recover(pod)}") from error
    finally:
        if not is_kept:
            await session.delete_pod(pod)


def _how_to_recover(pod: JSONObject) -> str:
    sources = json.loads(meta.annotations(pod)[SOURCES_ANNOTATION + pod["spec"]["containers"][0]["name"]])
    place = meta.name(pod), "-n", meta.namespace(pod)
    pack = to_type("exec", *place, "--", _IDLE[0], "tar", "-cf", "-", "-C", sources["path"], ".")
    return f"its container is kept. To get them: {pack} >files.tar\nto remove it: {to_type('delete', 'pod', *place)}"


def _terminal_size() -> str:
    columns, rows = os.get_terminal_size(0) if os.isatty(0) else (80, 24)
    return f"{columns}x{rows}"


async def _create(session: Session, workload: JSONObject, one_off: OneOff) -> JSONObject:
    """Create the pod on this machine's first node, whose runtime passes its streams on."""
    client = session.client
    namespace = meta.namespace(workload)
    pod = one_off_pod(workload, one_off)
    if one_off.is_attached and one_off.is_removed:
        pod["metadata"]["annotations"][REMOVED_BY] = str(os.getpid())
    if (settings := load_settings(session.layout)) and (settings.advertise_address or settings.nodes > 1):
        if remote := await remote_claims(client, claims_of(pod), namespace, settings.effective_node_name):
            raise RefusalError(f"'run' needs this machine's first node, but the claim {min(remote)} is on another")
        pod["spec"]["nodeSelector"] = {"kubernetes.io/hostname": settings.effective_node_name}
    pod = await client.create(PODS, pod)
    session.output.event("Container", one_off.name, "Created")
    return pod


async def _wait_for_start(session: Session, pod: JSONObject) -> JSONObject:
    """Return the CRI status of the pod's container once it has started. The runtime knows that before the API does."""
    name = pod["spec"]["containers"][0]["name"]
    labels = {"io.kubernetes.pod.uid": meta.uid(pod), "io.kubernetes.container.name": name}
    polls = 0
    deadline = session.client.clock.monotonic() + CREATION_SECONDS
    while True:
        listed = await session.runtime.call("ListContainers", {"filter": {"labelSelector": labels}})
        for container in listed.get("containers") or ():
            if container["state"] != "CONTAINER_CREATED":
                return dict((await session.runtime.call("ContainerStatus", {"containerId": container["id"]}))["status"])
        polls += 1
        if polls % _POLLS_PER_CHECK == 0:
            live = await session.client.get(PODS, meta.name(pod), meta.namespace(pod))
            has_run = any(status.get("containerID") for status in live["status"].get("containerStatuses") or ())
            if (problem := find_problem(live, [live])).is_fatal and not has_run:
                raise RefusalError(f"{name} cannot start: {problem.text}")
            if session.client.clock.monotonic() > deadline:
                raise RefusalError(f"{name} has not started in time: {problem.text}")
            if polls == _SILENT_POLLS:
                session.output.warn(f"waiting for {name}: {problem.text}")
        await session.client.clock.sleep(_POLL_SECONDS)
