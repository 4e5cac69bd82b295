"""An object that cannot be copied is named and skipped."""

import pytest

from sextant._shared.kube.client.resources import CONFIGMAPS, ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.consequences.uncopied import deleted_contents
from sextant._tools.plan.formats import as_text
from sextant._tools.plan.model import Applied, Snapshot
from sextant._tools.plan.planner import make_plan
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.skipped import copyable
from sextant._tools.plan.snapshot_file import load, save
from sextant._tools.plan.source import read_snapshot
from sextant._tools.simulation.cluster import Cluster
from tests.support.plans import apply, manifest

PACKAGES = ResourceType("packages.operators.coreos.com", "v1", "packagemanifests", "PackageManifest")


def with_packages():
    package = manifest(PACKAGES.api_version, PACKAGES.kind, "", metadata={"name": "etcd", "namespace": "shop"})
    return Snapshot("test", {}, 0.0, served=[PACKAGES], objects={PACKAGES: [package]})


@pytest.mark.long
async def test_a_saved_object_without_a_uid_is_named(tmp_path):
    save(with_packages(), tmp_path / "saved")
    report = await make_plan(load(tmp_path / "saved"), None, redactor=Redactor())
    assert [unseen.reason for unseen in report.not_seen] == ["skipped for lack of a name or UID: etcd"]
    assert "packagemanifests" in as_text(report)


async def test_a_deleted_namespace_takes_no_such_object_with_it():
    applied = Applied(written={ObjectRef("Namespace", "", "shop"): "deleted"})
    assert await deleted_contents(None, copyable(with_packages()), applied) == []


@pytest.mark.long
async def test_reading_a_namespace_skips_them_and_adds_the_autoscalers_status(monkeypatch):
    original = RestClient.list

    async def with_strays(client, resource, *arguments, **options):
        page = await original(client, resource, *arguments, **options)
        return {"items": [{"metadata": {"name": "stray"}}, {}]} if resource == CONFIGMAPS else page

    status = {"name": "cluster-autoscaler-status", "namespace": "kube-system"}
    async with Cluster() as source:
        await apply(source.client(), manifest("v1", "ConfigMap", "", metadata=status))
        monkeypatch.setattr(RestClient, "list", with_strays)
        scope = {"context": "", "default_namespace": "default", "namespaces": ["default"], "wanted": ()}
        snapshot = await read_snapshot(source.client(), **scope, redactor=Redactor(), progress=len)
    assert [gap.reason for gap in snapshot.gaps] == ["skipped for lack of a name or UID: (no name), stray"]
    assert [obj["metadata"]["name"] for obj in snapshot.of(CONFIGMAPS)] == [status["name"]]
