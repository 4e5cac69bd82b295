"""A plan ends where really applying its change ends. ``SEXTANT_FUZZ_SEEDS=200`` lengthens the long run.

Each seed makes a few applications, applies them to a test cluster, and edits them at random. The edits are rehearsed on
a copy, and then applied to the cluster with the same kubectl. Some of them are harmful, and some are refused.
"""

import os
import random
from collections import Counter

import pytest

from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client import kubeconfig
from sextant._shared.kube.client import resources as r
from sextant._tools.diagnosis.services import backends, selector_of
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.plan.changes.kubectl import Manifests
from sextant._tools.plan.changes.programs import run
from sextant._tools.plan.consequences.transition import is_serving
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.rehearsal import rehearsal
from sextant._tools.plan.source import read_only, read_snapshot
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.simulation.nodes import NodeSpec
from tests.support.peers import needs_peer
from tests.support.plans import deployment, manifest, service

pytestmark = [pytest.mark.ci, needs_peer("kubectl")]

FEW = range(3)
MANY = range(3, int(os.environ.get("SEXTANT_FUZZ_SEEDS", "20")))
WORKLOADS = (r.DEPLOYMENTS, r.STATEFULSETS, r.DAEMONSETS)
COMPARED = (*WORKLOADS, r.SERVICES, r.CONFIGMAPS, r.HORIZONTALPODAUTOSCALERS, r.PODDISRUPTIONBUDGETS)
CHOICES = {
    "kind": ["Deployment", "Deployment", "StatefulSet", "DaemonSet"],
    "replicas": [None, 0, 1, 2, 4],
    "image": ["app:1", "app:2"],
    "cpu": ["10m", "20m"],
    "key": ["a", "b"],
    "minimum": [None, None, 2, 3],
    "is_recreated": [False, True],
    "has_budget": [False, True],
}
HARMFUL = {
    "cpu": "5000",
    "zone": "absent",
    "selects": "nothing",
    "label": "other",
    "settings": "absent",
}


def objects_of(name, kind, replicas, image, cpu, key, minimum, *, is_recreated, has_budget, **harm):
    variable = {"name": "A", "valueFrom": {"configMapKeyRef": {"name": harm.get("settings", name), "key": key}}}
    container = {"image": image, "env": [variable], "resources": {"requests": {"cpu": cpu}}}
    placement = {"nodeSelector": {"topology.kubernetes.io/zone": harm["zone"]}} if "zone" in harm else {}
    workload = deployment(name, replicas, container, kind, **placement)
    spec = workload["spec"] = {field: value for field, value in workload["spec"].items() if value is not None}
    if "label" in harm:
        spec["selector"]["matchLabels"]["tier"] = spec["template"]["metadata"]["labels"]["tier"] = harm["label"]
    if is_recreated and kind == "Deployment":
        spec["strategy"] = {"type": "Recreate"}
    yield manifest("v1", "ConfigMap", name, data={"a": "1", "b": "2"})
    yield service(name, selector={"app": harm.get("selects", name)})
    yield workload
    if minimum and kind != "DaemonSet":
        target = {"apiVersion": "apps/v1", "kind": kind, "name": name}
        bounds = {"scaleTargetRef": target, "minReplicas": minimum, "maxReplicas": 3}
        yield manifest("autoscaling/v2", "HorizontalPodAutoscaler", name, spec=bounds)
    if has_budget:
        budget = {"minAvailable": 1, "selector": {"matchLabels": {"app": name}}}
        yield manifest("policy/v1", "PodDisruptionBudget", name, spec=budget)


def application(rng):
    return {field: rng.choice(values) for field, values in CHOICES.items()}


def edited(rng, applications):
    after = {name: dict(one) for name, one in applications.items() if rng.random() < 0.85} | {"new": application(rng)}
    for one in after.values():
        one |= {field: rng.choice(CHOICES[field]) for field in rng.sample(sorted(CHOICES), 3)}
        if rng.random() < 0.4:
            one |= [rng.choice(sorted(HARMFUL.items()))]
    return after


def write(path, applications):
    objects = [obj for name, one in applications.items() for obj in objects_of(name, **one)]
    for obj in objects:
        obj["metadata"]["labels"] = {"set": "generated"}
    path.write_text(yamlio.dump_all(objects))


