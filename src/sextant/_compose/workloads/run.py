"""``run``. If the service is up to date and its dependencies run, its live pod template is all that is needed."""

import asyncio
import contextlib
import json
import os
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

from sextant._compose.context import assignments
from sextant._compose.errors import RefusalError
from sextant._compose.flags import wants_terminal
from sextant._compose.workloads.executing import run_in, stream_fields
from sextant._compose.workloads.one_offs import RUN_LABEL, OneOff, one_off_pod, publishing
from sextant._compose.workloads.runtime import NoContainerError
from sextant._compose.workloads.session import REMOVED_BY, Container, Session, ending_signals
from sextant._compose.workloads.up import handle_orphans, is_running
from sextant._compose.workloads.written_sources import NotCopiedError
from sextant._project.compose_file.syntax import split_command
from sextant._project.compose_file.variables import read_env_file
from sextant._project.deploying.remote_claims import remote_claims
from sextant._project.workloads.volumes import claims_of
from sextant.api._projects import FIELD_MANAGER, SOURCES_ANNOTATION, Health, ProjectService, State, replica_of
from sextant.api._workloads.rollout import find_problem
from sextant.apimachinery import meta
from sextant.client._projects import CREATION_SECONDS
from sextant.client._stdio.channels import Stdio, converse
from sextant.client.lookup import find
from sextant.client.resources import PODS, SERVICES
from sextant.client.rest import Selection
from sextant.cluster.invocation import to_type
from sextant.cluster.settings import load_settings
from sextant.foundation import exit_codes
from sextant.foundation._waiting import Patience
from sextant.foundation.jsonio import JSONObject

_POLL_SECONDS = 0.02
_POLLS_PER_CHECK = 25
_SILENT_POLLS = 500
_IDLE = ("/.sextant/busybox", "sleep", "inf")


async def run(session: Session, flags: SimpleNamespace) -> int:
    has_terminal = wants_terminal(flags)
    session.output.is_quiet |= flags.quiet
    session.output.shows_builds = not flags.quiet_build
    await session.open([flags.service], creates=True, runs=True)
    one_off = _describe(session, flags, has_terminal=has_terminal)
    services = {service.name: service for service in await session.all_services()}
    await handle_orphans(session, flags, list(services.values()))
    if flags.name and any(other.name == flags.name for other in await session.one_offs()):
        raise RefusalError(f'Conflict. The container name "/{flags.name}" is already in use')
    if await _is_prepared(session, flags, services):
        workload, addresses = services[flags.service].workload, list[JSONObject]()
    else:
        from sextant._compose.workloads.deploying import prepare_one_off

        workload, *addresses = await prepare_one_off(session, flags)
    template = workload["spec"]["template"]
    has_copy = SOURCES_ANNOTATION + template["spec"]["containers"][0]["name"] in meta.annotations(template)
    if has_copy and flags.command and not flags.detach:
        return await _run_on_copy(session, flags.service, workload, one_off)
    pod = await _create(session, workload, addresses, one_off)
    is_kept = False
    try:
        status = await _wait_for_start(session, pod)
        if status.get("reason") == "StartError":
            raise RefusalError(status["message"])
        is_kept = flags.detach or not flags.rm
        if flags.detach:
            print(status["id"])
            return exit_codes.OK
        return await _attach(session, status["id"], one_off)
    finally:
        if not is_kept:
            await session.delete_pod(pod)
        elif addresses and not flags.detach:
            await _release_ports(session, pod)


async def _run_on_copy(session: Session, service: str, workload: JSONObject, one_off: OneOff) -> int:
    """Run a command on an image's copy of the folder. The container outlives it, so that what it writes can be had."""
    idle = replace(one_off, entrypoint=_IDLE, command=(), terminal="", is_removed=False)
    pod = await _create(session, workload, [], idle)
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


def _describe(session: Session, flags: SimpleNamespace, *, has_terminal: bool) -> OneOff:
    token = os.urandom(6).hex()
    env: dict[str, str] = {}
    for file in flags.env_from_file:
        env |= read_env_file(Path(file), os.environ, set())
    return OneOff(
        flags.name or f"{session.name}-{flags.service}-run-{token}",
        token,
        flags.command,
        _entrypoint(session, flags),
        env | assignments(session, flags.env),
        flags.user or "",
        flags.workdir or "",
        _terminal_size() if has_terminal else "",
        is_attached=not flags.detach,
        has_stdin=flags.interactive,
        is_removed=flags.rm,
        has_aliases=flags.use_aliases,
    )


def _terminal_size() -> str:
    columns, rows = os.get_terminal_size(0) if os.isatty(0) else (80, 24)
    return f"{columns}x{rows}"


