"""The scheduler alone, and beside kube-scheduler through our API server. Every run's placements are checked.

``SEXTANT_BENCH_NODES`` (1000,5000,10000), ``SEXTANT_BENCH_PODS`` (2000) and ``SEXTANT_BENCH_SHAPES`` (a regular
expression) choose less. ``SEXTANT_KUBE_SCHEDULER`` names the original, which keeps its default sampling of nodes. CPU
seconds are the scheduler's.
"""

import asyncio
import os
import random
import re
import shutil
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial

from bench import Result, Scenario
from bench._machine import CLOCK, cpu_of
from bench._peers import program
from bench.kubernetes import _scheduler_shapes as shapes
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.labels import NOTHING, selector_from_set
from sextant._shared.kube.apimachinery.meta import key_of
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.resources import (
    DEVICECLASSES,
    PODS,
    RESOURCECLAIMS,
    RESOURCECLAIMTEMPLATES,
    RESOURCESLICES,
    SERVICES,
)
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._systems.kubernetes.scheduler.columns import Columns
from sextant._systems.kubernetes.scheduler.plugins import default_filters, default_scores
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.score_cache import ScoreCache
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.scheduling.documents import pod_document, register_node
from sextant._tools.testkit.scheduling.invariants import violations

SIZES = [int(one) for one in os.environ.get("SEXTANT_BENCH_NODES", "1000,5000,10000").split(",")]
POD_COUNT = int(os.environ.get("SEXTANT_BENCH_PODS", "2000"))
CHOSEN = re.compile(os.environ.get("SEXTANT_BENCH_SHAPES", ""))
ORIGINAL = os.environ.get("SEXTANT_KUBE_SCHEDULER") or shutil.which("kube-scheduler")
OURS = (sys.executable, "-m", "sextant", "run", "kube-scheduler")
FLAGS = ("--leader-elect=false", "--secure-port=0", "--kube-api-qps=10000", "--kube-api-burst=10000")
WRITERS = 32
DEVICE_NODES = 1000
PATIENCE_SECONDS = 1800


def scenarios() -> list[Scenario]:
    peers = (program("kube-scheduler", ORIGINAL),)
    return [
        Scenario("cycle", "decisions in process, every node scored", cycle),
        Scenario("api", "pods created and bound through the API, beside kube-scheduler", through_api, peers),
        Scenario("devices", "pods with resource claims, beside kube-scheduler", with_devices, peers),
    ]


def cycle() -> Iterator[Result]:
    nodes = shapes.nodes(max(SIZES))
    for shape in (shapes.TEMPLATES, shapes.DIFFERENT, *shapes.SHAPES):
        if CHOSEN.search(shape.name):
            seconds = sorted(_decide(shape, nodes))
            how = (
                f"{shape.name}, {len(nodes):,} nodes, processor time; p99 "
                f"{seconds[len(seconds) * 99 // 100] * 1e3:.2f} ms"
            )
            cpu, label = sum(seconds), f"Decisions on {len(nodes):,} nodes: {shape.name}"
            yield Result("scheduler.cycle", len(seconds) / cpu, "pods/CPU s", how, cpu_seconds_ours=cpu, label=label)


def _decide(shape: shapes.Shape, nodes: Sequence[JSONObject]) -> Iterator[float]:
    columns, ties = Columns(), random.Random(1)
    for node in nodes:
        columns.set_node(node)
    ranker = ScoreCache(columns, default_filters(), default_scores())
    documents = shapes.pods(shape, min(POD_COUNT, len(nodes)))
    for document in documents:
        pod = replace(
            PodInfo.of(document),
            uid=key_of(document),
            siblings=selector_from_set(shapes.GREEN) if shape.has_service else NOTHING,
        )
        began = time.thread_time()
        chosen = ranker.decide(pod, ties.randrange).node
        assert chosen, f"{pod.key} found no node"
        columns.add_pod(pod, chosen)
        yield time.thread_time() - began
        document["spec"]["nodeName"] = chosen
    _check(nodes, documents)


def through_api() -> Iterator[Result]:
    for size in SIZES:
        yield from asyncio.run(_compare(shapes.nodes(size)))


async def _compare(nodes: Sequence[JSONObject]) -> list[Result]:
    chosen = [one for one in shapes.SHAPES if CHOSEN.search(one.name)]
    async with Cluster(ClusterOptions(("serviceaccount-controller",), scheduler=False, listen=True)) as cluster:
        await _each(partial(register_node, cluster.client()), nodes)
        ours = await _measure(OURS, cluster, nodes, chosen)
        peers = await _measure((ORIGINAL,), cluster, nodes, chosen) if ORIGINAL else {}
    results = []
    for name, (rate, cpu) in ours.items():
        peer, peer_cpu = peers.get(name, (None, None))
        how, is_shown = f"{name}, {len(nodes):,} nodes", len(nodes) == max(SIZES)
        label = f"Pods bound on {len(nodes):,} nodes: {name}" * is_shown
        results.append(Result("scheduler.api", rate, "pods/s", how, peer, cpu, peer_cpu, label=label))
        label = f"The scheduler's CPU time for {min(POD_COUNT, len(nodes)):,} pods: {name}" * is_shown
        results.append(Result("scheduler.api.cpu", cpu, "s", how, peer_cpu, label=label))
    return results


