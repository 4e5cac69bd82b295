"""A plan follows OpenShift's Routes to their Services."""

import pytest

from sextant._shared.foundation.formats import yamlio
from sextant._tools.plan.changes.kubectl import Manifests
from sextant._tools.plan.planner import make_plan
from sextant._tools.plan.redaction import Redactor
from tests.support.peers import needs_peer
from tests.support.plans import definition, deployment, manifest, service, snapshot_of

pytestmark = [needs_peer("kubectl"), pytest.mark.long]


async def test_a_service_that_is_renamed_behind_a_route_is_a_problem(tmp_path):
    routes = definition() | {"metadata": {"name": "routes.route.openshift.io"}}
    routes["spec"] |= {"group": "route.openshift.io", "names": {"plural": "routes", "kind": "Route"}}
    route = manifest("route.openshift.io/v1", "Route", "shop", spec={"host": "shop.example", "to": {"name": "web"}})
    old, new = service("web"), service("front", selector={"app": "web"})
    applied = {"kubectl.kubernetes.io/last-applied-configuration": "{}"}
    old["metadata"] |= {"labels": {"part": "shop"}, "annotations": applied}
    new["metadata"] |= {"labels": {"part": "shop"}}
    snapshot = await snapshot_of(routes, deployment("web", 1), old, route, nodes=1)
    (tmp_path / "change.yaml").write_text(yamlio.dump_all([new]))
    change = Manifests([str(tmp_path / "change.yaml")], prune=True, selector="part=shop")
    await change.prepare()
    report = await make_plan(snapshot, change, redactor=Redactor())
    assert [(entry.object.kind, entry.message) for entry in report.problems] == [
        ("Route", "its backend Service web does not exist in namespace default")
    ]
