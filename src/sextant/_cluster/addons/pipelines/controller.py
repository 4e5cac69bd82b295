"""The pipelines controller component: its configuration, informers and work queues."""

import asyncio
import logging
import math
import os
from collections.abc import Callable
from functools import partial
from typing import Annotated

import msgspec
from msgspec import Meta

from sextant._cluster.addons.pipelines.chains.signer import Signer
from sextant._cluster.addons.pipelines.cluster import BY_OWNER, Cluster, ResolverNamespaces
from sextant._cluster.addons.pipelines.control_planes import control_planes
from sextant._cluster.addons.pipelines.model.kinds import (
    KINDS,
    MANAGER,
    PIPELINERUNS,
    TASKRUNS,
    definition,
    is_own_definition,
)
from sextant._cluster.addons.pipelines.model.runs import owner_of
from sextant._cluster.addons.pipelines.pipelinerun.queue import BY_GROUP, groups_of
from sextant._cluster.addons.pipelines.pipelinerun.reconciler import PipelineRunReconciler
from sextant._cluster.addons.pipelines.pruner import prune
from sextant._cluster.addons.pipelines.taskrun.outbound import StepOutbound
from sextant._cluster.addons.pipelines.taskrun.pod import RUN_LABEL
from sextant._cluster.addons.pipelines.taskrun.reconciler import TaskRunReconciler
from sextant._cluster.addons.pipelines.triggers import kinds as triggers
from sextant._cluster.addons.pipelines.triggers.listener import Listeners
from sextant._cluster.addons.pipelines.triggers.poller import Poller
from sextant._cluster.addons.pipelines.triggers.sink import Sink
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.path_access import ReadPath
from sextant._shared.foundation.registry import Deps, Factory
from sextant._shared.images.remote.cluster_route import ClusterRoute
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.controller.bundled import offer_definitions
from sextant._shared.kube.client.controller.predicates import generation_changed
from sextant._shared.kube.client.controller.runner import Reconcile, Result, Runner, controller_key
from sextant._shared.kube.client.endpoint import RemoteEndpoint, client_for
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.leaderelection import Candidacy
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, PODS, ResourceType
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.wire.http.proxies import is_loopback
from sextant._shared.wire.http.server import TCPListener
from sextant._shared.wire.tls import ServerTLS

_WORKERS = 4
DEFINITION_CHECK_SECONDS = 5.0
_REPLACED = f"{TASKRUNS.group_resource} is defined by another controller, which would run the same tasks"
_DAY_SECONDS = 86400


