"""The component that creates the bundled objects. It runs in the control plane's process."""

import asyncio
import logging
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from typing import Any

from sextant._cluster.bundled.dns import give_way_to_dns_pods
from sextant._cluster.bundled.ingress import IngressInstaller
from sextant._cluster.bundled.local_path import provide_local_path
from sextant._cluster.bundled.model_access import grant_model_access
from sextant._cluster.bundled.monitor_access import grant_monitor_access
from sextant._cluster.bundled.node_role import keep_role_label
from sextant._cluster.bundled.services import COLLECTOR, INFERENCE, ISTIOD, SystemService
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.tasks import guard
from sextant._shared.foundation.registry import Deps, Factory
from sextant._shared.kube.client.endpoint import client_for
from sextant._shared.kube.client.leaderelection import Candidacy
from sextant._shared.kube.client.rest import RestClient

_RESYNC_SECONDS = 30.0
_INGRESS_LEASE = "sextant-ingress-installer"
type _Job = Callable[[], Coroutine[Any, Any, None]]

logger = logging.getLogger("sextant.cluster")


@dataclass(frozen=True, slots=True)
class BundledConfig:
    collector_address: str = ""
    """The address at which pods reach the OpenTelemetry Collector; empty if the cluster has none."""
    has_mesh: bool = False
    shared_address: str = ""
    """The address at which pods reach this machine, if there may be other control planes; else empty."""
    has_metrics: bool = False
    """Whether to let the metrics server read the Secrets that monitors name."""
    inference_address: str = ""
    """The address at which pods reach the inference server; empty if this machine has none."""
    has_ingress: bool = True
    node_name: str = ""
    """The node of this control plane's machine, which gets the role label."""
    has_node: bool = True
    """Whether pods can reach this machine's systems. If not, the Services that lead to systems are left alone."""
    has_inference: bool = False
    """Whether an inference server runs, though it may have no ``inference_address``."""
    is_entrance: bool = False
    """Whether this machine has several nodes, and publishes Services on the first."""


class BundledObjects:
    """Maintains the Services of the bundled systems, and installs the ingress gateway when an Ingress needs it.

    Several control planes elect the one to which each Service leads. So the spans of a trace arrive at one collector,
    and another takes over when that machine is lost.
    """

    def __init__(self, client: RestClient, config: BundledConfig) -> None:
        self._client = client
        self._config = config
        self._candidacies: list[Candidacy] = []

    async def start(self, host: Host) -> None:
        """Create the built-in objects in the background, so that a webhook or full disk cannot block startup."""
        client, config = self._client, self._config
        jobs: dict[str, _Job] = {
            "dns": partial(give_way_to_dns_pods, client),
            "local-path": partial(provide_local_path, client),
        }
        if config.has_ingress and config.shared_address:
            await self._campaign(host, _INGRESS_LEASE, partial(self._persist, "ingress", self._install_ingress))
        elif config.has_ingress:
            jobs["ingress"] = self._install_ingress
        addresses = ((COLLECTOR, config.collector_address), (INFERENCE, config.inference_address))
        if config.shared_address:
            for service, is_served in (*addresses, (ISTIOD, config.has_mesh)):
                if is_served:
                    await self._campaign(host, service.lease, partial(self._lead, service))
                else:
                    jobs[service.name] = partial(service.withdraw, client, config.shared_address)
        elif config.has_node:
            for service, address in addresses:
                jobs[service.name] = (
                    partial(service.point_at, client, address) if address else partial(service.delete, client)
                )
        if config.inference_address or config.has_inference:
            jobs["model access"] = partial(grant_model_access, client)
        if config.node_name:
            jobs["node role"] = partial(keep_role_label, client, config.node_name)
        if config.has_metrics:
            jobs["monitor access"] = partial(grant_monitor_access, client)
        for name, job in jobs.items():
            host.spawn(self._persist(name, job), name=name)

    async def stop(self) -> None:
        await asyncio.gather(*(candidacy.stop() for candidacy in self._candidacies))
        await self._client.close()

    async def _campaign(self, host: Host, lease: str, job: _Job) -> None:
        candidacy = Candidacy(self._client, lease, job, rejoins=True)
        self._candidacies.append(candidacy)
        await candidacy.start(host)

    async def _install_ingress(self) -> None:
        config = self._config
        installer = IngressInstaller(
            self._client, has_mesh=config.has_mesh, has_node=config.has_node, is_entrance=config.is_entrance
        )
        await installer.run()

    async def _lead(self, service: SystemService) -> None:
        """Point the Service at this machine until cancelled. Repeating that undoes a former leader's late write."""
        async for attempt in every(
            _RESYNC_SECONDS, "system service endpoints", self._client.clock, logger, first_after=0
        ):
            with attempt:
                await self._persist(service.name, partial(service.point_at, self._client, self._config.shared_address))

    async def _persist(self, name: str, job: _Job) -> None:
        await guard(name, job, self._client.clock, Backoff(0.5, 30.0), logger)


def create(config: BundledConfig, requires: Deps) -> BundledObjects:
    """Provide the collector's Service and the ingress gateway; a part of the control plane."""
    return BundledObjects(client_for(requires["apiserver"], "system:bundled-objects", ("system:masters",)), config)


FACTORY = Factory("system", "bundled-objects", BundledConfig, create, ("apiserver",))
