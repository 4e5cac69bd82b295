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
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial

from bench import Result, Scenario
from bench._machine import CLOCK, cpu_of
from bench._peers import program
from bench.control_plane import _scheduler_shapes as shapes
from sextant.apimachinery.labels import NOTHING, selector_from_set
from sextant.apimachinery.meta import key_of
from sextant.client.cache.informer import SharedInformer
from sextant.client.resources import PODS, SERVICES
from sextant.client.rest import RestClient, Selection
from sextant.foundation.jsonio import JSONObject
from sextant.scheduler.columns import Columns
from sextant.scheduler.plugins import default_filters, default_scores
from sextant.scheduler.podinfo import PodInfo
from sextant.scheduler.score_cache import ScoreCache
from sextant.testing.cluster import Cluster, ClusterOptions
from sextant.testing.scheduling.documents import pod_document, register_node
from sextant.testing.scheduling.invariants import violations

SIZES = [int(one) for one in os.environ.get("SEXTANT_BENCH_NODES", "1000,5000,10000").split(",")]
POD_COUNT = int(os.environ.get("SEXTANT_BENCH_PODS", "2000"))
CHOSEN = re.compile(os.environ.get("SEXTANT_BENCH_SHAPES", ""))
ORIGINAL = os.environ.get("SEXTANT_KUBE_SCHEDULER") or shutil.which("kube-scheduler")
OURS = (sys.executable, "-m", "sextant", "run", "kube-scheduler")
FLAGS = ("--leader-elect=false", "--secure-port=0", "--kube-api-qps=10000", "--kube-api-burst=10000")
WRITERS = 32
PATIENCE_SECONDS = 1800


def scenarios() -> list[Scenario]:
    peers = (program("kube-scheduler", ORIGINAL),)
    return [
        Scenario("cycle", "decisions in process, every node scored", cycle),
        Scenario("api", "pods created and bound through the API, beside kube-scheduler", through_api, peers),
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
    process = await asyncio.create_subprocess_exec(
        *command, f"--kubeconfig={cluster.kubeconfig}", *FLAGS, stderr=subprocess.DEVNULL
    )
    try:
        for shape in chosen:
            if shape.has_service:
                await client.create(
                    SERVICES,
                    {"metadata": {"name": "green"}, "spec": {"selector": shapes.GREEN, "clusterIP": "None"}},
                    "default",
                )
            await _place(client, [pod_document("caught-up", "0")])
            pods = shapes.pods(shape, min(POD_COUNT, len(nodes)))
            began, cpu = CLOCK.monotonic(), cpu_of(process.pid)
            placed = await _place(client, pods)
            found[shape.name] = len(pods) / (CLOCK.monotonic() - began), cpu_of(process.pid) - cpu
            _check(nodes, placed)
            await client.delete_collection(PODS, "default")
            if shape.has_service:
                await client.delete(SERVICES, "green", "default")
    finally:
        process.kill()
        await process.wait()
    return found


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
