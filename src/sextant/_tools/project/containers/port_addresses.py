"""Says which ports stay on loopback although the Compose file names all addresses, for containers and workloads."""

from collections.abc import Mapping
from ipaddress import ip_address

from sextant._tools.project.containers.model import Fields
from sextant._tools.project.errors import ComposeWarning

_NAMED_PORTS = 3


def narrowed_ports_warnings(services: Mapping[str, Fields], command: str) -> list[ComposeWarning]:
    """Return one warning, or none, for the models of ``services``. ``command`` can publish their ports as written."""
    ports = [
        f"{_as_written(port)} of {key}"
        for key, model in services.items()
        if model.get("HostConfig.NetworkMode") != "host"
        for port in model.get("HostConfig.PortBindings", ())
        if port.get("HostIp") and ip_address(port.get("HostIp")).is_unspecified
    ]
    if not ports:
        return []
    named = ", ".join(ports[:_NAMED_PORTS])
    if others := ports[_NAMED_PORTS:]:
        named += f" and {len(others)} more"
    subject = f"the ports {named} are" if ports[1:] else f"the port {named} is"
    remedy = f"to serve other machines, run {command} with SEXTANT_COMPOSE_HOST_IPS=1"
    return [ComposeWarning(f"{subject} published only on 127.0.0.1: {remedy}")]


def _as_written(port: Fields) -> str:
    address = port.get("HostIp")
    protocol = port.get("Protocol", "tcp").lower()
    host = f"[{address}]" if ":" in address else address
    return f"{host}:{port.get('HostPort', '')}:{port.get('Port')}/{protocol}".removesuffix("/tcp")
