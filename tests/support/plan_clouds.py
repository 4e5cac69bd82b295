"""Plans without kubectl, on snapshots that are made to look like those of a cloud."""

from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.copy.contents import completed
from sextant._tools.plan.model import Applied
from sextant._tools.plan.planner import make_plan
from sextant._tools.plan.redaction import Redactor
from sextant._tools.simulation.nodes import NodeSpec
from tests.support.plans import apply, database, manifest

ZONE = "topology.kubernetes.io/zone"
NEW = {"image": "app:2"}


class Objects:
    """The change that applies objects."""

    def __init__(self, objects):
        self._objects = objects

    async def apply(self, copy, _source, _redactor):
        await apply(copy.cluster.client(), *self._objects)
        located = (obj | {"metadata": {"namespace": "default"} | obj["metadata"]} for obj in self._objects)
        return Applied(written=dict.fromkeys(map(ObjectRef.of, located), "changed"))


async def plan(snapshot, *objects, change=None):
    return await make_plan(snapshot, change or Objects(objects), redactor=Redactor())


def add(snapshot, resource, *objects):
    if resource not in snapshot.served:
        snapshot.served.append(resource)
    snapshot.objects.setdefault(resource, []).extend(completed(obj, resource, snapshot) for obj in objects)


def node(name, zone="a", labels=None):
    return NodeSpec(name=name, labels={ZONE: zone, **(labels or {})}, capacity={"cpu": "4", "memory": "16Gi"})


def cpu(amount):
    return {"resources": {"requests": {"cpu": str(amount)}}}


def budget(name, **spec):
    return manifest("policy/v1", "PodDisruptionBudget", name, spec={"selector": {"matchLabels": {"app": name}}, **spec})


def one_per_host(name):
    term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": name}}}
    return {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}


def disk(name, zone="a", driver="ebs.csi.aws.com"):
    """Return a volume in a zone, and the claim that is bound to it."""
    term = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": [zone]}]}
    spec = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "disk"}
    spec |= {
        "csi": {"driver": driver, "volumeHandle": name},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
    }
    claim = database()["spec"]["volumeClaimTemplates"][0]["spec"] | {"volumeName": name}
    return manifest("v1", "PersistentVolume", name, spec=spec), manifest(
        "v1", "PersistentVolumeClaim", name, spec=claim
    )


def claiming(name):
    return [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]


def said(entries):
    """Return each entry's text by its object's name."""
    return {entry.object.name: " ".join([entry.message, *entry.details]) for entry in entries}


def unchecked(report, what):
    return {one.object.name for one in report.not_checked if one.what == what}
