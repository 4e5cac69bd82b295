"""The whole control plane under many objects: processor time for each, the slowest answer meanwhile, memory afterwards.

5,000 nodes without kubelets, 20,000 pods of 1,000 ReplicaSets with their Services, and 400 definitions of 200 KB.
A DaemonSet adds a pod for each node, and a quota counts all pods.
SEXTANT_SCALE=0.1 takes a tenth of each. Work that grows with the cluster shows as a last quarter dearer than the first.
"""

import asyncio
import os
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from bench import Result, Scenario
from bench._machine import CLOCK, cpu_of, peak_megabytes, scratch
from sextant._cluster.layout import Layout
from sextant._cluster.supervision.process_status import load_states
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.kube.client.response_status import is_not_found
from sextant._shared.kube.client.rest import DeleteOptions, RestClient, Selection
from sextant._tools.testkit.ports import free_port

SCALE = float(os.environ.get("SEXTANT_SCALE", "1"))
NODES, SETS, DEFINITIONS = (max(4, int(count * SCALE)) for count in (5_000, 1_000, 400))
REPLICAS = 20
CLIENTS = 8
NAMESPACE = "many"
# Watch caches keep deleted objects for five minutes, the store for up to ten.
SETTLING_SECONDS = float(os.environ.get("SEXTANT_SETTLING_SECONDS", "660"))
_LABELS = {
    "definitions.quarter-1": "Creating a definition, first quarter",
    "definitions.quarter-4": "Creating a definition, last quarter",
    "nodes.quarter-1": "Creating a node with its daemon's pod, first quarter",
    "nodes.quarter-4": "Creating a node with its daemon's pod, last quarter",
    "pods.quarter-1": "Creating and scheduling a pod, first quarter",
    "pods.quarter-4": "Creating and scheduling a pod, last quarter",
    "pods.delete": "Deleting a pod",
    "nodes.delete": "Deleting a node",
    "definitions.delete": "Deleting a definition",
}
_MEMORY_AFTER = {
    "definitions.quarter-4": "Memory with the definitions",
    "nodes.quarter-4": "Memory with the nodes too",
    "pods.quarter-4": "Memory with all pods too",
}


def scenarios() -> list[Scenario]:
    return [
        Scenario("cluster", "5,000 nodes, 20,000 pods and 400 large definitions come and go", cluster),
        Scenario("quota", "the processor time of a pod with and without a quota", quota),
        Scenario("deletion", "the processor time of deleting a namespace of 2,000 pods under a quota", deletion),
    ]


@contextmanager
def control_plane() -> Iterator[Plane]:
    with scratch() as directory:
        layout = Layout(directory)
        sextant(directory, "up", "--detach", "--only", "control-plane", "--port", str(free_port()))
        try:
            pid = load_states(layout.parts_file)[0].pid
            assert pid
            yield Plane(pid, connect(load_file(layout.kubeconfig).client_config()))
        finally:
            sextant(directory, "down")


def cluster() -> Iterator[Result]:
    with control_plane() as plane, asyncio.Runner() as loop:
        yield Result("scale.memory.before", plane.megabytes(), "MB", "resident", label="Memory at the start")
        loop.run(plane.add_namespace())
        for name, objects, work in plane.steps():
            yield loop.run(plane.measure(name, objects, work))
            if label := _MEMORY_AFTER.get(name):
                yield Result(f"scale.memory.{name}", plane.megabytes(), "MB", "resident", label=label)
        yield Result("scale.memory.peak", peak_megabytes(plane.pid), "MB", "VmHWM", label="Peak memory")
        loop.run(plane.client.close())
        loop.run(CLOCK.sleep(SETTLING_SECONDS))
        label = f"Memory {SETTLING_SECONDS:g} s after all is deleted"
        yield Result("scale.memory.after", plane.megabytes(), "MB", "resident", label=label)


