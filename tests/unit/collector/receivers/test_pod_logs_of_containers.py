"""The output of Docker's and Compose's containers is stored under a name that outlasts each run's pod."""

import pytest

from sextant._shared.kube.kinds.containers import SCHEDULER
from sextant._shared.kube.kinds.project_names import ONE_OFF_LABEL, PROJECT_LABEL
from sextant._systems.collector.receivers.pod_logs.resources import resource_of
from sextant._systems.collector.receivers.pod_logs.streams import Run


@pytest.mark.parametrize(
    ("labels", "service"),
    [({PROJECT_LABEL: "shop"}, "api"), ({PROJECT_LABEL: "shop", ONE_OFF_LABEL: "x"}, None), ({}, None)],
)
def test_a_containers_lines_are_filed_under_its_name(labels, service):
    run = Run(namespace="dev-shop", pod="api-8t5f2-47hpr", uid="1", container="api", restart=0)
    spec = {"schedulerName": SCHEDULER, "containers": [{"name": "api"}]}
    resource = resource_of(run, {"metadata": {"name": run.pod, "labels": labels}, "spec": spec})
    assert (resource["service.name"], resource.get("sextant.compose.service")) == ("api", service)