async def _measure(
    command: Sequence[str], cluster: Cluster, nodes: Sequence[JSONObject], chosen: Sequence[shapes.Shape]
) -> dict[str, tuple[float, float]]:
    """Pods a second and processor seconds, by shape."""
    client, found = cluster.client(), {}
    async with _scheduler(command, cluster) as pid:
        for shape in chosen:
            if shape.has_service:
                await client.create(
                    SERVICES,
                    {"metadata": {"name": "green"}, "spec": {"selector": shapes.GREEN, "clusterIP": "None"}},
                    "default",
                )
            await _place(client, [pod_document("caught-up", "0")])
            pods = shapes.pods(shape, min(POD_COUNT, len(nodes)))
            began, cpu = CLOCK.monotonic(), cpu_of(pid)
            placed = await _place(client, pods)
            found[shape.name] = len(pods) / (CLOCK.monotonic() - began), cpu_of(pid) - cpu
            _check(nodes, placed)
            await client.delete_collection(PODS, "default")
            if shape.has_service:
                await client.delete(SERVICES, "green", "default")
    return found


def with_devices() -> Iterator[Result]:
    rate, cpu = asyncio.run(_allocate(OURS))
    peer_rate, peer_cpu = asyncio.run(_allocate((ORIGINAL,))) if ORIGINAL else (None, None)
    how = f"{POD_COUNT:,} pods with a claim from a template, {DEVICE_NODES:,} nodes of eight devices"
    yield Result("scheduler.devices", rate, "pods/s", how, peer_rate, cpu, peer_cpu)
    yield Result("scheduler.devices.cpu", cpu, "s", how, peer_cpu, label=f"The scheduler's CPU time for {how}")


async def _allocate(command: Sequence[str]) -> tuple[float, float]:
    """Pods a second and processor seconds, in a cluster of its own."""
    options = ClusterOptions(("serviceaccount-controller", "resourceclaim-controller"), scheduler=False, listen=True)
    async with Cluster(options) as cluster:
        client, nodes = cluster.client(), shapes.nodes(DEVICE_NODES)
        await _each(partial(register_node, client), nodes)
        await _each(partial(client.create, RESOURCESLICES), [shapes.eight_devices(node) for node in nodes])
        await client.create(DEVICECLASSES, shapes.DEVICE_CLASS)
        await _each(partial(client.create, RESOURCECLAIMTEMPLATES), shapes.CLAIM_TEMPLATES)
        async with _scheduler(command, cluster) as pid:
            await _place(client, [pod_document("caught-up", "0")])
            began, cpu = CLOCK.monotonic(), cpu_of(pid)
            await _place(client, shapes.pods(shapes.WITH_CLAIM, POD_COUNT))
            measured = POD_COUNT / (CLOCK.monotonic() - began), cpu_of(pid) - cpu
        claims = (await client.list(RESOURCECLAIMS))["items"]
    results = [result for claim in claims for result in claim["status"]["allocation"]["devices"]["results"]]
    if len({(result["pool"], result["device"]) for result in results}) < len(results):
        raise RuntimeError("a device was allocated twice")
    return measured


@asynccontextmanager
async def _scheduler(command: Sequence[str], cluster: Cluster) -> AsyncIterator[int]:
    """Run a scheduler, and give its process ID."""
    process = await asyncio.create_subprocess_exec(
        *command, f"--kubeconfig={cluster.kubeconfig}", *FLAGS, stderr=subprocess.DEVNULL
    )
    try:
        yield process.pid
    finally:
        process.kill()
        await process.wait()


async def _place(client: RestClient, pods: Sequence[JSONObject]) -> list[JSONObject]:
    """Create the pods and return them once all are bound."""
    informer = SharedInformer(client, PODS, selection=Selection(fields="spec.nodeName!="))
    async with asyncio.timeout(PATIENCE_SECONDS), asyncio.TaskGroup() as group:
        following = group.create_task(informer.run())
        await _each(partial(client.create, PODS), pods)
        for pod in pods:
            while informer.store.get(key_of(pod)) is None:
                await CLOCK.sleep(0.005)
        following.cancel()
    return informer.store.list()


async def _each(write: Callable[[JSONObject], Awaitable[object]], documents: Sequence[JSONObject]) -> None:
    left = iter(documents)

    async def writer() -> None:
        for document in left:
            await write(document)

    async with asyncio.TaskGroup() as group:
        for _ in range(WRITERS):
            group.create_task(writer())


def _check(nodes: Sequence[JSONObject], pods: Sequence[JSONObject]) -> None:
    if broken := violations(nodes, pods):
        raise RuntimeError(f"{len(broken)} broken rules, the first: {broken[0]}")