def _entrypoint(session: Session, flags: SimpleNamespace) -> list[str] | None:
    """Return the entry point, unless it is the service's. Without a Compose file, a command replaces it."""
    if flags.entrypoint is not None:
        try:
            return split_command(flags.entrypoint)[0]
        except ValueError as error:
            raise RefusalError(f"--entrypoint: {error}") from error
    own = session.definition.services[flags.service].get("entrypoint") if session.definition else []
    return [] if flags.command and own is not None and not any(own) else None


async def _is_prepared(session: Session, flags: SimpleNamespace, services: dict[str, ProjectService]) -> bool:
    definition, own = session.definition, services.get(flags.service)
    has_more = flags.build or flags.pull == "always" or flags.volume or flags.publish or flags.service_ports
    if has_more or not own:
        return False
    if not definition:
        if own.image.startswith("sextant.local/"):
            session.output.progress("note: this runs the deployed image; --build takes up the edits since then")
        return not flags.use_aliases
    needed = [] if flags.no_deps else definition.with_dependencies([flags.service])
    if not all(
        _meets(services.get(name), entry) for one in needed for name, entry in definition.dependencies(one).items()
    ):
        return False
    if not await session.is_up_to_date(own):
        return False
    for name in needed[1:]:
        session.report(services[name], "Running")
    return True


def _meets(service: ProjectService | None, dependency: JSONObject) -> bool:
    if not service or not is_running(service):
        return False
    is_healthy = all(replica.health is Health.HEALTHY for replica in service.replicas)
    return bool(
        dependency["condition"] == "service_started" or (dependency["condition"] == "service_healthy" and is_healthy)
    )


async def _create(session: Session, workload: JSONObject, addresses: list[JSONObject], one_off: OneOff) -> JSONObject:
    """Create the pod and its Services. A port that the stopped service still holds leads to the pod instead."""
    client, namespace = session.client, meta.namespace(workload)
    missing = [obj for obj in addresses if not await _is_in_effect(session, obj, namespace)]
    ports = [obj for obj in addresses if obj["spec"].get("type") == "LoadBalancer"]
    if held := [obj for obj in ports if obj not in missing]:
        services = [one for one in await session.all_services() if meta.name(one.workload) == meta.name(workload)]
        if any(replica.state is State.RUNNING for service in services for replica in service.replicas):
            raise RefusalError(
                f"Bind for 127.0.0.1:{held[0]['spec']['ports'][0]['port']} failed: port is already allocated"
            )
        one_off = replace(one_off, has_aliases=True)
    pod = one_off_pod(workload, one_off)
    if one_off.is_attached and one_off.is_removed:
        pod["metadata"]["annotations"][REMOVED_BY] = str(os.getpid())
    if (settings := load_settings(session.layout)) and (settings.advertise_address or settings.nodes > 1):
        if remote := await remote_claims(client, claims_of(pod), namespace, settings.effective_node_name):
            raise RefusalError(f"'run' needs this machine's first node, but the claim {min(remote)} is on another")
        pod["spec"]["nodeSelector"] = {"kubernetes.io/hostname": settings.effective_node_name}
    pod = await client.create(PODS, pod)
    session.output.event("Container", one_off.name, "Created")
    for obj in missing:
        if obj in ports:
            await client.create(SERVICES, publishing(obj, pod))
        elif one_off.has_aliases:
            await client.apply(SERVICES, obj, field_manager=FIELD_MANAGER)
    return pod


async def _is_in_effect(session: Session, address: JSONObject, namespace: str) -> bool:
    """Whether a Service exists, and has not released its port to another project."""
    live = await find(session.client, SERVICES, meta.name(address), namespace)
    return live is not None and live["spec"]["type"] == address["spec"].get("type", "ClusterIP")


async def _release_ports(session: Session, pod: JSONObject) -> None:
    selection = Selection(labels=f"{RUN_LABEL}={meta.name(pod)}")
    await session.client.delete_collection(SERVICES, meta.namespace(pod), selection=selection)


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


async def _attach(session: Session, container_id: str, one_off: OneOff) -> int:
    has_terminal, has_stdin = bool(one_off.terminal), one_off.has_stdin
    streams = stream_fields(has_stdin=has_stdin, has_terminal=has_terminal)
    socket = await session.runtime.stream("Attach", {"containerId": container_id, **streams})
    async with asyncio.TaskGroup() as group:
        forwarding = group.create_task(_forward_signals(session, container_id))
        code = await converse(socket, Stdio.own(passes_stdin=has_stdin), is_raw=has_terminal and has_stdin)
        forwarding.cancel()
    return code


async def _forward_signals(session: Session, container_id: str) -> None:
    """Pass on the signals that would end this command. The third kills, since a first process may ignore them."""
    received = asyncio.Queue[str]()
    for number in ending_signals():
        asyncio.get_running_loop().add_signal_handler(number, received.put_nowait, number.name)
    for is_last in (False, False, True):
        name = await received.get()
        with contextlib.suppress(NoContainerError):  # it has just ended
            await session.runtime.signal(container_id, "SIGKILL" if is_last else name)
