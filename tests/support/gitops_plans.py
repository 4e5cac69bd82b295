"""A small Flux repository, and plans of its working tree."""

from pathlib import Path

from sextant._tools.plan.gitops.change import GitOpsOptions, gitops
from sextant._tools.plan.planner import make_plan
from sextant._tools.plan.redaction import Redactor

OWN_SOURCE = {"kind": "GitRepository", "name": "flux-system", "namespace": "flux-system"}
CHART = {
    "chart/Chart.yaml": {"apiVersion": "v2", "name": "raw", "version": "1.0.0"},
    "chart/templates/all.yaml": "{{ range .Values.objects }}\n---\n{{ toYaml . }}\n{{ end }}",
}
"""A chart that renders its value ``objects``."""


def flux_object(group: str, kind: str, name: str, namespace: str = "flux-system", **spec) -> dict:
    version = "v2" if group == "helm" else "v1"
    metadata = {"name": name, "namespace": namespace}
    return {"apiVersion": f"{group}.toolkit.fluxcd.io/{version}", "kind": kind, "metadata": metadata, "spec": spec}


def kustomization(name: str, **spec) -> dict:
    usual = {"path": name, "prune": True, "sourceRef": OWN_SOURCE, "targetNamespace": "default"}
    return flux_object("kustomize", "Kustomization", name, **usual | spec)


def release(name: str, *objects: dict, **spec) -> dict:
    chart = {"spec": {"chart": "chart", "sourceRef": OWN_SOURCE, "reconcileStrategy": "Revision"}}
    usual = {"chart": chart, "values": {"objects": list(objects)}}
    return flux_object("helm", "HelmRelease", name, "default", **usual | spec)


async def deployed(root: Path, **options):
    """Return the snapshot of a cluster that runs the last commit."""
    async with gitops(GitOpsOptions(root / "cluster", "HEAD", offline=True, **options)) as change:
        await change.prepare()
        return await change.base_cluster(Redactor(), is_whole=True)


async def plan_of(root: Path, cluster=None, *, entry="cluster", is_whole=False, schema_locations=None, **options):
    """Plan ``entry`` against a snapshot, or else against the last commit."""
    redactor = Redactor()
    options = {"base": "" if cluster else "HEAD", "offline": True} | options
    async with gitops(GitOpsOptions(root / entry, **options)) as change:
        await change.prepare()
        cluster = cluster or await change.base_cluster(redactor, is_whole=is_whole)
        return await make_plan(cluster, change, redactor=redactor, schema_locations=schema_locations)


def writes(report) -> dict[str, str]:
    return {str(write.object): write.action for write in report.changes}
