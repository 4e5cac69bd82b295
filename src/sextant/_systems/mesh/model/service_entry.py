"""Converts a ServiceEntry to services."""

from collections.abc import Sequence

from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.services import Service, istio_port


def services_of(entry: Config, default_export: Sequence[str], *, prefers_zone: bool) -> list[Service]:
    """Convert a ServiceEntry to one mesh service for each of its hosts.

    ``default_export`` applies if it has no ``exportTo``. ``prefers_zone`` says whether clients prefer endpoints in
    their own zone.
    """
    spec = entry.spec
    ports = [istio_port(port) for port in spec.get("ports", ())]
    return [
        Service(
            hostname=host.lower(),
            source=entry,
            ports=ports,
            addresses=spec.get("addresses", ()),
            export_to=spec.get("exportTo") or default_export,
            resolution=spec.get("resolution", "NONE"),
            selector=entry.selector,
            is_external=spec.get("location") != "MESH_INTERNAL",
            prefers_zone=prefers_zone,
        )
        for host in spec["hosts"]
    ]
