"""Zero values are stored as Go's types store them, and never count as a change."""

import copy

import pytest

from sextant._shared.kube.apimachinery.gvk import GroupVersionKind
from sextant._shared.kube.kinds.defaults import canonicalize
from sextant._systems.kubernetes.controllers import history
from sextant._systems.kubernetes.controllers.deployment.revisions import same_template

# As release 0.1 stored it: with zeros, and without the alias of the service account's name.
STORED = {
    "metadata": {"labels": {"app": "web"}},
    "spec": {
        "hostNetwork": False,
        "serviceAccountName": "robot",
        "containers": [{"name": "web", "image": "web:1", "tty": False, "env": [{"name": "PROXY", "value": ""}]}],
    },
}


def canonical(group, kind, **body):
    obj = copy.deepcopy(body)
    canonicalize(GroupVersionKind(group, "v1", kind), obj)
    return obj


def test_zeros_are_dropped_unless_the_field_is_a_pointer():
    spec = canonical("apps", "Deployment", spec={"replicas": 0, "paused": False, "template": STORED})["spec"]
    assert (spec["replicas"], "paused" in spec, "hostNetwork" in spec["template"]["spec"]) == (0, False, False)
    assert spec["template"]["spec"]["containers"][0]["env"] == [{"name": "PROXY"}]


@pytest.mark.parametrize(("group", "kind"), [("apps", "Deployment"), ("apps", "StatefulSet"), ("batch", "Job")])
def test_the_stored_form_is_stable(group, kind):
    once = canonical(group, kind, spec={"template": STORED})
    assert canonical(group, kind, **once) == once


def test_a_template_of_an_older_version_is_not_rolled_out():
    rewritten = canonical("", "PodTemplate", template=STORED)["template"]
    revision = {"metadata": {"name": "old"}, "revision": 1, "data": history.snapshot({"spec": {"template": STORED}})}
    assert rewritten != STORED
    assert same_template(rewritten, STORED)
    assert history.matching([revision], history.snapshot({"spec": {"template": rewritten}})) is revision
    rewritten["spec"]["hostNetwork"] = True
    assert not same_template(rewritten, STORED)
    assert history.matching([revision], history.snapshot({"spec": {"template": rewritten}})) is None
