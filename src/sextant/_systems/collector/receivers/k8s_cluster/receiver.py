"""The receiver ``k8s_cluster``."""

from collections.abc import Mapping
from functools import partial
from itertools import repeat
from typing import Final

from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.timeslices import with_checkpoints
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.collector.cluster import Discovery, InformerFactory, ResourceType, RestClient
from sextant._systems.collector.component import Consumer, Duration, Payload, Settings, Signal
from sextant._systems.collector.receivers.k8s_cluster.config import K8sClusterConfig
from sextant._systems.collector.receivers.k8s_cluster.objects import KINDS, ClusterMetrics
from sextant._systems.collector.receivers.scraping.controller import Controller
from sextant._systems.collector.receivers.scraping.settings import IntervalConfig
from sextant._systems.collector.slicing import Sliced

_OBJECTS_AT_ONCE: Final = 100


class K8sCluster(Controller, Sliced):
    """The ``k8s_cluster`` receiver, which caches objects through watches and emits their metrics at an interval."""

    def __init__(self, config: K8sClusterConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> None:
        interval = IntervalConfig(collection_interval=config.collection_interval, initial_delay=Duration(0))
        super().__init__(interval, settings, next_[Signal.METRICS], self._measure)
        if config.distribution == "openshift":
            settings.logger.warning("OpenShift's cluster resource quotas are not reported")
        self._config = config
        self._settings = settings
        self._metrics = ClusterMetrics(config)
        self._client: RestClient | None = None
        self._factory: InformerFactory | None = None
        self._followed: list[tuple[ResourceType, str]] = []

    async def start(self, host: Host) -> None:
        self._client = self._config.client(self._settings.clock)
        self._factory = InformerFactory(self._client)
        mapper = await Discovery(self._client).mapper()
        for found in mapper.preferred():
            if found.type.plural not in KINDS or "." in found.type.group.removesuffix(".k8s.io"):
                continue
            for namespace in self._config.scope if found.type.namespaced else [""]:
                if found.type.namespaced or self._config.scope == [""]:
                    self._factory.informer(found.type, namespace)
                    self._followed.append((found.type, namespace))
        host.spawn(self._factory.run(), name="objects of the cluster")
        await self._factory.wait_synced()
        await super().start(host)

    async def stop(self) -> None:
        await super().stop()
        client, self._client = self._client, None
        if client is not None:
            await client.close()

    async def _measure(self) -> Payload:
        objects: list[tuple[str, JSONObject]] = []
        if self._factory is not None:
            for resource, namespace in self._followed:
                objects += zip(repeat(resource.plural), self._factory.informer(resource, namespace).store.list())
        return await self._run_stateless(partial(self._translate, objects), is_long=len(objects) > _OBJECTS_AT_ONCE)

    def _translate(self, objects: list[tuple[str, JSONObject]]) -> Payload:
        message = MetricsData()
        now = round(self._settings.clock.now() * 1e9)
        for plural, obj in with_checkpoints(objects):
            self._metrics.add(message, plural, obj, now)
        return Payload.of(Signal.METRICS, message)
