"""A start that cannot succeed says why, and does not wait for its time limit."""

import pytest

from sextant._tools.testkit.ports import free_port
from tests.support.clusters import Cluster

CONFIGURATION = """
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
profiles: [{plugins: {score: {enabled: [{name: Nope}]}}}]
"""
FAILING_SCHEDULER = """
from sextant._systems.kubernetes.scheduler.server import Scheduler
def fail(*_, **__): raise OSError("no scheduler today")
Scheduler.__init__ = fail
"""


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_a_control_plane_that_ends_after_its_api_has_answered(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(FAILING_SCHEDULER)
    cluster = Cluster(tmp_path, ["env", f"PYTHONPATH={tmp_path}"])
    try:
        started = cluster.sextant(f"up --detach --only control-plane --port {free_port()}", timeout=120)
    finally:
        cluster.stop()
    assert started.code == 1
    assert "not ready: control-plane ended" in started.err
    assert "no scheduler today" in started.err


@pytest.mark.long
def test_an_unknown_plugin_leaves_the_scheduler_with_its_defaults(tmp_path):
    cluster = Cluster(tmp_path)
    cluster.data_dir.mkdir(mode=0o700)
    (cluster.data_dir / "scheduler.yaml").write_text(CONFIGURATION)
    try:
        started = cluster.sextant(f"up --detach --only control-plane --port {free_port()}", timeout=120)
    finally:
        cluster.stop()
    assert started.code == 0
    assert '"Nope" does not exist' in started.err
