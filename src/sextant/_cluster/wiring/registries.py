"""Derives both ends of a pull between machines: the registries that a control plane offers, and whom a node asks."""

import logging
from pathlib import Path

from sextant._cluster.balancer.registries import control_planes_of
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ANY, LOOPBACK, ClusterSettings, load_settings
from sextant._cluster.systems import chosen
from sextant._cluster.wiring.identity import node_kubeconfig
from sextant._shared.foundation.config import ConfigError, read_mapping
from sextant._shared.images.remote.control_planes import ControlPlanes

logger = logging.getLogger("sextant.cluster")


def offered_registries(layout: Layout, settings: ClusterSettings) -> dict[int, str]:
    """Return the URLs, by port, of the registry and of the mesh's image server, if they run on loopback."""
    urls: dict[int, str] = {}
    for system in chosen(settings):
        if system.name in ("registry", "mesh"):
            try:
                scheme, host, port = _listener(system.name, system.configuration(layout))
            except (ConfigError, ValueError) as error:  # that system will not start, but the API server must
                logger.warning("the images of the %s are not offered to other nodes: %s", system.name, error)
                continue
            if host in (LOOPBACK, "localhost", ANY, "::", "[::]", ""):
                urls[port] = f"{scheme}://{LOOPBACK}:{port}"
    return urls


def _listener(system: str, file: Path) -> tuple[str, str, int]:
    """Return the scheme, host and port at which the registry or the mesh serves images."""
    config = read_mapping(file, missing_ok=True)
    if system == "mesh":
        host, _, port = str(config.get("monitoring_address", f"{LOOPBACK}:15014")).rpartition(":")
        return "http", host, int(port)
    scheme = "https" if config.get("tls_key") else "http"
    return scheme, str(config.get("host", LOOPBACK)), int(str(config.get("port", 5000)))


def known_control_planes(layout: Layout) -> ControlPlanes:
    """Read the node's certificate and API servers: its kubeconfig's, then all that the balancer has learned."""
    settings = load_settings(layout)
    own_ports = offered_registries(layout, settings) if settings and not settings.joined else ()
    return control_planes_of(layout, node_kubeconfig(layout), own_ports)
