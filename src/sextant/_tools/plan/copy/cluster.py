"""The control plane of the copy. It starts from a snapshot, adds nothing of its own, and dials nothing."""

import asyncio
import sys
from dataclasses import replace
from pathlib import Path

import msgspec

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.client.resources import PODS
from sextant._systems.etcd.embedded import EngineOptions
from sextant._systems.etcd.engine import Engine
from sextant._systems.etcd.validation import RequestLimits
from sextant._systems.kubernetes.apiserver.assembly import FeaturesConfig
from sextant._systems.kubernetes.apiserver.dialer import Dialer
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer, ServerConfig
from sextant._systems.kubernetes.apiserver.server import ApiServerConfig
from sextant._systems.kubernetes.scheduler.config.file import ProfileConfig
from sextant._systems.kubernetes.scheduler.config.settings import SchedulerConfig
from sextant._tools.plan.caveats import SkippedCheck
from sextant._tools.plan.copy.assumptions import Assumptions
from sextant._tools.plan.copy.contents import completed, contents, schemaless_definitions
from sextant._tools.plan.copy.devices import can_allocate, without_devices
from sextant._tools.plan.copy.failures import FailureLog
from sextant._tools.plan.copy.mirror import Mirror
from sextant._tools.plan.copy.nodes import fargate
from sextant._tools.plan.copy.openshift import CONSTRAINTS, SecurityContextConstraints
from sextant._tools.plan.copy.ranges import service_ranges
from sextant._tools.plan.copy.skew import source_profile
from sextant._tools.plan.copy.workers import CopyWorkers
from sextant._tools.plan.model import Snapshot
from sextant._tools.simulation.builder import Blueprint
from sextant._tools.simulation.clock import SimulationClock
from sextant._tools.simulation.cluster import Cluster


class CopiedCluster(Cluster):
    """A cluster with the objects of a snapshot. Its clock stands at the snapshot's time until it is told to skip."""

    def __init__(self, snapshot: Snapshot, scheduler: SchedulerConfig | None, directory: Path) -> None:
        clock = SimulationClock(_StoppedClock(snapshot.taken_at + 1))
        super().__init__(clock=clock, directory=directory, _blueprint=self._blueprint_of_snapshot)
        self.mirror = Mirror(self.clock)
        self.assumptions = Assumptions(snapshot, self.mirror)
        self.failures = FailureLog(self.assumptions.note)
        self._snapshot = snapshot
        self._schemaless = schemaless_definitions(snapshot)
        self._scheduler = scheduler or SchedulerConfig()

    def _blueprint_of_snapshot(self) -> Blueprint:
        core = ApiServerConfig(
            service_ranges=service_ranges(self._snapshot),
            compaction_interval_seconds=0,
            apply_leaves_null=True,
            profile=source_profile(self._snapshot),
        )
        features = FeaturesConfig(
            self.pki,
            features=(),
            dialer=Dialer(refuses_all=True),
            authorization=False,
            seats=0,
            fallback_definitions=tuple(self._schemaless.values()),
        )
        return Blueprint(
            self.directory / "store",
            ServerConfig(core, features),
            self._copy_workers,
            EngineOptions(quota_bytes=sys.maxsize, limits=RequestLimits(max_request_bytes=sys.maxsize)),
            fill_store=self._fill_store,
            before_serving=lambda server: server.builder.commit_observers.append(self.mirror.observe),
        )

    async def _fill_store(self, engine: Engine) -> None:
        for resource, objects in contents(self._snapshot, self.assumptions.note).items():
            await self.mirror.load(engine, resource, objects)
        others = [completed(pod, PODS, self._snapshot) for pod in self._snapshot.other_pods or ()]
        await self.mirror.load(engine, PODS, others, hidden=True)
        await engine.compact((await engine.status()).revision)  # or each watch cache would replay the loading

    def _copy_workers(self, api: CompleteApiServer) -> CopyWorkers:
        self.assumptions.install(api.server, self._schemaless)
        api.server.admission.add(fargate.FargateProfiles(self.assumptions))
        if CONSTRAINTS in self._snapshot.served:
            api.server.admission.add(SecurityContextConstraints(self.assumptions, self.mirror))
        self.workers = CopyWorkers(
            api, self.clock, self.directory / "nodes", self.assumptions, self.mirror, self._scheduler_config()
        )
        return self.workers

    def _scheduler_config(self) -> SchedulerConfig:
        """Return settings without extenders, and with a profile for every scheduler that has placed a copied pod."""
        config = self._scheduler
        file = self._scheduler.configuration
        if file.extenders:
            self.assumptions.note(SkippedCheck("The scheduler's extenders were not called.", what="scheduling"))
        specs = (pod["spec"] for pod in self._snapshot.of(PODS) if pod["spec"].get("nodeName"))
        names = {config.name, *(spec.get("schedulerName", config.name) for spec in specs)}
        names -= {fargate.SCHEDULER, *(profile.scheduler_name for profile in file.profiles)}
        profiles = (*file.profiles, *map(ProfileConfig, sorted(names)))
        if not can_allocate(self._snapshot):
            profiles = tuple(map(without_devices, profiles))
        file = msgspec.structs.replace(file, profiles=profiles, extenders=())
        return replace(config, configuration=file, seed=config.seed or 0, leader_elect=False)


class _StoppedClock:
    def __init__(self, now: float) -> None:
        self._now = now

    def now(self) -> float:
        return self._now

    def monotonic(self) -> float:
        return 0.0

    async def sleep(self, seconds: float) -> None:
        await (asyncio.Event().wait() if seconds > 0 else SystemClock().sleep(0))
