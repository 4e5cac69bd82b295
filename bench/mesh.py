"""The mesh's control plane: many proxies, and many services. ``SEXTANT_BENCH_PROXIES`` sets the number of proxies.

istiod is not run. The peer's figure is the one that Istio has published: 1.5 GB for 2,000 sidecars and 1,000 services.
"""

import asyncio
import os
import statistics
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import uvloop

from bench import Result, Scenario
from bench._machine import CLOCK
from sextant.foundation.lifecycle import running
from sextant.mesh.ca.authority import Authority
from sextant.mesh.ca.identity import Authenticator
from sextant.mesh.ca.issuer import Issuer
from sextant.mesh.generate.config_generator import snapshot_for
from sextant.mesh.model.config import Config
from sextant.mesh.model.push_context import SERVICE_NAME, World
from sextant.mesh.model.workloads import Workload
from sextant.mesh.server.control import PushController
from sextant.mesh.xds.discovery_server import server_limits
from sextant.wire.grpc.server import GrpcServer
from sextant.wire.http.accept import TCPListener
from sextant.wire.limits import RESERVED_FILES, raise_open_files

PUBLISHED_KB_PER_SIDECAR = 1.5e6 / 2000


def service(number: int, turn: int = 0) -> Config:
    spec = {"clusterIP": f"10.{96 + turn}.{number // 250}.{number % 250}", "ports": [{"name": "http", "port": 80}]}
    return Config("Service", "default", f"service-{number}", spec)


def endpoints(number: int, turn: int = 0) -> Config:
    members = [{"addresses": [f"10.{one}.{number // 250}.{number % 250}"]} for one in (*range(9), 9 + turn)]
    spec = {"endpoints": members, "ports": [{"name": "http", "port": 8080}]}
    return Config("EndpointSlice", "default", f"service-{number}", spec, {SERVICE_NAME: f"service-{number}"})


def world_of(services: int) -> World:
    world = World()
    for number in range(services):
        world.put(service(number))
        world.put(endpoints(number))
    return world


def computing(world: World, *changes: Config) -> float:
    began = time.process_time()
    for change in changes:
        world.put(change)
    snapshot_for(world, Workload(), ())
    return (time.process_time() - began) * 1000


def generation() -> Iterator[Result]:
    computing(world_of(1))
    world, how = world_of(1000), "processor time; 1,000 services of 10 endpoints, all visible to one sidecar"
    yield Result("everything anew", computing(world), "ms", how)
    for name, change in (("one service", service), ("one endpoint", endpoints)):
        yield Result(name, statistics.median(computing(world, change(7, turn)) for turn in range(1, 8)), "ms", how)


def resident_kb() -> float:
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 1000


async def fan_out() -> list[Result]:
    count = min(int(os.environ.get("SEXTANT_BENCH_PROXIES", "20000")), raise_open_files() - 2 * RESERVED_FILES)
    world, how = world_of(20), f"{count} delta proxies of one workload, 20 services, plain text"
    control = PushController(world, Issuer(world, Authority.create("bench", CLOCK.now()), Authenticator()))
    control.is_synced = True
    server = GrpcServer(control.discovery.services(), [TCPListener()], server_limits())
    computing(world)
    async with running({"control": control, "server": server}):
        empty = resident_kb()
        proxies = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "bench._mesh_proxies", str(server.addresses[0][1]), str(count)
        )
        try:
            async with asyncio.timeout(600):
                while (
                    sum(len(one.exchange.subscriptions) for one in control.discovery.clients) < 4 * count
                    or not control.is_settled
                ):
                    if proxies.returncode is not None:
                        raise RuntimeError("the proxies have ended before all were served")
                    await CLOCK.sleep(2)
            memory = (resident_kb() - empty) / count
            wall, cpu = sorted([await acknowledged(control, turn) for turn in (1, 2, 3)])[1]
        finally:
            if proxies.returncode is None:
                proxies.kill()
            await proxies.wait()
    return [
        Result(
            "memory a proxy",
            memory,
            "KB",
            f"{how}; peer: published, with TLS and 1,000 services",
            PUBLISHED_KB_PER_SIDECAR,
        ),
        Result("endpoint to last ACK", wall, "s", how, cpu_seconds_ours=cpu),
    ]


async def acknowledged(control: PushController, turn: int) -> tuple[float, float]:
    wall, cpu = CLOCK.monotonic(), time.process_time()
    control.world.put(endpoints(7, turn))
    control.changed("EndpointSlice")
    while not control.is_settled:
        await CLOCK.sleep(0.05)
    return CLOCK.monotonic() - wall, time.process_time() - cpu


def scenarios() -> list[Scenario]:
    return [
        Scenario("proxies", "memory and one endpoint's change with 20,000 proxies", lambda: uvloop.run(fan_out())),
        Scenario("generation", "computing the configuration for 1,000 services", generation),
    ]
