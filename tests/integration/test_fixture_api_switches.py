"""Feature gates and turned-off APIs in the pytest fixture's cluster."""

import pytest

from sextant._shared.foundation.config import ConfigError
from sextant._tools.testkit.background import BackgroundCluster


@pytest.mark.long
@pytest.mark.cluster(
    api_only=True,
    kubernetes_version="1.31",
    feature_gates={"UserNamespacesSupport": True},
    runtime_config={"autoscaling/v2": False},
)
def test_the_marker_switches_gates_and_apis(cluster):
    spec = {"hostUsers": False, "containers": [{"name": "app", "image": "app:1"}]}
    (pod,) = cluster.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "app"}, "spec": spec})
    assert pod["spec"]["hostUsers"] is False
    assert [served["version"] for served in cluster.call("GET", "/apis/autoscaling")["versions"]] == ["v1"]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"feature_gates": {"ImageVolumes": True}}, "unrecognized feature gate"),
        ({"feature_gates": {"ImageVolume": "false"}}, "feature_gates must map names to True or False"),
        ({"runtime_config": "autoscaling/v2=false"}, "runtime_config must map names to True or False"),
        ({"runtime_config": {"autoscalng/v2": False}}, "no such API"),
    ],
)
def test_a_switch_that_cannot_be_obeyed_is_refused(options, message):
    with pytest.raises(ConfigError, match=message), BackgroundCluster(api_only=True, **options):
        pass
