"""The whole of ``sextant plan`` for rollouts, a drain and a lost zone, against a served cluster. It needs kubectl.

The source is Sextant's API server. It holds clones of one application that really ran: a Deployment with ten pods of
two containers and three revisions, a Service, a ConfigMap, a Secret and a disruption budget. One DaemonSet adds a
pod to each node.
"""

import asyncio
import json
import re
import statistics
import subprocess
import sys
from functools import partial
from pathlib import Path

from bench import Result, Scenario
from bench._machine import CLOCK
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import (
    CONTROLLERREVISIONS,
    DAEMONSETS,
    NAMESPACES,
    NODES,
    PODS,
    SERVICEACCOUNTS,
    SERVICES,
)
from sextant._tools.plan.copy.mirror import Mirror
from sextant._tools.plan.model import Snapshot
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.plans import deployment, manifest, service, snapshot_of

# The rounds for each change, by how many pods it moves.
_FEW_PODS, _MANY_PODS = {"rollout": 3, "drain": 3}, {"daemonset": 1, "lose-zone": 1}
_CHANGES = {
    "rollout": "A Deployment's rollout",
    "drain": "A drain",
    "daemonset": "A DaemonSet's rollout",
    "lose-zone": "The loss of one zone of three",
}
_APPS_PER_NODE, _APPS_PER_NAMESPACE = 3, 10
_UID_START = re.compile(r'(?<=")[0-9a-f]{8}(?=-[0-9a-f]{4}-)')
# A child's peak memory starts at its parent's, so a small process stands between the source and the command.
_MEASURE = """import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True)
usage = resource.getrusage(resource.RUSAGE_CHILDREN)
print(usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024)
"""


def scenarios() -> list[Scenario]:
    return [
        Scenario(name, f"{', '.join(rounds)}: {nodes:,} nodes and {nodes * 31:,} pods", partial(measure, nodes, rounds))
        for name, nodes, rounds in (
            ("medium", 100, _FEW_PODS | _MANY_PODS),
            ("large", 1000, _FEW_PODS),
            ("large-many-pods", 1000, _MANY_PODS),
        )
    ]


def workload(name: str, version: int) -> JSONObject:
    container = {
        "image": f"registry.example.com/shop/{name}:{version}",
        "ports": [{"name": "http", "containerPort": 80}],
        "env": [{"name": f"SETTING_{number}", "value": f"{name}-{number}"} for number in range(10)],
        "envFrom": [{"secretRef": {"name": name}}],
        "resources": {"requests": {"cpu": "500m", "memory": "1Gi"}, "limits": {"memory": "1Gi"}},
        "readinessProbe": {"httpGet": {"path": "/ready", "port": "http"}},
        "livenessProbe": {"httpGet": {"path": "/live", "port": "http"}},
        "volumeMounts": [{"name": "settings", "mountPath": "/etc/app"}],
    }
    made: JSONObject = deployment(name, 10, container, volumes=[{"name": "settings", "configMap": {"name": name}}])
    made["spec"]["template"]["spec"]["containers"].append({"name": "exporter", "image": "exporter:1"})
    return made


def daemon_set(version: int) -> JSONObject:
    made: JSONObject = deployment("agent", container={"image": f"agent:{version}"}, kind="DaemonSet")
    return made


