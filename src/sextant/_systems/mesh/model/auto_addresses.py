"""Automatic addresses for the hosts of ServiceEntries that have none, from Istio's range 240.240.0.0/16.

An address follows from the host's name, so replicas of the control plane agree without storing anything. It changes
only if it had yielded to an older entry's, and that entry is deleted.
"""

from collections.abc import Mapping
from hashlib import sha256
from typing import Final

from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.service_registry import declared_by
from sextant._systems.mesh.model.services import Service

_OPT_OUT: Final = "networking.istio.io/enable-autoallocate-ip"
_SLOTS: Final = 256 * 254


def _wants_address(service: Service) -> bool:
    """Whether a service gets one. Without resolution, the proxy needs the address that the application looked up."""
    return (
        service.source.kind == "ServiceEntry"
        and not (service.addresses or service.resolution == "NONE" or service.hostname.startswith("*"))
        and service.source.labels.get(_OPT_OUT, "").lower() != "false"
    )


@derived
def _allocated(world: World) -> Mapping[str, str]:
    slots: dict[int, str] = {}
    services = (service for entry in world.all("ServiceEntry") for service in declared_by(world, entry))
    for host in list(dict.fromkeys(service.hostname for service in services if _wants_address(service)))[:_SLOTS]:
        slot = int.from_bytes(sha256(host.encode()).digest()[:8]) % _SLOTS
        while slot in slots:
            slot = (slot + 1) % _SLOTS
        slots[slot] = host
    return {host: f"240.240.{slot // 254}.{slot % 254 + 1}" for slot, host in slots.items()}


@derived
def auto_address(world: World, service: Service) -> str:
    """Return the address that the DNS proxy gives for a service without one of its own, or ""."""
    return _allocated(world).get(service.hostname, "") if _wants_address(service) else ""