class PipelinesConfig(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    signing_secret: Annotated[
        str,
        Meta(pattern="^[^/]+/[^/]+$", description="NAMESPACE/NAME of the secret with the key that signs provenance."),
    ] = "tekton-chains/signing-secrets"  # noqa: S105 - its name
    signature_tags: Annotated[
        bool, Meta(description="Store provenance under tags, as cosign 2 does, not as referrers.")
    ] = False
    shell_image: Annotated[
        str, Meta(description="An image with sh and base64, to read the results of tasks that have no shell.")
    ] = ""
    allowed_namespaces: Annotated[
        str, Meta(description="Comma-separated namespaces that the cluster resolver may read; all by default.")
    ] = ""
    blocked_namespaces: Annotated[str, Meta(description="Comma-separated namespaces that it may not read.")] = ""
    keep_runs: Annotated[
        int,
        Meta(
            description="Finished top-level runs of each kind that a namespace keeps; 0, the default, for all. "
            "The annotation sextant.dev/keep-runs overrides it.",
            ge=0,
        ),
    ] = 0
    leader_elect: Annotated[
        bool, Meta(description="Run tasks only while holding the Lease kube-system/sextant-pipelines.")
    ] = False
    keep_days: Annotated[
        float, Meta(description="Days after which a finished run is deleted; 0, the default, for never.", ge=0)
    ] = 0
    webhook_host: Annotated[str, Meta(description="The address of EventListeners; 127.0.0.1 by default.")] = "127.0.0.1"
    webhook_port: Annotated[int, Meta(description="Their port; 8089 by default.", ge=0, le=65535)] = 8089
    tls_certificate: Annotated[ReadPath[str], Meta(description="Serve them over HTTPS with this certificate file.")] = (
        ""
    )
    tls_key: Annotated[ReadPath[str], Meta(description="The file with the certificate's key.")] = ""
    insecure: Annotated[bool, Meta(description="Serve them beyond loopback without TLS.")] = False
    withhold_proxy: Annotated[
        bool, Meta(description="Do not give steps this process's proxy variables and CA certificates.")
    ] = False
    share_proxy_login: Annotated[
        bool, Meta(description="Give steps the proxy's login too. Whoever may run a task can then read it.")
    ] = False

    def webhook_listener(self) -> TCPListener:
        if bool(self.tls_certificate) != bool(self.tls_key):
            raise ConfigError("--tls-certificate and --tls-key belong together")
        if not (is_loopback(self.webhook_host) or self.tls_key or self.insecure):
            raise ConfigError(
                f"other machines reach {self.webhook_host!r}: give --tls-certificate and --tls-key, or --insecure"
            )
        tls = ServerTLS(self.tls_certificate, self.tls_key) if self.tls_key else None
        return TCPListener(self.webhook_host, self.webhook_port, tls)


class Pipelines:
    def __init__(
        self,
        client: RestClient,
        config: PipelinesConfig,
        outbound: StepOutbound | None = None,
        *,
        registry_route: ClusterRoute | None = None,
    ) -> None:
        self._outbound = outbound
        self._config = config
        self._webhook_listener = config.webhook_listener()
        by_owner = {BY_OWNER: lambda run: [f"{run['metadata']['namespace']}/{owner_of(run).get('uid')}"]}
        caches = {
            resource_type: SharedInformer(client, resource_type, indexers=by_owner)
            for resource_type in (TASKRUNS, PIPELINERUNS)
        }
        caches[PIPELINERUNS].store.add_index(BY_GROUP, groups_of)
        caches[PODS] = SharedInformer(client, PODS, selection=Selection(labels=RUN_LABEL))
        lists = (text.replace(",", " ").split() for text in (config.allowed_namespaces, config.blocked_namespaces))
        self._cluster = Cluster(client, caches, EventRecorder(client, MANAGER), ResolverNamespaces(*lists))
        self._cluster.registry_route = registry_route
        self._listeners: Listeners | None = None
        self._signer = Signer(self._cluster, config.signing_secret, "tag" if config.signature_tags else "referrers")
        self._is_leading = False
        self._candidacy = Candidacy(client, "sextant-pipelines", self._lead)

    async def start(self, host: Host) -> None:
        cluster = self._cluster
        if await self._is_foreign(TASKRUNS):
            raise ConfigError(_REPLACED)
        definitions = [definition(kind) for kind in KINDS.values()]
        if await self._is_foreign(triggers.EVENTLISTENERS):
            host.logger.info("Tekton Triggers is installed, so EventListeners and GitPollers are not served here")
        else:
            definitions += map(triggers.definition, triggers.KINDS)
            for resource in (triggers.EVENTLISTENERS, triggers.GITPOLLERS):
                cluster.caches[resource] = SharedInformer(cluster.client, resource)
        await offer_definitions(cluster.client, definitions, MANAGER)
        host.spawn(self._give_way(host.logger), name="pipelines.definition")
        host.spawn(cluster.events.run(), name="pipelines.events")
        if triggers.EVENTLISTENERS in cluster.caches:  # a delivery only creates objects, so it needs no leader
            self._listeners = Listeners(cluster, Sink(cluster), self._webhook_listener)
            host.spawn(cluster.caches[triggers.EVENTLISTENERS].run(), name="pipelines.eventlisteners")
            host.spawn(self._listeners.serve(), name="pipelines.webhooks")
        for resource in (TASKRUNS, PIPELINERUNS):
            host.spawn(cluster.caches[resource].run(), name=f"pipelines.{resource.plural}")
            if self._config.leader_elect and cluster.registry_route is not None:
                host.spawn(self._sign_while_standing_by(resource), name=f"pipelines.standby-{resource.plural}")
        if self._config.leader_elect:
            await self._candidacy.start(host)
        else:
            await self._start_work(host.spawn)

    async def _is_foreign(self, resource: ResourceType) -> bool:
        """Whether another controller has defined this kind."""
        present = await self._cluster.find(CUSTOMRESOURCEDEFINITIONS, resource.group_resource, "")
        return present is not None and not is_own_definition(present)

    async def _give_way(self, logger: logging.Logger) -> None:
        """End the process when Tekton is installed, so that no task runs twice."""
        async for attempt in every(
            DEFINITION_CHECK_SECONDS,
            "check for Tekton",
            self._cluster.client.clock,
            logger,
            complaint="cannot tell whether Tekton is installed, which would run tasks twice",
            fatal=ConfigError,
        ):
            with attempt:
                if await self._is_foreign(TASKRUNS):
                    raise ConfigError(_REPLACED)

    async def _sign_while_standing_by(self, resource: ResourceType) -> None:
        async def reconcile(key: str) -> Result | None:
            return None if self._is_leading else await self._signer.sign_own_images(resource, key)

        caches = self._cluster.caches
        await asyncio.gather(caches[TASKRUNS].wait_synced(), caches[PIPELINERUNS].wait_synced())
        runner = Runner(
            f"standby-chains-{resource.plural}", reconcile, self._cluster.client.clock, concurrency=_WORKERS
        )
        runner.watch(caches[resource])
        await runner.run()

    async def _lead(self) -> None:
        self._is_leading = True
        async with asyncio.TaskGroup() as group:
            await self._start_work(group.create_task)

    async def _start_work(self, spawn: Callable[..., object]) -> None:
        cluster = self._cluster
        for resource, cache in cluster.caches.items():
            if resource not in (triggers.EVENTLISTENERS, TASKRUNS, PIPELINERUNS):
                spawn(cache.run(), name=f"pipelines.{resource.plural}")
        await asyncio.gather(*(cache.wait_synced() for cache in cluster.caches.values()))
        spawn(cluster.fetches.run(), name="pipelines.fetches")
        max_age = self._config.keep_days * _DAY_SECONDS or math.inf
        spawn(prune(cluster, self._config.keep_runs, max_age), name="pipelines.pruner")
        for runner in self._runners():
            spawn(runner.run(), name=f"pipelines.{runner.name}")
        if self._listeners is not None:
            self._start_triggers(spawn, self._listeners)

    def _start_triggers(self, spawn: Callable[..., object], listeners: Listeners) -> None:
        cluster = self._cluster
        for resource, reconciler in (
            (triggers.EVENTLISTENERS, listeners),
            (triggers.GITPOLLERS, Poller(cluster, Sink(cluster))),
        ):
            runner = Runner(resource.kind.lower(), reconciler.reconcile, cluster.client.clock, concurrency=_WORKERS)
            runner.watch(cluster.caches[resource], when=generation_changed)
            cluster.fetches.requeue[resource.kind] = runner.enqueue
            spawn(runner.run(), name=f"pipelines.{runner.name}")

    async def stop(self) -> None:
        await self._candidacy.stop()
        await self._cluster.client.close()

    def _runners(self) -> list[Runner]:
        cluster, config = self._cluster, self._config

        def runner(name: str, reconcile: Reconcile, resource: ResourceType, *owned: ResourceType) -> Runner:
            made = Runner(name, reconcile, cluster.client.clock, concurrency=_WORKERS)
            made.watch(cluster.caches[resource])
            for resource_type in owned:
                made.watch(cluster.caches[resource_type], controller_key(resource.kind))
            return made

        tasks = partial(
            cluster.advance, TASKRUNS, step=TaskRunReconciler(cluster, config.shell_image, self._outbound).step
        )
        pipelines = partial(cluster.advance, PIPELINERUNS, step=PipelineRunReconciler(cluster).step)
        runs = {
            TASKRUNS: runner("taskrun", tasks, TASKRUNS, PODS),
            PIPELINERUNS: runner("pipelinerun", pipelines, PIPELINERUNS, TASKRUNS, PIPELINERUNS),
        }
        cluster.fetches.requeue |= {resource.kind: made.enqueue for resource, made in runs.items()}
        return [
            *runs.values(),
            *(
                runner(f"chains-{resource_type.plural}", partial(self._signer.reconcile, resource_type), resource_type)
                for resource_type in (TASKRUNS, PIPELINERUNS)
            ),
        ]


def create(config: PipelinesConfig, requires: Deps) -> Pipelines:
    """Run Tekton's tasks, pipelines and triggers, and sign the provenance of the images that they build."""
    outbound = None if config.withhold_proxy else StepOutbound.of(os.environ, shares_login=config.share_proxy_login)
    api = requires["apiserver"]
    client = client_for(api, MANAGER, ("system:masters",))
    route = None
    if config.leader_elect and isinstance(api, RemoteEndpoint) and api.config.cert_data:
        route = partial(control_planes, client, api.config)
    return Pipelines(client, config, outbound, registry_route=route)


FACTORY = Factory("system", "pipelines", PipelinesConfig, create, ("apiserver",))
