"""The control plane of the copy. It starts from a snapshot, adds nothing of its own, and dials nothing."""

import asyncio
import sys
from dataclasses import replace
from pathlib import Path

import msgspec

from sextant.apiserver._dialer import Dialer
from sextant.apiserver.assembly import FeaturesConfig
from sextant.apiserver.factory import CompleteApiServer, ServerConfig
from sextant.apiserver.server import ApiServerConfig
from sextant.client.resources import PODS
from sextant.foundation.clock import SystemClock
from sextant.plan._caveats import SkippedCheck
from sextant.plan.copy._devices import can_allocate, without_devices
from sextant.plan.copy._nodes import fargate
from sextant.plan.copy._openshift import CONSTRAINTS, SecurityContextConstraints
from sextant.plan.copy._ranges import service_ranges
from sextant.plan.copy.assumptions import Assumptions
from sextant.plan.copy.contents import completed, contents, schemaless_definitions
from sextant.plan.copy.failures import FailureLog
from sextant.plan.copy.mirror import Mirror
from sextant.plan.copy.skew import source_profile
from sextant.plan.copy.workers import CopyWorkers
from sextant.plan.model import Snapshot
from sextant.scheduler.config.file import ProfileConfig
from sextant.scheduler.config.settings import SchedulerConfig
from sextant.simulation._builder import Blueprint
from sextant.simulation.clock import SimulationClock
from sextant.simulation.cluster import Cluster
from sextant.store.embedded import EngineOptions
from sextant.store.engine import Engine
from sextant.store.validation import RequestLimits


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
            self.assumptions.note(SkippedCheck.of("scheduling", "The scheduler's extenders were not called."))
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
