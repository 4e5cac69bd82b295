"""The mesh's control plane with 20,000 sidecars and 1,000 services. ``SEXTANT_BENCH_PROXIES`` sets fewer sidecars.

The server is ``pilot-discovery`` in a process of its own, which reads the objects from a directory. istiod is not run.
The peer of the reconnection is Envoy's go-control-plane, which is handed the resources that Sextant has generated.
"""

import contextlib
import os
import statistics
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import orjson

from bench import Result, Scenario
from bench._machine import CLOCK, cpu_of, peak_megabytes, scratch
from bench._peers import program
from bench.mesh._objects import NAMESPACES, STRICT, Pod, objects_of
from bench.prometheus._servers import find_program
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.wire.limits import RESERVED_FILES, raise_open_files
from sextant._systems.mesh.ca.authority import Authority
from sextant._systems.mesh.generate.config_generator import snapshot_for
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.push_context import SERVICE_NAME, World
from sextant._systems.mesh.model.settings import MeshSettings
from sextant._systems.mesh.model.workloads import Workload
from sextant._tools.testkit.ports import free_port

PEER = find_program("go-control-plane")
SERVICES = 1000
CHANGING = 6
"""How many workloads lose an endpoint, one at a time. Each has a file of its own; the others share one."""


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
    yield Result("everything anew", computing(world), "CPU ms", how, label="Generating one sidecar's configuration")
    for name, change in (("one service", service), ("one endpoint", endpoints)):
        used = statistics.median(computing(world, change(7, turn)) for turn in range(1, 8))
        yield Result(name, used, "CPU ms", how, label=f"Generating it again after {name} has changed")


def write_workloads(directory: Path, workloads: Sequence[int], pods: int, *, is_first_ready: bool = True) -> None:
    items = [one for number in workloads for one in objects_of(number, pods, SERVICES, is_first_ready=is_first_ready)]
    write_atomic(directory / "objects" / f"{workloads[0]}.json", orjson.dumps({"kind": "List", "items": items}))


def prepare(directory: Path, pods: int) -> None:
    """Write the mesh's objects, its CA, and a certificate for each workload and for the peer."""
    authority = Authority.create(MeshSettings().trust_domain, CLOCK.now())
    for folder in ("objects", "ca"):
        (directory / folder).mkdir()
    for name, content in authority.files.items():
        (directory / "ca" / name).write_bytes(content)
    (directory / "roots.pem").write_text(authority.roots)
    (directory / "server.pem").write_text("".join(authority.issue(["localhost"], CLOCK.now())))
    (directory / "objects" / "strict.json").write_bytes(orjson.dumps(STRICT))
    for workloads in (*([number] for number in range(CHANGING)), range(CHANGING, SERVICES)):
        write_workloads(directory, workloads, pods)
    for workload in range(SERVICES):
        pod = Pod(workload, SERVICES)
        pair = authority.issue([MeshSettings().spiffe_id(pod.namespace, pod.workload)], CLOCK.now())
        (directory / f"{workload}.pem").write_text("".join(pair))


