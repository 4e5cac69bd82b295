"""Reconciles trust bundles, gateway deployments and status in the cluster.

It writes only differences. Replicas whose results may differ, such as in what their proxies rejected, elect a leader.
"""

import asyncio
import datetime as dt
import logging
import math
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.lookup import ensure, find
from sextant._shared.kube.client.resources import CONFIGMAPS, DEPLOYMENTS, SERVICEACCOUNTS, SERVICES
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.mesh.gatewayapi.listeners import is_ours, manual_hosts, refusal
from sextant._systems.mesh.inject.bootstrap import TRUST_BUNDLE, trust_bundle
from sextant._systems.mesh.inject.gateways import MANAGED, managed_gateway
from sextant._systems.mesh.inject.opt_in import is_wanted
from sextant._systems.mesh.inject.pods import InjectionConfig
from sextant._systems.mesh.kubernetes.ingress_reporter import IngressReporter
from sextant._systems.mesh.kubernetes.objects import API_ERRORS, FIELD_MANAGER
from sextant._systems.mesh.kubernetes.status import wanted_status
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.ingress_tls import OWNERS_NAME
from sextant._systems.mesh.model.kinds import KUBERNETES_GATEWAY
from sextant._systems.mesh.model.push_context import Key, World
from sextant._systems.mesh.model.workloads import GATEWAY_NAME
from sextant._systems.mesh.sources.cluster import StoredObject

RESYNC_SECONDS: Final = 60.0
PAUSE_SECONDS: Final = 0.2
_OWNED: Final = {resource_type.kind: resource_type for resource_type in (SERVICEACCOUNTS, SERVICES, DEPLOYMENTS)}

logger = logging.getLogger("sextant.mesh")


class DeploymentError(SextantError):
    """A gateway cannot be deployed: an object it does not own has its Deployment, Service or account name."""


class _Loop:
    """Runs a reconciliation pass after changes, after failures, and periodically."""

    def __init__(self, clock: Clock) -> None:
        self.pending = asyncio.Event()
        self._clock = clock
        self._has_failed = False

    async def run(self, one_pass: Callable[[], Awaitable[None]]) -> None:
        backoff = Backoff(maximum=RESYNC_SECONDS)
        async for attempt in every(
            lambda: backoff.next() if self._has_failed else RESYNC_SECONDS,
            "mesh reconciliation",
            self._clock,
            logger,
            first_after=0,
            retry_after=backoff.next,
            wake=self.pending,
        ):
            self.pending.clear()
            self._has_failed = False
            with attempt:
                await one_pass()
                if not self._has_failed:
                    backoff.reset()
            await self._clock.sleep(PAUSE_SECONDS)

    async def attempt(self, config: Config, work: Awaitable[None]) -> str:
        """Await ``work``, which reconciles the object ``config``; return the API server's rejection message, if any.

        A failure is retried later and does not block other objects.
        """
        try:
            await work
        except Exception as error:
            self._has_failed = True
            code = error.code if isinstance(error, StatusError) else 0
            if code not in (404, 409):
                logger.warning(
                    "%s: %s", config.origin, error, exc_info=not isinstance(error, (SextantError, *API_ERRORS))
                )
                return str(error) if isinstance(error, SextantError) and code < 429 else ""
        return ""


