"""A container as the annotation of its pod shows it. No I/O."""

import msgspec

from sextant._shared.kube.kinds.containers import Attachment, BoundPort, ContainerState
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.model.health import Check
from sextant._systems.containers.docker.model.pod import shown_words
from sextant._systems.containers.docker.networks.endpoints import dns_names
from sextant._systems.containers.docker.networks.service import Networks
from sextant._systems.containers.docker.times import SECOND, format_time

_MAX_PORTS = 500
_MAX_WORD_LENGTH = 4096
"""A pod's annotations may have 256 KiB in all."""


def encode_state(container: Container, networks: Networks, *, is_earlier_run: bool = False) -> str:
    return msgspec.json.encode(shown_state(container, networks, is_earlier_run=is_earlier_run)).decode()


def shown_state(container: Container, networks: Networks, *, is_earlier_run: bool = False) -> ContainerState:
    state, check = container.state, Check.of(container.config)
    health = state.health or {}
    number = container.labels.get("com.docker.compose.container-number", "")
    attachments = {
        name: Attachment(endpoint.address if endpoint.is_plugged else "", dns_names(container, endpoint))
        for name, endpoint in container.networks.items()
    }
    bound = [port for port in networks.port_summary(container) if "PublicPort" in port][:_MAX_PORTS]
    return ContainerState(
        name=container.compose_name,
        status=state.status,
        number=int(number) if number.isdecimal() and len(number) < 10 else 1,
        image=container.config["Image"],
        exit_code=state.exit_code,
        error=state.error,
        is_oom_killed=state.is_oom_killed,
        is_lost=state.is_lost,
        started_at=_time(state.started_at),
        finished_at=_time(state.finished_at),
        health=health.get("Status", "") if state.status == "running" else "",
        health_check=_shown_check(check, container) if check else [],
        health_seconds=check.interval_seconds if check else 0,
        health_output=health["Log"][-1]["Output"] if health.get("Log") else "",
        restart_policy=container.host_config["RestartPolicy"]["Name"],
        restart_count=container.restart_count,
        is_stopped_by_user=container.is_stopped_by_user,
        network_mode=container.host_config["NetworkMode"],
        networks=attachments,
        ports=[BoundPort(port["IP"], port["PublicPort"], port["PrivatePort"], port["Type"]) for port in bound],
        port_notes=networks.port_notes(container)[:_MAX_PORTS],
        awaited_addresses=networks.awaited_addresses(container)[:_MAX_PORTS],
        is_earlier_run=is_earlier_run,
        answer=container.answer,
    )


def _shown_check(check: Check, container: Container) -> list[str]:
    """Return a check's command without its arguments. The shell that runs it is shown whole."""
    written = container.config["Healthcheck"]["Test"][1:]
    shell = check.argv[: -len(written)]
    return [word[:_MAX_WORD_LENGTH] for word in (*shell, *shown_words(written))]


def _time(nanoseconds: int) -> str:
    return format_time(nanoseconds // SECOND * SECOND) if nanoseconds else ""