def deletion() -> Iterator[Result]:
    """The deletion of pods in ``cluster`` alone, at a size that takes about a minute."""
    nodes, sets = max(1, int(400 * SCALE)), max(1, int(80 * SCALE))
    pods = nodes + sets * REPLICAS
    with control_plane() as plane, asyncio.Runner() as loop:
        loop.run(plane.add_namespace())
        loop.run(each(range(nodes), plane.add_node))
        loop.run(each(range(sets), plane.add_application))
        loop.run(CLOCK.sleep(3))  # for the scheduler, events and endpoints
        result = loop.run(plane.measure("deletion", pods, plane.remove_namespace))
        loop.run(plane.client.close())
    yield replace(result, label=f"Deleting one of {pods:,} pods")


def quota() -> Iterator[Result]:
    """Fill two control planes by turns, so that changing load on the machine affects both alike."""
    rounds, sets = 4, 8

    async def measure(planes: dict[str, Plane]) -> dict[str, float]:
        spent = dict.fromkeys(planes, 0.0)
        for plane in planes.values():
            await plane.client.create(r.NAMESPACES, {"metadata": {"name": NAMESPACE}})
            await each(range(40), plane.add_node)
        limit = {"metadata": {"name": "all"}, "spec": {"hard": {"pods": "1M"}}}
        await planes["limited"].client.create(r.RESOURCEQUOTAS, limit, NAMESPACE)
        for turn in range(rounds + 1):  # the first one warms up
            for name, plane in planes.items():
                began = cpu_of(plane.pid)
                await each(range(turn * sets, (turn + 1) * sets), plane.add_application)
                await CLOCK.sleep(2)  # for the scheduler, events and endpoints
                spent[name] += cpu_of(plane.pid) - began if turn else 0.0
        for plane in planes.values():
            await plane.client.close()
        return spent

    with control_plane() as free, control_plane() as limited:
        spent = asyncio.run(measure({"free": free, "limited": limited}))
    for name, seconds in spent.items():
        each_pod = seconds * 1000 / (rounds * sets * REPLICAS)
        how = "pods of ReplicaSets with Services"
        label = f"Creating and scheduling a pod on 40 nodes, {'without' if name == 'free' else 'under'} a quota"
        yield Result(f"scale.quota.{name}", each_pod, "CPU ms", how, label=label)
    yield Result("scale.quota.added", (spent["limited"] / spent["free"] - 1) * 100, "%", "of a pod's CPU time")


def sextant(directory: Path, *words: str) -> None:
    subprocess.run([sys.executable, "-m", "sextant", *words, "--data-dir", directory], check=True, capture_output=True)


