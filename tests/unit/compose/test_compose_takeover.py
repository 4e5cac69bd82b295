"""What a takeover from ``dev`` finds out before it stops anything, and which refusals of the engine it survives."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from sextant._cluster.settings import ClusterSettings
from sextant._shared.kube.kinds.docker_annotations import KEEP_FILES
from sextant._shared.kube.kinds.projects import services_of
from sextant._tools.compose.cluster.session import Session, containers_of
from sextant._tools.compose.convergence import takeover
from sextant._tools.compose.definition import load_definition
from sextant._tools.compose.engine.client import EngineError
from sextant._tools.compose.engine.project import Project
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.settings import Settings
from tests.unit.dev.test_dev_compose_meaning import objects_of, options_of

GONE = EngineError(404, "No such container: 1")
NO_ROUTE = EngineError(404, "page not found")


@pytest.fixture
def site(tmp_path, monkeypatch):
    """A project with one running pod. ``answers`` has the result of each call to the API server."""
    workload = objects_of(options_of(tmp_path / "shop", "web: {image: x}"))["deployment/web"]
    template = workload["spec"]["template"]
    status = {"name": "web", "containerID": "sextant://1", "state": {"running": {}}}
    pod = {
        "metadata": template["metadata"] | {"name": "web-x", "annotations": {KEEP_FILES: "web"}},
        "spec": template["spec"] | {"nodeName": ClusterSettings().effective_node_name},
        "status": {"containerStatuses": [status]},
    }
    services = services_of([workload], [pod])
    answers = {Session.all_services: services}
    monkeypatch.setattr(takeover, "in_session", lambda work: lambda _: answers.get(work))
    project = Project(Settings(data_dir=tmp_path, project_directory=str(tmp_path / "shop")))
    project.definition = load_definition(project.choice)
    project.engine = Mock(get=Mock(side_effect=GONE))
    [container] = containers_of(services)
    return SimpleNamespace(project=project, answers=answers, container=container, takeover=takeover.Takeover(project))


def test_an_engine_without_the_route_is_refused_first(site):
    site.takeover.prepare(removes_orphans=True)
    site.project.engine.get.side_effect = NO_ROUTE
    with pytest.raises(RefusalError, match="'sextant upgrade'"):
        site.takeover.prepare(removes_orphans=True)


def test_files_count_as_gone_only_if_their_container_is(site):
    site.project.engine.stream.side_effect = [GONE, NO_ROUTE]
    site.takeover._keep_files(site.container)
    with pytest.raises(RefusalError, match=r"cannot be set aside: .*page not found"):
        site.takeover._keep_files(site.container)


def test_files_on_another_node_are_refused_first(site):
    site.container.replica.pod["spec"]["nodeName"] = "far"
    with pytest.raises(RefusalError, match=r"node far\n.*'sextant cp \S*web-x:PATH.*'sextant compose down web'"):
        site.takeover.prepare(removes_orphans=True)


def test_storage_that_containers_cannot_mount_is_refused_first(site):
    site.answers[takeover.storage_obstacle] = "the claim data is no folder of this node"
    with pytest.raises(RefusalError, match="as the claim data is no folder"):
        site.takeover.prepare(removes_orphans=True)