class Reconciler:
    """The mesh's reconciler. It publishes the trust bundle to all namespaces, or only to those that use the mesh."""

    def __init__(
        self,
        client: RestClient,
        world: World,
        stored: Mapping[Key, StoredObject],
        installation: InjectionConfig,
        roots: Callable[[], str],
        refusals: Callable[[], Iterable[tuple[str, str]]],
        *,
        trusts_everywhere: bool,
    ) -> None:
        self._client = client
        self._world = world
        self._stored = stored
        self._installation = installation
        self._roots = roots
        self._refusals = refusals
        self._trusts_everywhere = trusts_everywhere
        self._deployed: dict[Key, tuple[object, float]] = {}
        self._faults: dict[Key, str] = {}
        self._ingresses = IngressReporter(client, world)
        self._trust, self._deployments, self._status = (_Loop(client.clock) for _ in range(3))

    def changed(self) -> None:
        for loop in (self._trust, self._deployments, self._status):
            loop.pending.set()

    async def run(self) -> None:
        """Run the trust bundle, deployment and status loops concurrently."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._trust.run(self._publish_all))
            tasks.create_task(self._deployments.run(self._deploy_all))
            tasks.create_task(self._status.run(self._write_all))
            tasks.create_task(self._ingresses.events.run())

    def _gateways(self) -> list[Config]:
        return [
            gateway
            for gateway in self._world.all(KUBERNETES_GATEWAY)
            if gateway.key in self._stored
            and is_ours(self._world, gateway)
            and not (manual_hosts(gateway) or refusal(gateway))
        ]

    async def _publish_all(self) -> None:
        gateways = {gateway.namespace for gateway in self._gateways()}
        for namespace in self._world.all("Namespace"):
            if not namespace.spec["isTerminating"] and (
                self._trusts_everywhere
                or namespace.name in gateways
                or is_wanted({}, {}, namespace.labels)
                or any(pod.spec["hasProxy"] for pod in self._world.all("Pod", namespace.name))
            ):
                await self._trust.attempt(namespace, self._publish_roots(namespace.name))

    async def _deploy_all(self) -> None:
        """Deploy the proxies of all managed Gateways.

        While changes are pending, only the least recently checked Gateway is checked for drift from its manifests.
        """
        self._deployed = {key: value for key, value in self._deployed.items() if key in self._stored}
        ordered = sorted(self._gateways(), key=lambda one: self._deployed.get(one.key, (None, math.inf))[1])
        faults = {}
        for gateway in ordered:
            repairs = gateway is ordered[0] or not self._deployments.pending.is_set()
            if gateway.key in self._stored:
                faults[gateway.key] = await self._deployments.attempt(gateway, self._deploy(gateway, repairs=repairs))
        if faults != self._faults:
            self._faults = faults
            self._status.pending.set()

    async def _write_all(self) -> None:
        await self._status.attempt(Config("ConfigMap", "", OWNERS_NAME, {}), self._ingresses.report())
        refusals = dict(self._refusals())
        for key in list(self._stored):
            if stored := self._stored.get(key):
                fault = self._faults.get(key) or refusals.get(stored.config.origin, "")
                await self._status.attempt(stored.config, self._write_status(stored, fault))

    async def _publish_roots(self, namespace: str) -> None:
        found, data = self._world.peek("ConfigMap", namespace, TRUST_BUNDLE), trust_bundle(self._roots())
        if found is None or not data.items() <= found.spec.items():
            meta = {"name": TRUST_BUNDLE, "namespace": namespace, "labels": {"istio.io/config": "true"}}
            stored = await ensure(self._client, CONFIGMAPS, {"metadata": meta, "data": data})
            if (merged := (stored.get("data") or {}) | data) != stored.get("data"):
                # istiod's role may update ConfigMaps, but not patch them
                await self._client.update(CONFIGMAPS, stored | {"data": merged})

    async def _deploy(self, gateway: Config, *, repairs: bool) -> None:
        wanted = managed_gateway(self._world, gateway, self._installation)
        now = self._client.clock.monotonic()
        applied, when = self._deployed.get(gateway.key, (None, 0.0))
        if applied == wanted and (not repairs or now - when < RESYNC_SECONDS):
            return
        self._deployed.pop(gateway.key, None)
        for resource in wanted:
            found = await find(self._client, _OWNED[resource["kind"]], resource["metadata"]["name"], gateway.namespace)
            labels = (found or resource)["metadata"].get("labels") or {}
            if MANAGED not in labels or labels.get(GATEWAY_NAME) != gateway.name:
                raise DeploymentError(
                    f"{resource['kind']} {resource['metadata']['name']} exists and is not this gateway's"
                )
            await self._client.apply(_OWNED[resource["kind"]], resource, field_manager=FIELD_MANAGER, force=True)
        self._deployed[gateway.key] = wanted, now

    async def _write_status(self, stored: StoredObject, fault: str) -> None:
        config, now = stored.config, dt.datetime.fromtimestamp(self._client.clock.now(), dt.UTC)
        status = wanted_status(self._world, config, stored.status, fault, now.strftime("%Y-%m-%dT%H:%M:%SZ"))
        if config.kind == "Ingress":
            status = self._ingresses.withdrawal(stored, status)
        if status != stored.status:
            patch = {"metadata": {"resourceVersion": stored.version}, "status": status}
            await self._client.patch(stored.resource, config.name, patch, config.namespace, subresource="status")
