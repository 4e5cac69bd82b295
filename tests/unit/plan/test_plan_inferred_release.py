"""Which objects belong to a release whose record cannot be read."""

import base64
import gzip

import pytest

from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.changes.inferred_release import inferred_records
from sextant._tools.plan.model import Snapshot


@pytest.mark.parametrize("managers", [["helm", "operator"], ["pulumi"]])
def test_copied_annotations_make_no_member(managers):
    marks = {"meta.helm.sh/release-name": "shop", "meta.helm.sh/release-namespace": "default"}
    metadata = [{"name": f"by-{name}", "annotations": marks, "managedFields": [{"manager": name}]} for name in managers]
    objects = [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": one} for one in metadata]
    snapshot = Snapshot("test", {}, 0, objects={CONFIGMAPS: objects})
    (record,) = inferred_records(snapshot, ObjectRef("Release", "default", "shop"), CONFIGMAPS)
    release = gzip.decompress(base64.b64decode(record["data"]["release"])).decode()
    assert [name for name in managers if f"by-{name}" in release] == managers[:1]
