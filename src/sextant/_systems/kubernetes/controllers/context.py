"""The configuration and shared context of all controllers."""

from dataclasses import dataclass, field
from typing import Protocol

from sextant._shared.foundation.clock import Clock
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.rest import RestClient


@dataclass(frozen=True, slots=True)
class ControllersConfig:
    """User-facing settings of the controllers. Durations are in seconds."""

    # The names of controllers to run: "*" for all, "-name" to leave one out.
    controllers: tuple[str, ...] = ("*",)
    # The CA bundle that is published into each namespace; nothing is published while it is empty.
    root_ca: str = ""
    # The authority that signs approved certificate requests; none are signed while there is no key.
    signing_certificate_file: str = ""
    signing_key_file: str = ""
    node_grace_seconds: float = 50.0
    node_check_seconds: float = 5.0
    terminated_pods_kept: int = 12_500
    concurrency: dict[str, int] = field(default_factory=dict)
    # Whether to run only while holding the Lease kube-system/kube-controller-manager.
    leader_elect: bool = False
    # The range of all pods. Nodes that join get a /24 of its upper half.
    cluster_cidr: str = "10.88.0.0/15"
    # Whether a lost Lease stops only the controllers, until it is won again. Otherwise it ends the process.
    rejoins_election: bool = False
    # If set, every node gets a pod CIDR of each of these ranges, with this prefix length, outside ``service_cidrs``.
    node_cidr_mask_sizes: dict[str, int] = field(default_factory=dict)
    service_cidrs: tuple[str, ...] = ()
    # Needed beside kube-apiserver. Sextant's API server fills aggregated ClusterRoles itself.
    aggregates_cluster_roles: bool = False


@dataclass(frozen=True, slots=True)
class ControllerContext:
    """The dependencies shared by the controllers of one process."""

    client: RestClient
    informers: InformerFactory
    recorder: EventRecorder
    config: ControllersConfig

    @property
    def clock(self) -> Clock:
        return self.client.clock

    def concurrency(self, name: str, default: int = 5) -> int:
        return self.config.concurrency.get(name, default)


class Controller(Protocol):
    """A controller. Its constructor registers watches; ``run`` works until cancelled and can be restarted."""

    async def run(self) -> None: ...