@contextlib.contextmanager
def process(*arguments: object, runner: Sequence[str] = (sys.executable, "-m")) -> Iterator[subprocess.Popen[str]]:
    command = [*runner, *map(str, arguments)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as started:
        try:
            yield started
        finally:
            started.kill()


def wait_until_ready(server: subprocess.Popen[str], port: int) -> None:
    while server.poll() is None:
        with contextlib.suppress(OSError), urllib.request.urlopen(f"http://127.0.0.1:{port}/ready"):
            return
        time.sleep(0.2)
    raise RuntimeError("the server has ended")


class Fleet:
    """The server and the simulated proxies."""

    def __init__(self, server: subprocess.Popen[str], proxies: subprocess.Popen[str]) -> None:
        self._server, self._proxies = server, proxies

    def tell(self, command: str) -> str:
        assert self._proxies.stdin
        print(command, file=self._proxies.stdin, flush=True)
        return self.hear()

    def hear(self) -> str:
        assert self._proxies.stdout
        if not (line := self._proxies.stdout.readline()):
            raise RuntimeError("the proxies have ended")
        return str(line)

    def measure(self, work: Callable[[], object]) -> tuple[float, float]:
        """Return the server's CPU seconds and the elapsed seconds for ``work``. The first includes its aftermath."""
        cpu, wall = cpu_of(self._server.pid), CLOCK.monotonic()
        work()
        wall = CLOCK.monotonic() - wall
        time.sleep(0.5)
        return cpu_of(self._server.pid) - cpu, wall

    def reconnect(self) -> tuple[float, str]:
        """Connect proxies that have their resources. Return the server's CPU seconds, and what the proxies saw."""
        received = list[str]()
        cpu, wall = self.measure(lambda: received.append(self.tell("connect").strip()))
        if not received[0].startswith("0 resources"):
            raise RuntimeError(f"versions changed with the restart: {received[0]}")
        return cpu, f"{received[0]}; {wall:.0f} s elapsed"


def pod_count() -> int:
    pods = min(int(os.environ.get("SEXTANT_BENCH_PROXIES", "20000")), raise_open_files() - 2 * RESERVED_FILES)
    if pods < SERVICES:
        raise ValueError(f"each of the {SERVICES} workloads needs a proxy")
    return pods


@contextlib.contextmanager
def pilot(directory: Path, port: int) -> Iterator[subprocess.Popen[str]]:
    monitoring = free_port()
    flags = [
        *(f"--configDir={directory / 'objects'}", f"--caDir={directory / 'ca'}", "--log_output_level=warn"),
        *(f"--secureGRPCAddr=127.0.0.1:{port}", f"--monitoringAddr=127.0.0.1:{monitoring}"),
        *("--grpcAddr=", "--httpsAddr=", "--httpAddr="),
    ]
    with process("sextant", "run", "pilot-discovery", "discovery", *flags) as server:
        wait_until_ready(server, monitoring)
        yield server


def sidecars() -> Iterator[Result]:
    pods, port = pod_count(), free_port()
    with scratch() as directory:
        prepare(directory, pods)
        with (
            pilot(directory, port) as server,
            process("bench.mesh._proxies", directory, port, pods, SERVICES) as proxies,
        ):
            yield from exercise(Fleet(server, proxies), directory, pods)
            yield Result(
                "peak memory",
                peak_megabytes(server.pid),
                "MB",
                "the server's, over all of the above",
                label="Peak memory",
            )


def reconnect() -> Iterator[Result]:
    """Restart the server under proxies that have their resources, which must not be sent again; then cause a storm."""
    pods, port = pod_count(), free_port()
    with scratch() as directory:
        prepare(directory, pods)
        with process("bench.mesh._proxies", directory, port, pods, SERVICES) as proxies:
            with pilot(directory, port) as server:
                Fleet(server, proxies).tell("prime")
            peers_cpu = reconnect_to_peer(PEER, directory, port, proxies) if PEER else None
            with pilot(directory, port) as server:
                fleet = Fleet(server, proxies)
                cpu, details = fleet.reconnect()
                yield Result(
                    "all reconnect after restart",
                    cpu,
                    "CPU s",
                    f"{pods} proxies, with generating their configuration, which the peer is given; {details}",
                    peers_cpu,
                    label=f"{pods:,} sidecars reconnect after the server's restart",
                )
                yield from (replace(one, label="") for one in storm(fleet, directory, pods))  # `proxies` publishes it
                proxies.kill()


def reconnect_to_peer(peer: str, directory: Path, port: int, proxies: subprocess.Popen[str]) -> float:
    """Return the CPU seconds in which go-control-plane takes the proxies, and leave them disconnected again."""
    with process(directory, port, runner=[peer]) as server:
        assert server.stdout
        if not server.stdout.readline():
            raise RuntimeError("go-control-plane has ended")
        fleet = Fleet(server, proxies)
        cpu, _ = fleet.reconnect()
        fleet.tell("disconnect")
        return cpu


def change_endpoint(fleet: Fleet, directory: Path, pods: int, workload: int) -> tuple[float, float]:
    def work() -> None:
        write_workloads(directory, [workload], pods, is_first_ready=False)
        fleet.hear()

    return fleet.measure(work)


def exercise(fleet: Fleet, directory: Path, pods: int) -> Iterator[Result]:
    received: list[str] = []
    cpu, wall = fleet.measure(lambda: received.append(fleet.tell("connect")))
    yield Result(
        "all connect",
        cpu,
        "CPU s",
        f"{pods} delta proxies with mutual TLS, {SERVICES} services and workloads in {NAMESPACES} namespaces, STRICT, "
        f"no Sidecar resources; {received[0].strip()}; {wall:.0f} s elapsed",
        label=f"{pods:,} sidecars connect",
    )
    rounds = [(fleet.tell("expect"), change_endpoint(fleet, directory, pods, one))[1] for one in range(CHANGING - 1)]
    cpu, wall = sorted(rounds)[2]
    how = f"median of 5, worst {max(rounds)[0]:.2f}"
    yield Result("one endpoint to all", cpu, "CPU s", how, label="One endpoint's change reaches all")
    yield Result("its delay", wall, "s", "elapsed in that round", label="Its delay")
    share = fleet.measure(lambda: time.sleep(29.5))[0] / 0.3
    yield Result("idle", share, "% of a core", "over 30 s", label="Idle, with keepalive pings")
    yield from storm(fleet, directory, pods)


def storm(fleet: Fleet, directory: Path, pods: int) -> Iterator[Result]:
    fleet.tell("storm")
    cpu, wall = change_endpoint(fleet, directory, pods, CHANGING - 1)
    yield Result(
        "one endpoint in a storm",
        wall,
        "s",
        "elapsed until half of the proxies have it; the others reconnect",
        label="Delay of an endpoint's change while half of the sidecars reconnect",
    )
    yield Result(
        "half reconnect",
        cpu + fleet.measure(fleet.hear)[0],
        "CPU s",
        f"of {pods}, with their resources",
        label="Half of the sidecars reconnect",
    )


def scenarios() -> list[Scenario]:
    return [
        Scenario("proxies", "connecting, an endpoint change, a reconnect storm and memory", sidecars),
        Scenario(
            "reconnect",
            "proxies with their resources reconnect, after a restart and in a storm",
            reconnect,
            (program("go-control-plane", PEER),),
        ),
        Scenario("generation", "computing the configuration for 1,000 services", generation),
    ]