@dataclass(frozen=True, slots=True)
class Plane:
    pid: int
    client: RestClient

    def megabytes(self) -> float:
        return int(Path(f"/proc/{self.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 1e6

    def steps(self) -> Iterator[tuple[str, int, Callable[[], Awaitable[None]]]]:
        growth = (
            ("definitions", DEFINITIONS, 1, self.add_definition),
            ("nodes", NODES, 1, self.add_node),
            ("pods", SETS, REPLICAS, self.add_application),
        )
        for name, count, objects_each, add in growth:
            for quarter in range(4):
                numbers = range(count * quarter // 4, count * (quarter + 1) // 4)
                yield f"{name}.quarter-{quarter + 1}", len(numbers) * objects_each, partial(each, numbers, add)
        yield "pods.delete", SETS * REPLICAS + NODES, self.remove_namespace
        yield "nodes.delete", NODES, partial(self.remove, r.NODES)
        yield "definitions.delete", DEFINITIONS, partial(self.remove, r.CUSTOMRESOURCEDEFINITIONS)

    async def measure(self, name: str, objects: int, work: Callable[[], Awaitable[None]]) -> Result:
        """Delays are counted in the server's processor time too, which other load on the machine does not change."""
        began, slowest, busiest = cpu_of(self.pid), 0.0, 0.0
        working = asyncio.ensure_future(work())
        while not working.done():
            asked, cpu = CLOCK.monotonic(), cpu_of(self.pid)
            await self.client.get(r.NAMESPACES, "default")
            slowest, busiest = max(slowest, CLOCK.monotonic() - asked), max(busiest, cpu_of(self.pid) - cpu)
            await asyncio.wait([working], timeout=0.25)
        working.result()
        spent = cpu_of(self.pid) - began
        how = f"slowest GET {slowest:.2f} s ({busiest:.2f} s of CPU), then {self.megabytes():.0f} MB"
        return Result(
            f"scale.{name}", spent / objects * 1000, "CPU ms", how, cpu_seconds_ours=spent, label=_LABELS.get(name, "")
        )

    async def add_namespace(self) -> None:
        await self.client.create(r.NAMESPACES, {"metadata": {"name": NAMESPACE}})
        for kind, spec in ((r.RESOURCEQUOTAS, {"hard": {"pods": "1M"}}), (r.DAEMONSETS, workload({"app": "agent"}))):
            await self.client.create(kind, {"metadata": {"name": "all"}, "spec": spec}, NAMESPACE)

    async def add_definition(self, number: int) -> None:
        kind = r.CUSTOMRESOURCEDEFINITIONS
        made = await self.client.create(kind, definition(number))
        while not any(one["type"] == "Established" for one in made.get("status", {}).get("conditions") or ()):
            await CLOCK.sleep(0.5)
            made = await self.client.get(kind, made["metadata"]["name"])

    async def add_node(self, number: int) -> None:
        room = {"cpu": "8", "memory": "32Gi", "pods": "110"}
        status = {"capacity": room, "allocatable": room, "conditions": [{"type": "Ready", "status": "True"}]}
        await self.client.create(r.NODES, {"metadata": {"name": f"node-{number}"}, "status": status})
        while number % 50 == 49 and await self.daemons() < number:
            await CLOCK.sleep(0.5)

    async def daemons(self) -> int:
        return int((await self.client.get(r.DAEMONSETS, "all", NAMESPACE))["status"]["currentNumberScheduled"])

    async def add_application(self, number: int) -> None:
        name = f"app-{number}"
        metadata, labels = {"name": name, "namespace": NAMESPACE}, {"app": name}
        spec = {"replicas": REPLICAS, **workload(labels)}
        await self.client.create(
            r.SERVICES, {"metadata": metadata, "spec": {"selector": labels, "ports": [{"port": 80}]}}
        )
        await self.client.create(r.REPLICASETS, {"metadata": metadata, "spec": spec})
        while (await self.client.get(r.REPLICASETS, name, NAMESPACE))["status"].get("replicas") != REPLICAS:
            await CLOCK.sleep(0.5)

    async def remove_namespace(self) -> None:
        await self.client.delete(r.NAMESPACES, NAMESPACE)
        await self.remove(r.PODS, NAMESPACE)
        while any(one["metadata"]["name"] == NAMESPACE for one in (await self.client.list(r.NAMESPACES))["items"]):
            await CLOCK.sleep(1)

    async def remove(self, kind: r.ResourceType, namespace: str = "") -> None:
        async def delete(name: str) -> None:
            try:
                await self.client.delete(kind, name, namespace, options=DeleteOptions(grace_seconds=0))
            except StatusError as error:
                if not is_not_found(error):
                    raise

        while found := (await self.client.list(kind, namespace, selection=Selection(metadata_only=True)))["items"]:
            await each([one["metadata"]["name"] for one in found], delete)
            await CLOCK.sleep(1)


async def each[T](items: Iterable[T], work: Callable[[T], Awaitable[None]]) -> None:
    left = iter(items)

    async def take() -> None:
        for item in left:
            await work(item)

    await asyncio.gather(*(take() for _ in range(CLIENTS)))


def workload(labels: dict[str, str]) -> JSONObject:
    # No kubelet speaks for these nodes, so they are soon tainted as unreachable.
    pod = {"containers": [{"name": "app", "image": "app:1"}], "tolerations": [{"operator": "Exists"}]}
    return {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}


def definition(number: int) -> JSONObject:
    def fields(count: int, schema: JSONObject) -> JSONObject:
        return {"type": "object", "properties": {f"field{number}x{at}": schema for at in range(count)}}

    schema = fields(30, fields(30, {"type": "string", "description": "What this field is for. " * 7}))
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    group, names = f"g{number // 10}.example.com", {"plural": f"things{number}", "kind": f"Thing{number}"}
    spec = {"group": group, "scope": "Namespaced", "names": names, "versions": [version]}
    return {"metadata": {"name": f"things{number}.{group}"}, "spec": spec}
