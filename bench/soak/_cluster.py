"""A control plane with simulated nodes through 20,000 pods, in two hours of sped-up time.

Each wave creates Deployments, Services and Jobs, and deletes them once their pods have run. No name comes twice.
Events and the change history are kept for ten minutes, so every retention passes within the first third.
The store's compactions and the history's expiries fall between two waves. Otherwise the thirds would retain unlike
numbers of waves. A scaled-down run may seem to grow, because the history's SQLite WAL takes long to reach its 4 MB.
"""

import asyncio
import math
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from unittest.mock import patch

from bench._machine import CLOCK
from bench.prometheus._servers import scaled
from bench.soak._thirds import Peaks, run_thirds
from bench.soak._time import SkippingLoop
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.memory import give_back_when_quiet
from sextant._shared.kube.client.endpoint import client_for
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.etcd.embedded import EmbeddedEngine
from sextant._systems.kubernetes.apiserver.assembly import FeaturesConfig
from sextant._systems.kubernetes.apiserver.factory import ServerConfig
from sextant._systems.kubernetes.apiserver.history.config import HistoryConfig
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._systems.kubernetes.apiserver.server import ApiServerConfig
from sextant._systems.kubernetes.controllers.context import ControllersConfig
from sextant._systems.kubernetes.scheduler.config.settings import SchedulerConfig
from sextant._tools.simulation.builder import Blueprint, build_cluster
from sextant._tools.simulation.clock import SimulationClock
from sextant._tools.simulation.nodes import NodeSpec
from sextant._tools.simulation.workers import Workers

WAVES, WAVE_SECONDS = 16, 150
"""The waves of one third, and the time between two."""
APPS, REPLICAS, JOB_PODS = scaled(21), 16, 4
WAVE_PODS = APPS * (REPLICAS + JOB_PODS)
NODES = 1 + WAVE_PODS // 40
HOW = f"{3 * WAVES * WAVE_PODS:,} pods, {WAVE_PODS} at a time, on {NODES} simulated nodes"
RETENTION_SECONDS = 600
_FIRST_WAVE_SECONDS = 15
_NAMESPACES = "/api/v1/namespaces"


def _template(name: str, restart_policy: str) -> JSONObject:
    spec = {"containers": [{"name": "main", "image": "example.com/app:1"}], "restartPolicy": restart_policy}
    return {"metadata": {"labels": {"app": name}}, "spec": spec}


async def _create_app(client: RestClient, namespace: str, name: str) -> None:
    labels = {"app": name}
    deployment = {"replicas": REPLICAS, "selector": {"matchLabels": labels}, "template": _template(name, "Always")}
    job = {"completions": JOB_PODS, "parallelism": JOB_PODS, "template": _template(f"{name}-job", "Never")}
    for prefix, version, kind, spec in (
        ("apis", "apps/v1", "Deployment", deployment),
        ("apis", "batch/v1", "Job", job),
        ("api", "v1", "Service", {"selector": labels, "ports": [{"port": 80}]}),
    ):
        body = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}
        await client.call("POST", f"/{prefix}/{version}/namespaces/{namespace}/{kind.lower()}s", body=body)


async def _run_wave(client: RestClient, wave: int) -> None:
    """Run a wave's pods, and delete them. Every other wave is in ``default``, where Events stay to expire."""
    namespace = f"wave-{wave:03}" if wave % 2 else "default"
    if wave % 2:
        body = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}
        await client.call("POST", _NAMESPACES, body=body)
    names = [f"app-{wave:03}-{number}" for number in range(APPS)]
    for name in names:
        await _create_app(client, namespace, name)
    await _wait_for_phases(client, ["Running"] * APPS * REPLICAS + ["Succeeded"] * APPS * JOB_PODS)
    if wave % 2:
        await client.call("DELETE", f"{_NAMESPACES}/{namespace}")
    else:
        for name in names:
            for group, resource in (("apis/apps", "deployments"), ("apis/batch", "jobs"), ("api", "services")):
                path = f"/{group}/v1/namespaces/default/{resource}/{name}"
                await client.call("DELETE", path, [("propagationPolicy", "Background")])
    await _wait_for_phases(client, [])


async def _wait_for_phases(client: RestClient, expected: list[str]) -> None:
    async with asyncio.timeout(1800):
        while True:
            await CLOCK.sleep(20)
            pods = await client.call("GET", "/api/v1/pods")
            if sorted(pod["status"]["phase"] for pod in pods["items"]) == expected:
                return


async def soak(root: Path, loop: SkippingLoop) -> list[Peaks]:
    clock, pki = SimulationClock(), ClusterPKI(root / "pki", CLOCK)
    pki.ensure()
    workers = partial(
        Workers,
        clock=clock,
        directory=root / "nodes",
        controllers=ControllersConfig(("*",), pki.ca_bundle().decode(), str(pki.ca_file), str(pki.ca_key_file)),
        scheduler=SchedulerConfig(),
        nodes=[NodeSpec(name=f"node-{number}") for number in range(NODES)],
    )
    history = HistoryConfig(root / "history", RETENTION_SECONDS)
    server = ServerConfig(ApiServerConfig(event_ttl_seconds=RETENTION_SECONDS), FeaturesConfig(pki), history=history)
    async with AsyncExitStack() as stack:
        # The store would take each jump of time for a pause of the machine, and extend the leases of Events by it.
        stack.enter_context(patch("sextant._systems.etcd.maintenance.PAUSE_SECONDS", math.inf))
        stack.enter_context(
            patch("sextant._systems.kubernetes.apiserver.history.recorder._FIRST_EXPIRY_SECONDS", RETENTION_SECONDS)
        )
        loop.is_busy = lambda: True
        loop.punctual_seconds = WAVE_SECONDS
        loop.set_pace(0.1)
        api, _ = await build_cluster(stack, Blueprint(root / "store", server, workers), clock)
        store = api.server.engine
        assert isinstance(store, EmbeddedEngine)
        loop.is_busy = lambda: bool(store.queued_writes)
        stack.callback(asyncio.create_task(give_back_when_quiet(CLOCK)).cancel)  # as the control plane's command does
        client = client_for(api, "soak", ("system:masters",))
        await CLOCK.sleep(_FIRST_WAVE_SECONDS)
        return await run_thirds(root, WAVES, WAVE_SECONDS, partial(_run_wave, client))
