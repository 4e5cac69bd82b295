"""What the default cluster costs while it does nothing, and whether it grows as pods come and go.

Needs root, and the ports and pod bridge of a default cluster. SEXTANT_SCALE=0.1 takes a tenth of the 2,000 pods.
"""

import asyncio
import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from bench import CHECKOUT, Result, Scenario
from bench._machine import CLOCK, cpu_of, scratch
from bench.cluster.startup import ORIGINALS, originals
from bench.kubernetes.scale import SCALE, SETTLING_SECONDS, sextant
from sextant._cluster.layout import Layout
from sextant._cluster.settings import supervisor_pid
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.kubernetes.node.cleanup.localstorage import disk_usage
from sextant._tools.testkit.kube_apiserver import started

PODS, AT_ONCE = max(10, int(2_000 * SCALE)), 10
ROUNDS = 4
IDLE_SECONDS = 60.0
_BUILD = CHECKOUT / "examples/01-hello/build"


def scenarios() -> list[Scenario]:
    return [
        Scenario("rest", "memory and processor time of the default cluster without pods", rest, ORIGINALS),
        Scenario("churn", "memory, descriptors and disk after 2,000 pods have come and gone", churn),
    ]


@contextlib.contextmanager
def default_cluster() -> Iterator[Layout]:
    with scratch() as directory:
        try:
            sextant(directory, "up", "--detach")
            asyncio.run(CLOCK.sleep(IDLE_SECONDS))
            yield Layout(directory)
        finally:
            sextant(directory, "down")


@dataclass(frozen=True, slots=True)
class Processes:
    """The supervisor and its descendants."""

    pids: list[int]

    @classmethod
    def of(cls, layout: Layout) -> Processes:
        pids = [supervisor_pid(layout) or 0]
        for pid in pids:  # grows as it is read
            for children in Path(f"/proc/{pid}/task").glob("*/children"):
                pids += map(int, children.read_text().split())
        return cls(pids)

    def _rollups(self) -> Iterator[dict[str, str]]:
        for pid in self.pids:
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # a short-lived helper
                lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
                yield {words[0]: words[1] for words in map(str.split, lines)}

    def mebibytes(self, kind: str = "Pss") -> float:
        return sum(int(rollup.get(f"{kind}:", 0)) for rollup in self._rollups()) / 1024

    def descriptors(self) -> int:
        return sum(len(list(Path(f"/proc/{pid}/fd").glob("*"))) for pid in self.pids)

    def cpu_seconds(self) -> float:
        return sum(cpu_of(pid) for pid in self.pids if Path(f"/proc/{pid}").exists())


@contextlib.contextmanager
def original_servers() -> Iterator[Processes | None]:
    """Run etcd and kube-apiserver alone, if they are installed."""
    if (commands := originals()) is None:
        yield None
        return
    with scratch() as directory, asyncio.Runner() as runner:
        stack = contextlib.AsyncExitStack()
        try:
            yield Processes(list(runner.run(stack.enter_async_context(started(commands, directory))).pids))
        finally:
            runner.run(stack.aclose())


def rest() -> Iterator[Result]:
    with original_servers() as peer, default_cluster() as layout:
        processes = Processes.of(layout)
        before = processes.cpu_seconds()
        asyncio.run(CLOCK.sleep(IDLE_SECONDS))
        share = 100 * (processes.cpu_seconds() - before) / IDLE_SECONDS
        how = f"PSS of {len(processes.pids)} processes; the peer is etcd and kube-apiserver alone"
        label = "Memory (PSS) of all systems without pods, beside the two originals alone"
        yield Result("idle.memory", processes.mebibytes(), "MiB", how, peer.mebibytes() if peer else None, label=label)
        how = "the part of it that no other program can share"
        yield Result("idle.memory.anonymous", processes.mebibytes("Pss_Anon"), "MiB", how)
        yield memory_by_system(layout, "systems")
        yield Result("idle.cpu", share, "% of a core", f"over {IDLE_SECONDS:g} s", label="CPU time without pods")


def churn() -> Iterator[Result]:
    with default_cluster() as layout:
        subprocess.run([sys.executable, _BUILD, layout.root / "hello.tar"], check=True, stdout=subprocess.DEVNULL)
        sextant(layout.root, "image", "load", os.fspath(layout.root / "hello.tar"))
        asyncio.run(run_pods(layout, AT_ONCE))  # what is loaded on first use is no growth
        yield from footprint(layout, "before", f"after {AT_ONCE} pods")
        for done in range(1, ROUNDS + 1):
            asyncio.run(run_pods(layout, PODS // ROUNDS))
            yield memory_by_system(layout, f"round-{done}")
        asyncio.run(CLOCK.sleep(SETTLING_SECONDS))
        yield from footprint(layout, "after", f"{SETTLING_SECONDS:g} s after {PODS:,} pods")


def memory_by_system(layout: Layout, name: str, label: str = "") -> Result:
    """A leak adds the same in every round; caches and freed memory that is reused do not."""
    parts = json.loads(layout.parts_file.read_text())
    each = ", ".join(f"{part['name']} {Processes([part['pid']]).mebibytes():.0f}" for part in parts)
    return Result(f"idle.memory.{name}", Processes.of(layout).mebibytes(), "MiB", f"PSS: {each}", label=label)


def footprint(layout: Layout, name: str, how: str) -> Iterator[Result]:
    processes = Processes.of(layout)
    yield memory_by_system(layout, name, f"Memory (PSS) {how}")
    yield Result(f"idle.descriptors.{name}", processes.descriptors(), "open", how, label=f"Descriptors {how}")
    of_node = sum(map(disk_usage, (layout.node, layout.runtime, layout.logs / "pods")))
    yield Result(f"idle.disk.node.{name}", of_node / (1 << 20), "MiB", f"node, runtime and pods' logs, {how}")
    yield Result(f"idle.disk.{name}", disk_usage(layout.root) / (1 << 20), "MiB", how, label=f"Data directory {how}")


async def run_pods(layout: Layout, count: int) -> None:
    client, numbers = connect(load_file(layout.kubeconfig).client_config()), iter(range(count))

    async def work() -> None:
        for _ in numbers:
            await run_pod(client)

    try:
        await asyncio.gather(*(work() for _ in range(AT_ONCE)))
        await client.delete_collection(r.CORE_EVENTS, "default")  # in place of waiting an hour for them to expire
    finally:
        await client.close()


async def run_pod(client: RestClient) -> None:
    container = {"name": "main", "image": "sextant.local/hello:1", "command": ["echo", "done"]}
    spec = {"restartPolicy": "Never", "containers": [container]}
    pod = await client.create(r.PODS, {"metadata": {"generateName": "job-", "namespace": "default"}, "spec": spec})
    name = pod["metadata"]["name"]
    while (phase := pod["status"]["phase"]) != "Succeeded":
        assert phase != "Failed", pod["status"]
        await CLOCK.sleep(0.5)
        pod = await client.get(r.PODS, name, "default")
    await client.delete(r.PODS, name, "default")