def outline(objects):
    """Return a state without what is allocated or generated: addresses, nodes and the names of pods."""
    state = {}
    for resource in COMPARED:
        for obj in (one for one in objects[resource] if "set" in meta.labels(one)):
            spec = {key: value for key, value in obj.get("spec", {}).items() if not key.startswith("clusterIP")}
            state[resource.kind, meta.name(obj)] = spec, obj.get("data"), obj.get("status", {}).get("readyReplicas")
    state["pods"] = Counter(
        (meta.labels(pod)["app"], meta.controller_of(pod)["kind"], str(pod["spec"]["containers"][0]["resources"]),
         pod["spec"]["containers"][0]["image"], "nodeName" in pod["spec"], is_serving(pod))
        for pod in objects[r.PODS]
    )  # fmt: skip
    return state


def selected_endpoints(objects):
    """Count the ready endpoints as a plan does. Its copy keeps no EndpointSlices for Services with selectors."""
    state = Snapshot(0, {"Pod": objects[r.PODS], "Service": objects[r.SERVICES]})
    selecting = (one for one in objects[r.SERVICES] if selector_of(one))
    return Counter(meta.name(one) for one in selecting for pod in backends(state, one) if is_serving(pod))


def real_endpoints(objects):
    return Counter(
        meta.labels(one)["kubernetes.io/service-name"]
        for one in objects[r.ENDPOINTSLICES]
        for endpoint in one.get("endpoints") or ()
        if endpoint["conditions"].get("ready") and "targetRef" in endpoint
    )


async def really_apply(cluster, path, *, server_side):
    pruning = ["--prune", "--selector=set=generated", *(f"--prune-allowlist={kind}" for kind in allowlist())]
    flags = ["--server-side", "--force-conflicts"] if server_side else pruning
    ended = await run("kubectl", ["apply", "-f", str(path), *flags], kubeconfig.load([cluster.kubeconfig]))
    await cluster.advance(90)
    await cluster.settle()
    return ended.code


def allowlist():
    return [f"{one.group or 'core'}/{one.version}/{one.kind}" for one in COMPARED]


async def check(seed, path):
    rng = random.Random(seed)
    before = {f"app-{number}": application(rng) for number in range(rng.randint(2, 4))}
    server_side = rng.random() < 0.3
    nodes = [NodeSpec(name=name, zone=name) for name in "abc"[: rng.randint(1, 3)]]
    everything = (*COMPARED, r.PODS, r.ENDPOINTSLICES)
    async with Cluster(ClusterOptions(listen=True, nodes=nodes)) as cluster:
        write(path, before)
        assert await really_apply(cluster, path, server_side=server_side) == 0
        write(path, edited(rng, before))
        pruning = {"prune": True, "selector": "set=generated", "prune_allowlist": allowlist()}
        change = Manifests([str(path)], **{"server_side": True, "force_conflicts": True} if server_side else pruning)
        source, redactor = read_only(cluster.client()), Redactor()
        scope = {"context": "test", "default_namespace": "default", "namespaces": (), "wanted": await change.prepare()}
        snapshot = await read_snapshot(source, **scope, redactor=redactor, progress=lambda _text: None)
        async with rehearsal(snapshot) as copy:
            applied = await change.apply(copy, source, redactor)
            await copy.settle()
            planned = {resource: copy.objects(resource) for resource in everything}
        code = await really_apply(cluster, path, server_side=server_side)
        real = {resource: (await cluster.client().list(resource))["items"] for resource in everything}
    assert bool(applied.refusals) == bool(code)
    assert outline(planned) == outline(real)
    assert selected_endpoints(planned) == real_endpoints(real)


@pytest.mark.parametrize("seed", FEW)
async def test_a_plan_ends_as_the_cluster_does(seed, tmp_path):
    await check(seed, tmp_path / "applications.yaml")


@pytest.mark.long
@pytest.mark.parametrize("seed", MANY)
async def test_many_plans_end_as_their_clusters_do(seed, tmp_path):
    await check(seed, tmp_path / "applications.yaml")
