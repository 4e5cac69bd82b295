"""The component that creates the bundled objects. It runs in the control plane's process."""

import logging
from dataclasses import dataclass

from sextant.client.endpoint import client_for
from sextant.client.rest import RestClient
from sextant.cluster.bundled.collector import sync_collector_service
from sextant.cluster.bundled.ingress import IngressInstaller
from sextant.foundation.backoff import Backoff
from sextant.foundation.component import Host
from sextant.foundation.registry import Deps, Factory
from sextant.foundation.tasks import guard

logger = logging.getLogger("sextant.cluster")


@dataclass(frozen=True, slots=True)
class BundledConfig:
    collector_address: str = ""
    """The address at which pods reach the OpenTelemetry Collector; empty if the cluster has none."""
    has_mesh: bool = False


class BundledObjects:
    """Maintains the ``otel-collector`` Service, and installs the ingress gateway when an Ingress needs it."""

    def __init__(self, client: RestClient, config: BundledConfig) -> None:
        self._client = client
        self._config = config

    async def start(self, host: Host) -> None:
        """Create the built-in objects in the background, so that a webhook or full disk cannot block startup."""
        jobs = {
            "collector service": lambda: sync_collector_service(self._client, self._config.collector_address),
            "ingress": lambda: IngressInstaller(self._client, has_mesh=self._config.has_mesh).run(),
        }
        for name, job in jobs.items():
            host.spawn(guard(name, job, host.clock, Backoff(0.5, 30.0), logger), name=name)

    async def stop(self) -> None:
        await self._client.close()


def create(config: BundledConfig, requires: Deps) -> BundledObjects:
    """Provide the collector's Service and the ingress gateway; a part of the control plane."""
    return BundledObjects(client_for(requires["apiserver"], "system:bundled-objects", ("system:masters",)), config)


FACTORY = Factory("system", "bundled-objects", BundledConfig, create, ("apiserver",))
