"""A service listens only on loopback, on another port than it publishes, or not at all."""

import re
from collections.abc import Iterator
from dataclasses import replace

from sextant._diagnosis.calls import called_services
from sextant._diagnosis.compose.attempts import attempts_by_server
from sextant._diagnosis.compose.failures import is_initializing, log_lines
from sextant._diagnosis.compose.project import Service, projects, services
from sextant._diagnosis.findings import Finding
from sextant._diagnosis.listening import port_mismatch
from sextant._diagnosis.pods import failed_exit, log_of, quote_log
from sextant._diagnosis.snapshot import Snapshot
from sextant._diagnosis.suspicions import data_folder
from sextant._diagnosis.wording import listing, span_of_time
from sextant.api.pod_ports import TOOL_PORTS

_SETTLING_SECONDS = 10
_SLOW_START_SECONDS = 90
PEER_PORTS = frozenset({4369, 7000, 9093, 9300, 25672})
"""What RabbitMQ, Cassandra, Kafka and Elasticsearch open for their own kind, long before the clients' port."""
_IDLE = re.compile(r"\bsleep (inf|\d{3})|tail -[fF] /dev/null|^(/bin/)?(ba)?sh$")


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for service in services(snapshot):
        is_steady = service.container.running and not failed_exit(snapshot, service.container)
        if is_steady and (finding := _loopback(service) or _closed(service)):
            yield finding


def notes(snapshot: Snapshot) -> Iterator[Finding]:
    for own in snapshot.derived(projects).values():
        is_closed = not any(service.ports for service in own)
        for service in own:
            if (
                is_closed
                and service.sockets
                and (ports := service.listening.reachable)
                and not data_folder(service.container)
                and not any(service in other.dependencies for other in own)
            ):
                cause = f"it listens on port {listing(ports)}, but without ports only other services reach it"
                yield service.finding(cause, f"Add ports in {service.file}.", severity="info")
            if hidden := [port.target for port in service.ports if port.target in service.listening.loopback]:
                cause = f"its published port {listing(hidden)} is open on 127.0.0.1 only"
                yield service.finding(cause, "Make it listen on 0.0.0.0.", severity="info")


def has_open_port(service: Service) -> bool:
    return bool(service.pods) and any(_state(service, port.target) == "open" for port in service.ports)


def _unserved_targets(service: Service) -> list[int | str]:
    """Return the ports that it publishes or is probed at, unless one works: the others are often for tests or tools."""
    probed = ((service.container.spec.get("readinessProbe") or {}).get("tcpSocket") or {}).get("port")
    if probed and not service.container.status.get("ready"):
        return [] if probed in service.listening.reachable else [probed]
    targets = [port.target for port in service.ports if port.target not in TOOL_PORTS]
    states = {_state(service, target) for target in targets}
    return targets if states and states <= {"closed", "loopback"} else []


def _state(service: Service, port: int | str) -> str:
    if not service.sockets:
        return service.snapshot.ports.get((service.pods[0], port), "") if isinstance(port, int) else ""
    if port in service.listening.loopback:
        return "loopback"
    return "open" if service.listens_on(port) else "closed"


def _loopback(service: Service) -> Finding | None:
    is_young_mongo = service.container.image_name == "mongo" and service.uptime < _SLOW_START_SECONDS
    failed = service.snapshot.derived(attempts_by_server).get(service, [])
    wanted = [*_unserved_targets(service), *(attempt.port for attempt in failed if attempt.port)]
    if failed and not service.listening.reachable:
        wanted += service.listening.loopback
    ports = [port for port in wanted if port in service.listening.loopback or _state(service, port) == "loopback"]
    if not ports or (is_young_mongo and not service.words):  # its entry script first runs a server on loopback
        return None
    address = next((host for host, port in service.sockets if port == ports[0]), "127.0.0.1")
    cause = f"it listens on port {ports[0]} of {address} only, which neither other services nor the machine can reach"
    step = "Make it listen on 0.0.0.0: see the host or bind option in its command, environment or configuration file."
    return service.finding(cause, step, *service.listening.evidence, *(one.failure.quote for one in failed[:1]))


def _closed(service: Service) -> Finding | None:
    snapshot, targets, known = service.snapshot, _unserved_targets(service), service.listening
    if not targets or service.uptime < _SETTLING_SECONDS:
        return None
    published = next((port.published for port in service.ports if port.target == targets[0]), targets[0])
    if others := [port for port in known.reachable or known.loopback if port not in PEER_PORTS]:
        if not service.ports and (mismatch := port_mismatch(service.container.spec, service.sockets)):
            expectation, _, remedy = mismatch.partition(": ")
            cause = f"it listens on {listing(others)}, but {expectation}"
            return service.finding(cause, f"Make it {remedy}.", *known.evidence)
        actual = published if published in others else others[0]
        cause = f"ports leads to its port {targets[0]}, but it listens on {listing(others)}"
        step = f"Write '{published}:{actual}' under ports in {service.file}, or make it listen on {targets[0]}."
        step += "" if known.reachable else " It must also listen on 0.0.0.0, not on 127.0.0.1."
        return service.finding(cause, step, *known.evidence)
    is_prompt = service.container.spec.get("tty") and not service.words and not log_lines(service)[3:]
    if service.uptime < _SLOW_START_SECONDS or is_prompt or _IDLE.search(" ".join(service.words)):
        return None
    cause = f"it has run for {span_of_time(service.uptime)}, but nothing listens on its port {targets[0]}"
    step = f"See what it waits for, and whether its command starts the server: {service.command('logs')}"
    if is_initializing(service):
        cause += ": it still initializes its database"
        step = f"Wait, or see which step is slow: {service.command('logs')}"
    finding = service.finding(cause, step, *quote_log(log_of(snapshot, service.container)))
    return replace(finding, depends_on=(*service.pods, *called_services(snapshot, service.container.pod)))
