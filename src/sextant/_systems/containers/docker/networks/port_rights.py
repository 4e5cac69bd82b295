"""Which of the machine's ports a container may have.

Docker's clients act for the cluster's owner, and are kept only from the ports that a system or a pod needs. A Compose
file is not trusted, so the port policy applies to a project's container as it does to a LoadBalancer.
"""

import asyncio
import enum
import errno
from collections.abc import Sequence
from dataclasses import dataclass

from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.kinds.hostports import EVERY_ADDRESS, LOOPBACK, POLICY_NAMESPACE, Claim, policy_data
from sextant._shared.wire.lent_ports import LENDABLE_PORTS, is_lendable
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.model.ports import TLS_PORTS, Binding, looks_like_registry
from sextant._systems.containers.runtime.pods.state import READY
from sextant._systems.kubernetes.node.net.ownership import CONFIG_MAPS, Ownership, ReservedPort


class Access(enum.Enum):
    """How a container gets a port."""

    FULL = enum.auto()
    BORROWED = enum.auto()
    """From the running system that listens there."""
    NO_OWN_CLIENTS = enum.auto()
    """Without Sextant's clients of a system that is off."""
    NO_REGISTRY_REQUESTS = enum.auto()


@dataclass(frozen=True, slots=True)
class PortRights:
    """The rights of ``container``. ``table`` has the cluster's ports; ``ownership`` is what a project may not take."""

    container: Container
    table: Sequence[ReservedPort]
    ownership: Ownership

    def access(self, binding: Binding, port: int) -> Access:
        """Return how the container gets the machine's ``port``, or raise ``OSError`` with the reason."""
        host_ip = binding.host_ip or LOOPBACK
        access = self._project_access(binding, port)
        if row := running_system_at(self.table, binding.protocol, host_ip, port):
            if is_lendable(host_ip, port):
                return Access.BORROWED
            raise OSError(errno.EBUSY, f"address already in use: the port is {row.reason}")
        return access

    def _project_access(self, binding: Binding, port: int) -> Access:
        if self.container.extension is None:
            return Access.FULL
        claim = Claim(self.container.extension.namespace, "LoadBalancer", LOOPBACK, port, binding.protocol.upper())
        verdict = self.ownership.judge(claim)
        if not verdict.is_honoured:
            config = self.container.config
            needs_more = binding.port in TLS_PORTS or looks_like_registry(config["Image"], config["Env"] or ())
            if needs_more or not self.ownership.lends(claim) or binding.host_ip not in ("", LOOPBACK):
                raise OSError(errno.EBUSY, verdict.message)
            return Access.NO_REGISTRY_REQUESTS
        if port not in LENDABLE_PORTS or self.ownership.policy.allows(claim):
            return Access.FULL
        if ":" in binding.host_ip:  # where Sextant's clients of ``localhost`` would not be told from others
            raise OSError(errno.EBUSY, "the ports of the cluster's own systems are not lent on IPv6")
        return Access.NO_OWN_CLIENTS


async def read_rights(daemon: Daemon, container: Container, table: Sequence[ReservedPort]) -> PortRights:
    if container.extension is None:
        return PortRights(container, table, Ownership())
    found = await asyncio.gather(*(find(daemon.client, CONFIGMAPS, name, POLICY_NAMESPACE) for name in CONFIG_MAPS))
    config_maps = {name: policy_data(obj or {}) for name, obj in zip(CONFIG_MAPS, found, strict=True)}
    return PortRights(container, table, Ownership.configured(filter(is_kept_from_projects, table), config_maps))


def is_kept_from_projects(row: ReservedPort) -> bool:
    return row.port not in LENDABLE_PORTS and (row.is_trusted or not row.is_off)


def running_system_at(table: Sequence[ReservedPort], protocol: str, host_ip: str, port: int) -> ReservedPort | None:
    """Return the row of the system that listens on a port, or will again once it has restarted."""
    claim = Claim("", "hostPort", host_ip, port, protocol.upper())
    return next((row for row in table if row.is_bound and not row.is_off and row.overlaps(claim)), None)


def require_no_pod_at(daemon: Daemon, protocol: str, host_ip: str, port: int) -> None:
    """Refuse a pod's host port, which is taken without a socket."""
    sandboxes = (one for one in daemon.metadata.state.sandboxes.values() if port and one.state == READY)
    for sandbox in sandboxes:
        for mapping in sandbox.config.get("portMappings") or ():
            addresses = {host_ip, mapping.get("hostIp") or EVERY_ADDRESS}
            is_same_port = (mapping.get("hostPort"), mapping.get("protocol") or "TCP") == (port, protocol.upper())
            if is_same_port and (len(addresses) == 1 or EVERY_ADDRESS in addresses):
                raise OSError(errno.EBUSY, f"address already in use by the pod {sandbox.metadata['name']}")
