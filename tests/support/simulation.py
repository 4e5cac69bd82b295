"""Manifests and look-ups for tests of simulated clusters."""

from sextant._shared.kube.client.resources import CORE_EVENTS, PODS
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.simulation.nodes import default_nodes


def simulated(count=1, clock=None, **options):
    return Cluster(ClusterOptions(**{"nodes": default_nodes(count), **options}), clock=clock)


def pod(name, outcome=None, container=None, **spec):
    annotations = {f"simulation.sextant.dev/{key}": value for key, value in (outcome or {}).items()}
    return {
        "metadata": {"name": name, "namespace": "default", "labels": {"app": name}, "annotations": annotations},
        "spec": {"containers": [{"name": "main", "image": "app:1", **(container or {})}], **spec},
    }


def workload(name, outcome=None, **spec):
    return {
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"selector": {"matchLabels": {"app": name}}, "template": pod(name, outcome), **spec},
    }


def job(name, outcome=None, **spec):
    template = pod(name, outcome, restartPolicy="Never")
    return {"metadata": {"name": name, "namespace": "default"}, "spec": {"template": template, **spec}}


async def create(cluster, resource, *objects):
    await cluster.settle()
    for obj in objects:
        await cluster.client().create(resource, obj)
    await cluster.settle()


async def by_name(cluster, resource=PODS):
    return {item["metadata"]["name"]: item for item in (await cluster.client().list(resource))["items"]}


async def warnings(cluster):
    events = (await by_name(cluster, CORE_EVENTS)).values()
    return "\n".join(event["message"] for event in events if event["type"] == "Warning")


def condition(obj, kind="Ready"):
    return next((found["status"] for found in obj["status"].get("conditions", ()) if found["type"] == kind), None)
