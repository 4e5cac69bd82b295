"""What a project makes of the containers that Docker Compose has left."""

from types import SimpleNamespace
from unittest.mock import Mock

from sextant._tools.compose import labels
from sextant._tools.compose.commands.removing import DownOptions, take_down
from sextant._tools.compose.containers.backend import ContainerBackend
from sextant._tools.compose.engine.project import Project


def summary(name, own_labels, state="exited", volume="other"):
    return {
        "Id": name, "Names": [f"/{name}"], "Image": "app", "ImageID": "sha256:1", "State": state,
        "Labels": {labels.PROJECT: "shop", labels.SERVICE: "db", **own_labels}, "Mounts": [{"Name": volume}],
    }  # fmt: skip


def replica(name, folder, volume="other"):
    own_labels = {labels.WORKING_DIR: str(folder), labels.CONFIG_HASH: "1", labels.NUMBER: "1"}
    return summary(name, own_labels, volume=volume)


def project_in(folder, containers):
    data = {"Name": "data", "Sextant": {"Project": "shop", "Namespace": "default", "External": False}}
    replies = {"/containers/json": containers, "/volumes": {"Volumes": [data]}, "/networks": []}
    project = Project.__new__(Project)
    project.name, project.place, project.folder, project.definition = "shop", ("shop", "default"), folder, None
    project.choice, project.output = SimpleNamespace(name=""), Mock()
    project.engine = Mock(get=Mock(side_effect=lambda path, *_: replies[path]))
    return project


def test_down_removes_the_container_of_a_failed_pre_start_hook(tmp_path):
    hook = {"com.docker.compose.hook": "pre_start"}
    others = [summary("busy", hook, "running"), summary("of-web", hook | {labels.SERVICE: "web"}), summary("bare", {})]
    project = project_in(tmp_path, [replica("db", tmp_path), summary("failed", hook), *others])
    project.place = None
    take_down(ContainerBackend(project), DownOptions())
    assert [call.args[0] for call in project.engine.delete.call_args_list] == ["/containers/failed", "/containers/db"]


def test_the_volumes_are_listed_once_for_all_containers_of_another_folder(tmp_path):
    (tmp_path / "other").mkdir()
    containers = [replica(name, tmp_path / "other", volume=name) for name in ("a", "b", "data")]
    project = project_in(tmp_path, containers)
    assert [one.id for one in project.containers(all=True)] == ["data"]
    assert [call.args[0] for call in project.engine.get.call_args_list] == ["/containers/json", "/volumes"]
