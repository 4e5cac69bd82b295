"""Waits for the pulled Compose services that no probe covers, such as a database without ``ports``, to listen."""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.steps import Progress
from sextant._tools.diagnosis.sockets import application_sockets
from sextant._tools.project.builds.release import Release
from sextant._tools.project.deploying.listening import OTHER_PROTOCOLS
from sextant._tools.project.deploying.ports import reachable_ports
from sextant._tools.project.deploying.rollout import Rollout
from sextant._tools.project.manifests import workloads
from sextant._tools.project.workloads.completion import runs_the_images_server

_POLL_SECONDS = 0.5
_SERVER_SECONDS = 90.0
"""How long after its start an image's own server may take to listen. A database first creates its files."""
_DOUBTFUL_SECONDS = 15.0
"""The same for a container that runs another command or listens on other ports, and so may never listen."""


@dataclass(frozen=True, slots=True)
class _Backing:
    """A workload that is expected to listen on one of ``ports``."""

    workload: JSONObject
    ports: list[int]
    is_server: bool

    @property
    def name(self) -> str:
        return str(self.workload["metadata"]["name"])

    @property
    def port_names(self) -> str:
        return " or ".join(map(str, self.ports))


async def wait_for_backing_services(
    release: Release, rollout: Rollout, clock: Clock, progress: Progress, *, seconds: float, node: str = ""
) -> list[str]:
    """Wait up to ``seconds`` until each such service listens on a port that its image exposes. Return the warnings.

    One that does not listen is no failure, as it is none in Compose. With ``node``, only that node's pods can be seen.
    """
    deadline = clock.monotonic() + min(seconds, _SERVER_SECONDS)
    warnings = []
    for service in _backing_services(release):
        is_announced = False
        while (remaining := await _remaining_seconds(service, rollout, clock, node)) is not None:
            if remaining <= 0 or clock.monotonic() >= deadline:
                if service.is_server:
                    warnings.append(f"{service.name} does not listen on port {service.port_names}: not waiting for it")
                break
            if not is_announced:
                limit = min(remaining, deadline - clock.monotonic())
                progress(f"waiting up to {limit:.0f} s for {service.name} to listen on port {service.port_names}")
                is_announced = True
            await clock.sleep(_POLL_SECONDS)
    return warnings


def _backing_services(release: Release) -> Iterator[_Backing]:
    compose = release.project.contents.compose
    written = release.project.manifest_names
    for name, obj in {workloads.describe(change.obj): change.obj for change in release.applied}.items():
        deferred = compose.deferred.get(obj["metadata"]["name"])
        if obj["kind"] != "Deployment" or not deferred or deferred.source or name in (*written, *release.failures):
            continue
        container = workloads.containers_of(obj)[0]
        config = release.pulled_configs.get(deferred.image, {})
        entries = (entry.partition("/") for entry in config.get("ExposedPorts") or ())
        exposed = sorted(int(port) for port, _, protocol in entries if port.isdecimal() and protocol in ("", "tcp"))
        if exposed and "readinessProbe" not in container:
            # RabbitMQ opens its port mapper's port long before its clients'.
            ports = [port for port in exposed if port in OTHER_PROTOCOLS] or exposed
            yield _Backing(obj, ports, runs_the_images_server(container, config))


async def _remaining_seconds(service: _Backing, rollout: Rollout, clock: Clock, node: str) -> float | None:
    """Return how much longer the service is worth waiting for; None if it listens, has ended or cannot be seen.

    The time counts from its container's start, so that a later deployment does not wait for the same one again.
    """
    for pod in await rollout.pods_of(service.workload):
        statuses = (pod.get("status") or {}).get("containerStatuses") or [{}]
        running = (statuses[0].get("state") or {}).get("running")
        if not running or node not in ("", pod["spec"].get("nodeName")):
            continue
        # The entrypoints of databases first run a temporary server, on loopback or a Unix socket.
        listening = reachable_ports(await application_sockets(pod))
        if set(listening).isdisjoint(service.ports):
            limit = _SERVER_SECONDS if service.is_server and not listening else _DOUBTFUL_SECONDS
            return datetime.fromisoformat(running["startedAt"]).timestamp() + limit - clock.now()
    return None
