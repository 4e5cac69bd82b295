"""What another server or controller manager wrote differently is no reason to replace pods."""

import pytest

from sextant._shared.kube.kinds.defaults.workloads import TEMPLATE_GENERATION
from sextant._systems.kubernetes.controllers.daemonset.planning import next_status, plan
from sextant._systems.kubernetes.controllers.deployment.revisions import same_template
from sextant._systems.kubernetes.controllers.history import HASH_LABEL, matching, snapshot


def template(memory="1Gi", **metadata):
    container = {"name": "c", "image": "x", "resources": {"limits": {"memory": memory}}}
    return {"metadata": metadata, "spec": {"containers": [container]}}


def test_a_revision_with_a_null_creation_time_is_current():
    data = snapshot({"spec": {"template": template(creationTimestamp=None)}})
    revision = {"metadata": {"name": "a"}, "revision": 1, "data": data}
    assert matching([revision], snapshot({"spec": {"template": template()}})) is revision


def test_a_deployment_compares_amounts():
    assert same_template(template(), template("1073741824"))
    assert not same_template(template(), template("1G"))


@pytest.mark.parametrize(("generation", "replaced"), [("2", 0), ("1", 1)])
def test_a_daemon_of_the_current_template_generation_stays(generation, replaced):
    strategy = {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1}}
    daemon_set = {
        "metadata": {"annotations": {TEMPLATE_GENERATION: "2"}},
        "spec": {"template": template(), "updateStrategy": strategy},
    }
    labels = {HASH_LABEL: "before-upgrade", "pod-template-generation": generation}
    pod = {
        "metadata": {"name": "p", "creationTimestamp": "2026-01-01T00:00:00Z", "labels": labels},
        "spec": {"nodeName": "n"},
        "status": {"phase": "Running"},
    }
    nodes = [{"metadata": {"name": "n"}, "spec": {}}]
    assert len(plan(daemon_set, nodes, [pod], "new", 0).delete) == replaced
    assert next_status(daemon_set, nodes, [pod], "new", 0).get("updatedNumberScheduled", 0) == 1 - replaced
