"""The table of ports for one cluster: its own, wherever they were moved, and those that its configuration trusts."""

import os
from collections.abc import Iterator
from pathlib import Path

from sextant._cluster.configured_ports import configured_ports, loopback_endpoints, trusted_endpoints
from sextant._cluster.layout import Layout
from sextant._cluster.ports import LISTENERS
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.systems import SYSTEMS, bound_ports, chosen, reserved_ports
from sextant._shared.images.remote.access import HOSTS_DIRECTORIES
from sextant._shared.kube.kinds.hostports import EVERY_ADDRESS
from sextant._systems.kubernetes.node.net.ownership import ReservedPort

_OWN = "reserved for the cluster's own systems"
_OTHER_FILES = ("admission.yaml", "authentication.yaml", "scheduler.yaml", "runtime.toml")


def port_table(settings: ClusterSettings, layout: Layout) -> tuple[ReservedPort, ...]:
    """Return the ports that a Service or a pod gets only with the administrator's consent."""
    bound, own = bound_ports(settings, layout), reserved_ports(settings, layout)
    endpoints = list(_trusted(settings, layout))
    may_have_registry = "registry" in settings.added or settings.joined
    needed = {settings.port, settings.kubelet_port, settings.balancer_port, *(port for _, (_, port) in endpoints)}
    needed.update(*(configured_ports(one.configuration(layout)) for one in chosen(settings) if one.confinement))
    running = {system.name for system in chosen(settings)}
    listening = {settings.port, settings.kubelet_port, *([settings.balancer_port] if settings.has_balancer else [])}
    rows = [
        ReservedPort(
            port,
            f"{_OWN} ({listener.purpose})",
            settings.gateway if listener.is_on_bridge_only else EVERY_ADDRESS,
            listener.protocols,
            listener.holder,
            is_bound=port in bound,
            is_lendable=listener.system == "registry" and not may_have_registry and port not in needed,
            is_off=listener.system not in running and port not in listening,
            is_trusted=listener.system in ("registry", "console") or port in needed,
        )
        for listener in LISTENERS
        for port in listener.ports
    ]
    moved = own - {row.port for row in rows if "TCP" in row.protocols}
    rows += [ReservedPort(port, _OWN, is_bound=port in bound) for port in sorted(moved)]
    trusted = {endpoint: source for source, endpoint in endpoints if endpoint[1] not in own}
    rows += [ReservedPort(port, f"trusted by {source}", address) for (address, port), source in trusted.items()]
    return tuple(rows)


def _trusted(settings: ClusterSettings, layout: Layout) -> Iterator[tuple[str, tuple[str, int]]]:
    """Yield each loopback address and port that the cluster sends requests to, after the name of what says so."""
    files: list[Path] = [
        *(system.configuration(layout) for system in SYSTEMS),
        *map(layout.root.joinpath, _OTHER_FILES),
    ]
    texts = [("the address of the store", settings.store)]
    texts += [(name, value) for name, value in os.environ.items() if name.lower() in ("http_proxy", "https_proxy")]
    for directory in (layout.root / "certs.d", *HOSTS_DIRECTORIES):
        files += directory.glob("*/hosts.toml")
        texts += [("certs.d", registry.name) for registry in directory.glob("*")]
    yield from ((file.name, endpoint) for file in files for endpoint in trusted_endpoints(file))
    yield from ((source, endpoint) for source, text in texts for endpoint in loopback_endpoints(text))