async def fill(cluster: Cluster, nodes: int) -> None:
    name, apps = "prototype", nodes * _APPS_PER_NODE
    budget = {"maxUnavailable": 1, "selector": {"matchLabels": {"app": name}}}
    prototype = await snapshot_of(
        manifest("v1", "ConfigMap", name, data={"settings": "key = value\n" * 100}),
        manifest("v1", "Secret", name, stringData={"PASSWORD": "an example"}),
        manifest("policy/v1", "PodDisruptionBudget", name, spec=budget),
        service(name),
        *(workload(name, version) for version in (1, 2, 3)),
        daemon_set(1),
        nodes=1,
    )
    for team in range(apps // _APPS_PER_NAMESPACE):
        await cluster.client().create(NAMESPACES, {"metadata": {"name": f"team-{team}"}})
        await cluster.client().create(SERVICEACCOUNTS, {"metadata": {"name": "default", "namespace": f"team-{team}"}})
    for resource, objects in prototype.objects.items():
        text = json.dumps([obj for obj in objects if resource == NODES or obj["metadata"]["name"].startswith(name)])
        clones = [obj for number in range(nodes if resource == NODES else apps) for obj in _clone(text, number)]
        for number, obj in enumerate(clones):
            if resource == PODS:
                obj["spec"]["nodeName"] = f"node-{number % nodes}"
            elif resource == SERVICES:
                address = f"10.96.{1 + number // 256}.{number % 256}"
                obj["spec"] |= {"clusterIP": address, "clusterIPs": [address]}
        await Mirror(CLOCK).load(cluster.api.server.engine, resource, clones)
    await _add_daemon_set(cluster, prototype, nodes)


async def _add_daemon_set(cluster: Cluster, prototype: Snapshot, nodes: int) -> None:
    (owner,) = prototype.of(DAEMONSETS)
    owner["status"] = {field: count * nodes for field, count in owner["status"].items()} | {"observedGeneration": 1}
    (original,) = (pod for pod in prototype.of(PODS) if pod["metadata"]["name"].startswith("agent"))
    pods = [pod for number in range(nodes) for pod in _clone(json.dumps([original]), number)]
    for number, pod in enumerate(pods):
        pod["metadata"] = original["metadata"] | {"name": f"agent-{number}", "uid": pod["metadata"]["uid"]}
    await cluster.client().create(SERVICEACCOUNTS, {"metadata": {"name": "default", "namespace": "default"}})
    revisions = prototype.of(CONTROLLERREVISIONS)
    for resource, objects in ((DAEMONSETS, [owner]), (CONTROLLERREVISIONS, revisions), (PODS, pods)):
        await Mirror(CLOCK).load(cluster.api.server.engine, resource, objects)


def _clone(text: str, number: int) -> list[JSONObject]:
    for old, new in (
        ("prototype", f"app-{number}"),
        ('"namespace": "default"', f'"namespace": "team-{number // _APPS_PER_NAMESPACE}"'),
        ("node-1", f"node-{number}"),
        ("zone-a", f"zone-{'abc'[number % 3]}"),
    ):
        text = text.replace(old, new)
    return list(json.loads(_UID_START.sub(f"{number:08x}", text)))


def _plan(kubeconfig: Path, affected: str, *flags: str) -> tuple[float, ...]:
    return measured([sys.executable, "-m", "sextant", "plan", f"--kubeconfig={kubeconfig}", *flags], affected)


def measured(command: list[str], affected: str) -> tuple[float, ...]:
    """Return the seconds, CPU seconds and peak MiB of a command, which must succeed and print ``affected``."""
    began = CLOCK.monotonic()
    output = subprocess.check_output([sys.executable, "-S", "-c", _MEASURE, *command], text=True)
    if affected not in output:
        raise RuntimeError(f"the plan does not mention {affected}:\n{output}")
    return CLOCK.monotonic() - began, *map(float, output.split()[-2:])


async def _measure(nodes: int, rounds: dict[str, int]) -> list[Result]:
    results = []
    async with Cluster(ClusterOptions((), scheduler=False, listen=True)) as cluster:
        await fill(cluster, nodes)
        app, agent = cluster.directory / "app.json", cluster.directory / "agent.json"
        app.write_text(json.dumps(workload("app-0", 4) | {"metadata": {"name": "app-0", "namespace": "team-0"}}))
        agent.write_text(json.dumps(daemon_set(2)))
        arguments = {
            "rollout": ("app-0", "-f", str(app)),
            "drain": ("app-0", "--drain", "node-0"),
            "daemonset": ("agent", "-f", str(agent)),
            "lose-zone": ("app-0", "--lose-zone", "zone-a"),
        }
        for change, count in rounds.items():
            runs = [await asyncio.to_thread(_plan, cluster.kubeconfig, *arguments[change]) for _ in range(count)]
            seconds, cpu, memory = map(statistics.median, zip(*runs, strict=True))
            name, how = f"plan.{change}-{nodes}", f"the whole command, all namespaces; median of {count}"
            label = f"{_CHANGES[change]}, {nodes:,} nodes"
            results.append(Result(name, seconds, "s", how, cpu_seconds_ours=cpu, label=label))
            results.append(Result(f"{name}-memory", memory, "MiB", "peak resident memory", label="Its peak memory"))
    return results


def measure(nodes: int, rounds: dict[str, int]) -> list[Result]:
    return asyncio.run(_measure(nodes, rounds))
