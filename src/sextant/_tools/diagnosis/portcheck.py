"""Tests whether a pod listens on a port, by connecting through the API server."""

import re
from typing import Literal

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import TransportError, UpgradeRefusedError
from sextant._tools.diagnosis.calls import command_line, environment, failing_callers, mounted_files
from sextant._tools.diagnosis.deadlines import SHORT_SECONDS
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.listening import listeners
from sextant._tools.diagnosis.pods import (
    containers,
    is_on_lost_node,
    is_ready,
    phase,
    port_number,
    sample_containers,
)
from sextant._tools.diagnosis.services import backend_samples, backends, target_port
from sextant._tools.diagnosis.snapshot import PortState, Snapshot

_REFUSAL_SECONDS = 1.0
_ERROR_CHANNEL = 1
_REFUSALS_OF_OPTIONS = (401, 403, 404, 405, 501)
_LOOPBACK = r"(?:127\.0\.0\.1|localhost|\[::1\])"


def ports_to_check(snapshot: Snapshot) -> list[tuple[JSONObject, int]]:
    """Return the TCP ports that failing readiness probes and Services point to, on one pod of each workload."""
    wanted: list[tuple[JSONObject, int | None]] = []
    for container, _ in snapshot.derived(sample_containers):
        pod = container.pod
        for probe in map(container.probe, ("readiness", "liveness", "startup")):
            action = probe.get("httpGet") or probe.get("tcpSocket")
            if action and container.running and not container.status.get("ready"):
                wanted.append((pod, port_number(pod, action["port"])))
                wanted += [(pod, port) for port in container.ports]
    for service in snapshot.all("Service"):
        ports = [port for port in service["spec"].get("ports") or () if port.get("protocol", "TCP") == "TCP"]
        wanted += [(pod, target_port(pod, port)) for pod in backend_samples(snapshot, service) for port in ports]
    distinct = {(meta.key_of(pod), port): (pod, port) for pod, port in wanted if port and phase(pod) == "Running"}
    own = ((pod, port) for pod, port in distinct.values() if snapshot.namespace in ("", meta.namespace(pod)))
    return [(pod, port) for pod, port in own if not is_on_lost_node(snapshot, pod)]


async def check_port(
    client: RestClient, snapshot: Snapshot, pod: JSONObject, port: int, seconds: float = SHORT_SECONDS
) -> PortState | None:
    """Return the port's state, or None if it cannot be told.

    A port in the pod's socket table needs no connection. Otherwise port forwarding connects to the pod's loopback
    address and sends nothing. The pod proxy cannot connect without sending, which servers log, so the pod's own address
    is tried only after a refusal, if the pod is unready or its clients fail, or if it seems to bind to loopback.
    """
    if snapshot.sockets.get(ObjectRef.of(pod)):
        bound = listeners(snapshot, pod)
        if port in (*bound.reachable, *bound.loopback):
            return "open" if port in bound.reachable else "loopback"
    try:
        if await _is_refused_inside(client, pod, port, seconds):
            return "closed" if await _is_refused_outside(client, pod, port) else None
        is_failing = not is_ready(pod) or ObjectRef.of(pod) in snapshot.derived(_failing_servers)
        if (is_failing or _may_bind_loopback(snapshot, pod, port)) and await _is_refused_outside(client, pod, port):
            return "closed" if await _is_refused_inside(client, pod, port, seconds) else "loopback"
    except UpgradeRefusedError as error:
        if error.response.status in (400, 404):  # the pod has ended or lost its sandbox since it was listed
            return None
        raise
    return "open"


def _may_bind_loopback(snapshot: Snapshot, pod: JSONObject, port: int) -> bool:
    """Whether the pod names loopback with this very port, or as a bare address in its settings."""
    settings = [text for _, text in mounted_files(snapshot, pod)]
    for container in containers(pod):
        settings += [command_line(container), *environment(snapshot, container).values()]
    lines = (line for tail in snapshot.logs_of(pod) for line in tail.lines)
    with_port = re.compile(rf"{_LOOPBACK}:{port}\b")
    bare = re.compile(rf"(?<!//){_LOOPBACK}(?!:\d)")
    return any(map(with_port.search, (*settings, *lines))) or any(map(bare.search, settings))


def _failing_servers(snapshot: Snapshot) -> set[ObjectRef]:
    services = filter(None, map(snapshot.find, snapshot.derived(failing_callers)))
    return {ObjectRef.of(pod) for service in services for pod in backends(snapshot, service)}


async def _is_refused_inside(client: RestClient, pod: JSONObject, port: int, seconds: float) -> bool:
    path = PODS.path(meta.namespace(pod), meta.name(pod), "portforward")
    async with timeout(client.clock, seconds):
        socket = await client.websocket(path, [("ports", str(port))], subprotocols=["v4.channel.k8s.io"])
    try:
        async with timeout(client.clock, _REFUSAL_SECONDS):
            while (message := await socket.receive()) is not None:
                if (
                    isinstance(message, bytes)
                    and message[:1] == bytes([_ERROR_CHANNEL])
                    and b"refused" in message.lower()
                ):
                    return True
    except TimeoutError:  # the protocol reports only failure, so silence means that the connection stands
        return False
    finally:
        await socket.close()
    return False


async def _is_refused_outside(client: RestClient, pod: JSONObject, port: int) -> bool:
    return await _try_https(client, pod, port) == "refused"


async def serves_tls(client: RestClient, pod: JSONObject, port: int) -> bool:
    return await _try_https(client, pod, port) == "answered"


async def _try_https(client: RestClient, pod: JSONObject, port: int) -> Literal["answered", "refused", "unknown"]:
    path = f"{PODS.path(meta.namespace(pod))}/https:{meta.name(pod)}:{port}/proxy/"
    try:
        await client.request("OPTIONS", path, accept="*/*", timeout_seconds=3)
    except StatusError as error:
        if error.code == 403 and "pods/proxy" in str(error):
            raise
        if re.search(r"(?i)connection refused|connect call failed", str(error)):
            return "refused"
        is_the_pods = error.code in _REFUSALS_OF_OPTIONS and meta.name(pod) not in str(error)
        return "answered" if is_the_pods else "unknown"
    except TransportError, TimeoutError:  # a server that does not speak TLS may never answer
        return "unknown"
    return "answered"
